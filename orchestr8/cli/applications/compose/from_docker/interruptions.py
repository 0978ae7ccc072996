"""Keeps the command running without its terminal, and turns Ctrl-C into one request to undo the switch."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Iterator
from typing import Any, TextIO, cast

_INTERRUPTS = (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT)


class SwitchInterrupted(BaseException):
    """Not a KeyboardInterrupt, whose handler would claim that the release continues."""


class _DiscardingStream:
    """A stream that discards its output once the reader has gone."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        try:
            return self._stream.write(text)
        except OSError:
            self._discard()
            return len(text)

    def flush(self) -> None:
        try:
            self._stream.flush()
        except OSError:
            self._discard()

    def _discard(self) -> None:
        nowhere = os.open(os.devnull, os.O_WRONLY)
        os.dup2(nowhere, self._stream.fileno())
        os.close(nowhere)


@contextlib.contextmanager
def surviving_hangup() -> Iterator[None]:
    """Let the block continue after an SSH session is lost."""
    stdout, stderr = (cast(TextIO, _DiscardingStream(each)) for each in (sys.stdout, sys.stderr))
    with _handling([signal.SIGHUP], signal.SIG_IGN):
        with contextlib.redirect_stdout(stdout), contextlib.redirect_stderr(stderr):
            yield


def uninterruptible() -> contextlib.AbstractContextManager[None]:
    """Ignore Ctrl-C and Ctrl-Z, because the project is down until the block ends."""
    return _handling([*_INTERRUPTS, signal.SIGTSTP], signal.SIG_IGN)


def interruptible_once() -> contextlib.AbstractContextManager[None]:
    """Raise SwitchInterrupted in the block at the first Ctrl-C or SIGTERM."""

    def interrupt(*_: object) -> None:
        for number in _INTERRUPTS:
            signal.signal(number, signal.SIG_IGN)
        raise SwitchInterrupted

    return _handling(list(_INTERRUPTS), interrupt)


@contextlib.contextmanager
def _handling(numbers: list[signal.Signals], handler: Any) -> Iterator[None]:
    previous = {number: signal.signal(number, handler) for number in numbers}
    try:
        yield
    finally:
        for number, earlier in previous.items():
            signal.signal(number, earlier)
