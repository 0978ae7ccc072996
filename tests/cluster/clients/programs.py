"""Run kubectl and our CLI as a user does: with a kubeconfig and a namespace, optionally in a terminal."""

from __future__ import annotations

import os
import pty
import select
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType

import pyte
import yaml

from tests.cluster.api import until
from tests.support.go import QUICK_START

BIN = Path(sys.executable).parent
_COMMAND_SECONDS = 120
_SCREEN_SECONDS = 30.0


@dataclass(frozen=True)
class Program:
    """A client program.

    The context of ``kubeconfig`` sets the namespace, and ``home`` holds the caller's caches.
    """

    name: str
    kubeconfig: Path
    home: Path
    namespace: str = "default"

    def __call__(
        self, *words: str, code: int = 0, stdin: str | None = None, env: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run the program, and fail the test unless it exits with ``code``."""
        done = subprocess.run(
            self.command(*words),
            env=self.environment | (env or {}),
            input=stdin,
            stdin=subprocess.DEVNULL if stdin is None else None,
            capture_output=True,
            text=True,
            timeout=_COMMAND_SECONDS,
        )
        output = f"{self.name} {' '.join(words)}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        assert done.returncode == code, output
        return done

    def command(self, *words: str) -> list[str]:
        return [str(BIN / self.name), *words]

    @property
    def environment(self) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "HOME": str(self.home), "KUBECONFIG": str(self.kubeconfig), **QUICK_START}

    def out(self, *words: str) -> str:
        return self(*words).stdout.strip()

    def until(self, words: Sequence[str], holds: Callable[[str], bool], *, seconds: float = 30) -> str:
        """Rerun the program until its output satisfies ``holds``, and return the output."""
        what = f"`{self.name} {' '.join(words)}` prints the expected output"
        return until(what, lambda: self.out(*words), holds=holds, seconds=seconds, step=0.2)

    @contextmanager
    def running(self, *words: str, env: dict[str, str] | None = None) -> Iterator[subprocess.Popen[str]]:
        """Start the program, and kill it at the end of the block if it is still running."""
        process = subprocess.Popen(
            self.command(*words),
            env=self.environment | (env or {}),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        try:
            yield process
        finally:
            process.kill()
            process.communicate()

    def at_terminal(self, *words: str) -> Terminal:
        return Terminal(self.command(*words), self.environment)


class Terminal:
    """A program running in a pseudo-terminal. Use ``with program.at_terminal(...) as terminal``.

    As in a real terminal, the mode decides whether keys are echoed and whether ^C arrives as a signal or a byte.
    """

    def __init__(self, command: Sequence[str], environment: dict[str, str], columns: int = 80) -> None:
        self.shown = ""
        self._master, slave = pty.openpty()
        self.resize(24, columns, of=slave)
        # Make the program a session leader with this controlling terminal, so that it gets the terminal's signals.
        self._process = subprocess.Popen(
            ["setsid", "--ctty", *command],
            env={**environment, "TERM": "xterm"},
            stdin=slave,
            stdout=slave,
            stderr=slave,
        )
        self._slave = slave

    def __enter__(self) -> Terminal:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._process.kill()
        self._process.wait()
        os.close(self._slave)
        os.close(self._master)

    def type(self, keys: str) -> None:
        os.write(self._master, keys.encode())

    def shows(self, text: str) -> None:
        """Wait until the terminal shows the text."""
        self._read_until(lambda: text in self.shown, f"{text!r} is shown")

    def draws(self, text: str) -> None:
        """Wait until the text is on the screen of a program that redraws only changed cells."""
        screen = pyte.Screen(*reversed(termios.tcgetwinsize(self._slave)))
        stream, parsed = pyte.Stream(screen), 0

        def is_on_screen() -> bool:
            nonlocal parsed
            new_output, parsed = self.shown[parsed:], len(self.shown)
            stream.feed(new_output)
            return bool(new_output) and any(text in line for line in screen.display)

        self._read_until(is_on_screen, f"{text!r} is on the screen")

    def types_until(self, keys: str, text: str) -> None:
        """Retype the keys until the text appears, because the program may not be ready for them yet."""
        again = time.monotonic()

        def answered() -> bool:
            nonlocal again
            if text not in self.shown and time.monotonic() >= again:
                self.type(keys)
                again = time.monotonic() + 0.5
            return text in self.shown

        self._read_until(answered, f"{text!r} is shown")

    def resize(self, rows: int, columns: int, *, of: int | None = None) -> None:
        termios.tcsetwinsize(self._master if of is None else of, (rows, columns))

    def interrupt(self) -> None:
        self._process.send_signal(signal.SIGINT)

    def ends(self) -> int:
        """Wait until the program exits, read its remaining output, and return its exit code."""
        self._read_until(lambda: self._process.poll() is not None, "the program exits")
        while self._read(0):
            pass
        return self._process.returncode

    @property
    def echoes(self) -> bool:
        """Return whether the terminal echoes keys, which it does not in raw mode."""
        return bool(termios.tcgetattr(self._slave)[3] & termios.ECHO)

    def _read_until(self, holds: Callable[[], bool], what: str) -> None:
        deadline = time.monotonic() + _SCREEN_SECONDS
        while not holds():
            assert time.monotonic() < deadline, (
                f"not within {_SCREEN_SECONDS:g} s: {what}; shown: {self.shown[-2000:]!r}"
            )
            self._read(0.05)

    def _read(self, seconds: float) -> bool:
        if not select.select([self._master], [], [], seconds)[0]:
            return False
        self.shown += os.read(self._master, 65536).decode(errors="replace")
        return True


def kubeconfig_of(original: Path, namespace: str, copy: Path) -> Path:
    """Write a copy of a kubeconfig in which every context has this namespace, and return its path."""
    document = yaml.safe_load(original.read_text())
    for context in document["contexts"]:
        context["context"]["namespace"] = namespace
    copy.write_text(yaml.safe_dump(document))
    return copy
