"""The `exec` and `attach` commands."""

from __future__ import annotations

import contextlib
import json
import os
import select
import shutil
import signal
import socket
import sys
from collections.abc import Iterator, Sequence
from typing import Any
from urllib.parse import urlencode

import click

from orchestr8.cli.objects.workloads.pods import Pod, container_named, find_pod, with_pod_timeout_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.websocket import RESIZE, STATUS, STDERR, STDIN, STDOUT, Channels
from orchestr8.client.failures import from_status
from orchestr8.client.resources import with_query
from orchestr8.errors import Unavailable
from orchestr8.util.terminal_text import program_output

_READ_BYTES = 32 * 1024


@click.command(
    "exec",
    epilog="""\b
Examples:
  orchestr8 exec web-7d9f -- cat /etc/hostname   # Run a command and exit with its exit code
  orchestr8 exec -it web-7d9f -- sh              # Open a shell
  echo hello | orchestr8 exec -i web-7d9f -- wc  # Pass standard input
  orchestr8 exec deploy/web -- date              # Use a running pod of a workload or Service
""",
)
@click.argument("what", metavar="POD | KIND/NAME", shell_complete=complete_names("pods"))
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- COMMAND...")
@click.option(
    "-c", "--container", metavar="NAME", help="Container name; default: the pod's default container, else the first."
)
@click.option("-i", "--stdin", "with_stdin", is_flag=True, help="Pass standard input to the container.")
@click.option("-t", "--tty", is_flag=True, help="Allocate a terminal for the command.")
@with_pod_timeout_option
@with_cluster
def exec_(
    cluster: Cluster,
    what: str,
    command: tuple[str, ...],
    container: str | None,
    with_stdin: bool,
    tty: bool,
    pod_timeout: str,
) -> None:
    """Run a command in a container."""
    pod, _ = find_pod(cluster, what, pod_timeout)
    name = pod["metadata"]["name"]
    container = container_named(pod, container)["name"]
    if tty and not sys.stdin.isatty():
        echo("standard input is not a terminal: continuing without -t", err=True)
        tty = False
    path = exec_path(cluster.path(ResourceRef(cluster.find("pods"), name), "exec"), command, container, with_stdin, tty)
    raise SystemExit(attach_terminal(Channels(cluster.api, path), with_stdin, tty))


def exec_path(
    path: str, command: Sequence[str], container: str | None = None, with_stdin: bool = False, tty: bool = False
) -> str:
    """Return the path of an exec request with its command and options."""
    query = {"container": container, "stdin": with_stdin, "stdout": True, "stderr": not tty, "tty": tty}
    return with_query(path, query) + "".join(f"&{urlencode({'command': word})}" for word in command)


def attach_terminal(channels: Channels, with_stdin: bool, tty: bool) -> int:
    """Connect the terminal to a remote command and return its exit code. Closes ``channels``.

    If the command has a TTY, it receives every keystroke.
    """
    with channels, raw_terminal() if tty and with_stdin else contextlib.nullcontext():
        return relay(channels, with_stdin, tty)


def relay(channels: Channels, with_stdin: bool, tty: bool) -> int:
    """Relay input and output until the command exits, and return its exit code."""
    out = {STDOUT: program_output(sys.stdout, raw=tty), STDERR: program_output(sys.stderr, raw=tty)}
    with _resize_notifications(tty) as resized:
        if tty:
            _send_size(channels)
        readers: list[Any] = [channels, resized, *([sys.stdin] if with_stdin else [])]
        while channels.open:
            ready, _, _ = select.select(readers, [], [], 0 if channels.waiting else None)
            if resized in ready:
                resized.recv(_READ_BYTES)
                _send_size(channels)
            if sys.stdin in ready:
                data = os.read(sys.stdin.fileno(), _READ_BYTES)
                # The command may have exited with its output and status still unread. Reading reports any real loss.
                with contextlib.suppress(Unavailable):
                    if data:
                        channels.send(STDIN, data)
                    else:
                        readers.remove(sys.stdin)
                        channels.close_channel(STDIN)
            if channels in ready or channels.waiting:
                for channel, data in channels.received():
                    if channel == STATUS:
                        return exit_code(json.loads(data))
                    if channel in out:
                        out[channel].write(data)
                        out[channel].flush()
    return 0


