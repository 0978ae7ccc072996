"""A pseudo-terminal and an API server that sends escape sequences, for tests of output sanitising."""

from __future__ import annotations

import os
import pty
import sys
import termios
import threading
import tty
from contextlib import contextmanager

import pytest

from orchestr8.cli import main
from orchestr8.util.terminal_text import guard_terminals
from tests.support.cli import api_server
from tests.support.cli.fixtures import write_kubeconfig
from tests.support.cli.screen import COLUMNS, screen_rows

# Sequences that set the title, clear the screen, make the terminal type a reply, set a colour and reorder text.
HOSTILE = "\x1b]0;title\x07\x1b[2J\x9b5n\x1b[35mred\rover\u202eend\x08"


@contextmanager
def terminal(monkeypatch):
    """Redirect stdout and stderr to a pseudo-terminal. After the block, the yielded list holds the output."""
    ours, theirs = pty.openpty()
    tty.setraw(theirs)
    got: list[bytes] = []

    def read():
        while True:
            try:
                got.append(os.read(ours, 65536))
            except OSError:
                return

    reader = threading.Thread(target=read)
    reader.start()
    with os.fdopen(theirs, "w", encoding="utf-8") as stream, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", stream)
        patch.setattr(sys, "stderr", stream)
        yield got
        sys.stdout.flush()
        sys.stderr.flush()
    reader.join(10)
    os.close(ours)


def on_screen(show, monkeypatch):
    """Call ``show`` on an 80x24 terminal and return the rows that it leaves. Fail if any line does not fit."""
    with terminal(monkeypatch) as got:
        termios.tcsetwinsize(sys.stdout, (24, COLUMNS))
        guard_terminals()
        show()
    return screen_rows(b"".join(got).decode())


class Hostile(api_server.ApiServer):
    """A server that appends HOSTILE to the strings in its responses. With ``refuses``, it rejects requests."""

    refuses = False

    def answer(self, method, target, body, content_type, accept):
        if target in ("/api", "/apis"):
            return super().answer(method, target, body, content_type, accept)
        if self.refuses:
            return 422, api_server.status(422, "Invalid", f"no {HOSTILE}" * 2)
        if target.endswith("/log") or "/log?" in target:
            return 200, f"said {HOSTILE}\n".encode()
        code, response = super().answer(method, target, body, content_type, accept)
        return code, poisoned(response)


def poisoned(value, key=""):
    if isinstance(value, str):
        return value if key in ("kind", "apiVersion", "resourceVersion", "type", "reason") else value + HOSTILE
    if isinstance(value, list):
        return [poisoned(each) for each in value]
    if isinstance(value, dict):
        return {name: poisoned(each, name) for name, each in value.items()}
    return value


@pytest.fixture
def hostile(tmp_path, monkeypatch):
    api = Hostile()
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"containers": [{"name": "main", "image": "i"}]},
        "status": {"phase": "Pending", "message": "m"},
    }
    api.put("/api/v1/namespaces/default/pods/web", pod)
    api.put("/api/v1/nodes/w1", {"kind": "Node", "metadata": {"name": "w1"}, "spec": {}, "status": {}})
    (tmp_path / "pod.yaml").write_text(str(pod).replace("'", '"').replace('"web"', '"new"'))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("EDITOR", "true")
    monkeypatch.setattr(os, "_exit", sys.exit)
    with api_server.serving(api) as address:
        monkeypatch.setenv("KUBECONFIG", str(write_kubeconfig(tmp_path / "config", [address])))
        yield api


def typed(line, monkeypatch):
    """Run the command line and return the output that reaches the terminal."""
    with terminal(monkeypatch) as got:
        monkeypatch.setattr(sys, "argv", ["orchestr8", *line.split()])
        try:
            main.run()
        except SystemExit:
            pass
        except (KeyError, TypeError) as error:  # the response is malformed; print what Python would
            print(error, file=sys.stderr)
    return b"".join(got).decode()
