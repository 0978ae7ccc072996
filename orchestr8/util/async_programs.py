"""Runs other programs under trio, with the same guarantees as programs.py. A program never outlives its caller."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any

import trio

from orchestr8.util.confinement import ConfinedView
from orchestr8.util.programs import CHUNK_BYTES, Command, ProgramOutput, ProgramResult, ProgramTimeout

_KILLED_SECONDS = 5.0


class RunningProgram:
    """A program whose standard error is being read in the background."""

    def __init__(self, process: trio.Process, output: ProgramOutput, stderr_closed: trio.Event) -> None:
        self.process = process
        self._output = output
        self._stderr_closed = stderr_closed

    async def send(self, data: bytes) -> bool:
        """Write to the program's input. Return False if it has stopped reading; its exit code gives the reason."""
        assert self.process.stdin is not None
        try:
            await self.process.stdin.send_all(data)
        except trio.BrokenResourceError:
            return False
        return True

    async def close_input(self) -> None:
        if self.process.stdin is not None:
            await self.process.stdin.aclose()

    async def receive(self) -> bytes:
        """Return the next chunk of the program's output, or b"" at its end."""
        return b"" if self.process.stdout is None else bytes(await self.process.stdout.receive_some(CHUNK_BYTES))

    async def finish(self) -> ProgramResult:
        """Read the remaining output, and wait for the program to exit. Raises ProgramFailed."""
        while chunk := await self.receive():
            self._output.add_stdout(chunk)
        await self._stderr_closed.wait()
        return self._output.finish(await self.process.wait())


async def run_program(command: Command, *, seconds: float, stdin: bytes = b"", **options: Any) -> ProgramResult:
    """Run a program to its end. It takes the options of ``open_program``, and raises the same errors."""
    async with open_program(command, seconds=seconds, stdin=PIPE if stdin else DEVNULL, **options) as program:

        async def feed() -> None:
            if stdin:
                await program.send(stdin)
                await program.close_input()

        async with in_background(feed):
            return await program.finish()


@contextlib.asynccontextmanager
async def open_program(
    command: Command,
    *,
    seconds: float,
    stop_seconds: float = 0.0,
    kill_group: bool = False,
    on_stderr: Callable[[bytes], None] | None = None,
    **options: Any,
) -> AsyncIterator[RunningProgram]:
    """Run a program during a block. Raises ProgramTimeout if the block takes too long, and OSError if it cannot start.

    ``options`` are those of ``subprocess.Popen``. By default, there is no input and both outputs are pipes. After the
    block, the program has ``stop_seconds`` to react to SIGTERM. Then it is killed, and with ``kill_group`` so are its
    descendants. Only a service that the caller supervises may have ``math.inf`` seconds.
    """
    defaults = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, "start_new_session": kill_group}
    process = await trio.lowlevel.open_process(command, **(defaults | options))
    output, stderr_closed = ProgramOutput(command), trio.Event()

    async def read_stderr() -> None:
        while process.stderr is not None and (chunk := await process.stderr.receive_some(CHUNK_BYTES)):
            (on_stderr or output.add_stderr)(bytes(chunk))
        stderr_closed.set()

    try:
        with trio.move_on_after(seconds) as timeout:
            async with in_background(read_stderr):
                yield RunningProgram(process, output, stderr_closed)
    finally:
        with trio.CancelScope(shield=True):
            await _stop(process, stop_seconds, kill_group)
    if timeout.cancelled_caught:
        raise ProgramTimeout(command, seconds)


@contextlib.asynccontextmanager
async def open_confined_view(directory: Path, *, writable: bool = False) -> AsyncIterator[ConfinedView]:
    """Yield a view of an untrusted directory for a program. Raises OSError."""
    view = await trio.to_thread.run_sync(ConfinedView, directory, writable)
    try:
        yield view
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(view.close)  # this blocks if it was the last use of a file system


@contextlib.asynccontextmanager
async def in_background(function: Callable[[], Any]) -> AsyncIterator[None]:
    """Run a task during a block, without wrapping the block's own exception in a group."""
    failure = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(function)
        try:
            yield
        except (Exception, GeneratorExit, KeyboardInterrupt) as error:  # noqa: BLE001 - raised again below
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


async def _stop(process: trio.Process, stop_seconds: float, kill_group: bool) -> None:
    if stop_seconds:
        process.terminate()
        if process.stdin is not None:
            await process.stdin.aclose()
        with trio.move_on_after(stop_seconds):
            await process.wait()
    if kill_group:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    process.kill()
    with trio.move_on_after(_KILLED_SECONDS):  # a process that waits for a dead disk cannot be killed
        await process.wait()
    for pipe in filter(None, (process.stdin, process.stdout, process.stderr)):
        await pipe.aclose()