def exit_code(status: dict[str, Any]) -> int:
    if status.get("status") == "Success":
        return 0
    for cause in (status.get("details") or {}).get("causes") or ():
        if cause.get("reason") == "ExitCode":
            return int(cause["message"])
    raise from_status(status)


def _send_size(channels: Channels) -> None:
    size = shutil.get_terminal_size()
    with contextlib.suppress(Unavailable):  # the command may have exited with its output still unread
        channels.send(RESIZE, json.dumps({"Width": size.columns, "Height": size.lines}).encode())


@contextlib.contextmanager
def _resize_notifications(tty: bool) -> Iterator[socket.socket]:
    """Yield a socket that becomes readable when the terminal is resized."""
    readable, written = socket.socketpair()
    with readable, written:
        written.setblocking(False)
        if not tty:
            yield readable
            return
        before = signal.signal(signal.SIGWINCH, lambda *_: None)
        wakeup = signal.set_wakeup_fd(written.fileno())
        try:
            yield readable
        finally:
            signal.set_wakeup_fd(wakeup)
            signal.signal(signal.SIGWINCH, before)


@contextlib.contextmanager
def raw_terminal() -> Iterator[None]:
    """Put the terminal in raw mode, so that the command also receives Ctrl-C, and restore it afterwards."""
    import termios
    import tty

    descriptor = sys.stdin.fileno()
    before = termios.tcgetattr(descriptor)
    tty.setraw(descriptor, termios.TCSADRAIN)  # TCSADRAIN keeps input that was typed ahead
    try:
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


@click.command(
    epilog="""\b
Examples:
  orchestr8 attach web-7d9f   # Stream the container's output
  orchestr8 attach -it shell  # Interact with a container that has stdin and tty enabled
"""
)
@click.argument("what", metavar="POD | KIND/NAME", shell_complete=complete_names("pods"))
@click.option("-c", "--container", metavar="NAME", help="Container name; default: the first.")
@click.option("-i", "--stdin", "with_stdin", is_flag=True, help="Pass standard input to the container.")
@click.option("-t", "--tty", is_flag=True, help="Connect this terminal to the container's TTY.")
@with_pod_timeout_option
@with_cluster
def attach(cluster: Cluster, what: str, container: str | None, with_stdin: bool, tty: bool, pod_timeout: str) -> None:
    """Attach to a running container."""
    pod, _ = find_pod(cluster, what, pod_timeout)
    raise SystemExit(attach_to(cluster, pod, container, with_stdin=with_stdin, tty=tty))


def attach_to(cluster: Cluster, pod: Pod, name: str | None, *, with_stdin: bool, tty: bool) -> int:
    """Attach until the container exits. Warn about and ignore options that the container does not support."""
    container = container_named(pod, name)
    if with_stdin and not container.get("stdin"):
        echo(f"container {container['name']} was started without stdin: continuing without -i", err=True)
        with_stdin = False
    if tty and not (container.get("tty") and sys.stdin.isatty()):
        where = "standard input" if container.get("tty") else f"container {container['name']}"
        echo(f"{where} has no terminal: continuing without -t", err=True)
        tty = False
    path = cluster.path(ResourceRef(cluster.find("pods"), pod["metadata"]["name"]), "attach")
    query = {
        "container": container["name"],
        "stdin": with_stdin,
        "stdout": True,
        "stderr": not container.get("tty"),
        "tty": bool(container.get("tty")),
    }
    if tty:
        echo("If you don't see a command prompt, try pressing enter.", err=True)
    return attach_terminal(Channels(cluster.api, with_query(path, query)), with_stdin, tty)
