"""Runs other programs with a timeout, and reads both of their pipes into bounded buffers. Blocking.

A program blocks when one of its pipes is full. This module and its counterpart for trio, async_programs.py, are
therefore the only ones that may start a process, which a lint rule enforces.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import selectors
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import PurePath
from subprocess import DEVNULL, PIPE
from typing import Any, NamedTuple

Command = Sequence[str | PurePath]
CHUNK_BYTES = 256 * 1024
_STDOUT_BYTES_MAX = 256 << 20
_STDERR_END_BYTES = 8 * 1024  # kept from the start and from the end
_REASON_CHARACTERS = 500
_POLL_SECONDS_MAX = 3_600.0
_INTERRUPTED_SECONDS, _KILLED_SECONDS = 0.25, 5.0


class ProgramFailed(OSError):
    """A program started, but did not succeed."""

    def __init__(self, command: Command, why: str) -> None:
        super().__init__(errno.EIO, f"{PurePath(command[0]).name} {why}")

    def __str__(self) -> str:
        return str(self.strerror)


class ProgramTimeout(ProgramFailed):
    """A program was stopped at its deadline."""

    def __init__(self, command: Command, seconds: float) -> None:
        super().__init__(command, f"timed out after {seconds:g} s")


class ProgramResult(NamedTuple):
    """A program's exit code and output. A long ``stderr`` lacks its middle."""

    command: Command
    returncode: int
    stdout: bytes = b""
    stderr: bytes = b""

    @property
    def text(self) -> str:
        return self.stdout.decode(errors="replace")

    @property
    def error_text(self) -> str:
        return self.stderr.decode(errors="replace").strip()

    def check(self, also_ok: int = 0) -> ProgramResult:
        """Raise ProgramFailed unless the exit code is 0 or ``also_ok``."""
        if self.returncode in (0, also_ok):
            return self
        reason = " ".join(self.error_text.split())
        if len(reason) > _REASON_CHARACTERS:  # the cause may be the first message, or follow many warnings
            reason = f"{reason[: _REASON_CHARACTERS // 2]} ... {reason[-_REASON_CHARACTERS // 2 :]}"
        raise ProgramFailed(self.command, f"failed with exit code {self.returncode}: {reason}")


class ProgramOutput:
    """Collects the output of one program."""

    def __init__(self, command: Command) -> None:
        self._command = command
        self._stdout, self._stderr = bytearray(), bytearray()

    def add_stdout(self, chunk: bytes) -> None:
        """Raises ProgramFailed above the limit, because a caller must not parse a part of the output."""
        self._stdout += chunk
        if len(self._stdout) > _STDOUT_BYTES_MAX:
            raise ProgramFailed(self._command, f"printed more than {_STDOUT_BYTES_MAX >> 20} MiB")

    def add_stderr(self, chunk: bytes) -> None:
        self._stderr += chunk
        del self._stderr[_STDERR_END_BYTES:-_STDERR_END_BYTES]

    def finish(self, returncode: int) -> ProgramResult:
        return ProgramResult(self._command, returncode, bytes(self._stdout), bytes(self._stderr))


def run_program(
    command: Command,
    *,
    seconds: float,
    stdin: bytes | int | None = DEVNULL,
    on_stdout: Callable[[bytes], None] | None = None,
    **options: Any,
) -> ProgramResult:
    """Run a program to its end. Raises ProgramTimeout after killing it, and OSError if it cannot start.

    ``options`` are those of ``subprocess.Popen``, and both outputs are pipes by default. ``on_stdout`` receives the
    output in chunks, instead of the result. Only a program that a person controls may have ``math.inf`` seconds.
    """
    output, deadline = ProgramOutput(command), time.monotonic() + seconds
    data, source = (stdin, PIPE if stdin else DEVNULL) if isinstance(stdin, bytes) else (b"", stdin)
    process = subprocess.Popen(command, stdin=source, **{"stdout": PIPE, "stderr": PIPE, **options})
    try:
        _transfer(process, data, on_stdout or output.add_stdout, output.add_stderr, deadline)
        return output.finish(process.wait(deadline - time.monotonic()))
    except subprocess.TimeoutExpired:
        raise ProgramTimeout(command, seconds) from None
    except KeyboardInterrupt:  # the program got the signal too, and may want to clean up
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(_INTERRUPTED_SECONDS)
        raise
    finally:
        process.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):  # a process that waits for a dead disk cannot be killed
            process.wait(_KILLED_SECONDS)
        for pipe in filter(None, (process.stdin, process.stdout, process.stderr)):
            pipe.close()


def _transfer(
    process: subprocess.Popen[bytes],
    data: bytes,
    on_stdout: Callable[[bytes], None],
    on_stderr: Callable[[bytes], None],
    deadline: float,
) -> None:
    """Write the input and read the outputs until all pipes are closed. Raises TimeoutExpired."""
    unwritten = memoryview(data)
    with selectors.PollSelector() as selector:
        if process.stdin is not None:
            selector.register(process.stdin, selectors.EVENT_WRITE)
        for pipe, receiver in ((process.stdout, on_stdout), (process.stderr, on_stderr)):
            if pipe is not None:
                selector.register(pipe, selectors.EVENT_READ, receiver)
        while selector.get_map():
            if (seconds := deadline - time.monotonic()) <= 0:
                raise subprocess.TimeoutExpired(process.args, 0)
            for key, _ in selector.select(min(seconds, _POLL_SECONDS_MAX)):
                if process.stdin is not None and key.fileobj is process.stdin:
                    if not (unwritten := _write_some(key.fd, unwritten)):
                        selector.unregister(process.stdin)
                        process.stdin.close()
                elif chunk := os.read(key.fd, CHUNK_BYTES):
                    key.data(chunk)
                else:
                    selector.unregister(key.fileobj)


def _write_some(pipe: int, data: memoryview) -> memoryview:
    """Write as much as cannot block, and return the rest."""
    try:
        return data[os.write(pipe, data[: select.PIPE_BUF]) :]
    except BrokenPipeError:  # the exit code gives the reason
        return data[:0]
