"""Runs one restic process, which never outlives its parent and never waits long for a dead server."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from pathlib import Path

import trio

from orchestr8.backup.restic.output import Diagnostics, ResticFailed
from orchestr8.backup.restic.program import Invocation

RETRY_SECONDS = 60.0  # restic itself would retry each request for 15 minutes
_RUN_SECONDS_MAX = 48 * 3_600.0
_STOP_SECONDS = 5.0
_LINE_BYTES_MAX = 16 << 20  # the list of snapshots is a single line
# The background job kills the process group when the parent's end of a pipe closes. PR_SET_PDEATHSIG cannot do that:
# it fires when the spawning thread exits, and trio spawns from temporary threads. restic would also inherit the
# service's protection from the OOM killer, so the script makes it the first victim instead.
_WRAPPER = """
echo 1000 >/proc/self/oom_score_adj
(read -r _; kill -KILL 0) <"/proc/self/fd/$0" >/dev/null 2>&1 &
exec "$@"
"""


async def run_restic(
    invocation: Invocation,
    arguments: Sequence[str],
    *,
    on_line: Callable[[bytes], None] = lambda line: None,
    output_fd: int | None = None,
    read_input: Callable[[], Awaitable[bytes]] | None = None,
    directory: Path | None = None,
    is_live_copy: bool = False,
    timeout_seconds: float = _RUN_SECONDS_MAX,
) -> Diagnostics:
    """Run a restic command to its end. Raises ResticFailed.

    Standard output goes to ``output_fd`` if that is given, and otherwise to ``on_line``.
    """
    diagnostics = Diagnostics(invocation.secrets, is_live_copy=is_live_copy)
    command = arguments[0]
    retrying = trio.CancelScope()

    def on_error_line(line: bytes) -> None:
        diagnostics.add(line)
        if diagnostics.has_unreadable_files:
            retrying.cancel()  # the backup cannot count, so stop before restic saves a snapshot
        elif diagnostics.is_retrying:
            retrying.deadline = min(retrying.deadline, trio.current_time() + RETRY_SECONDS)
        else:
            retrying.deadline = math.inf

    async with _started(invocation, arguments, directory, output_fd) as process:
        with trio.move_on_after(timeout_seconds), retrying:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_read_lines, process.stdout, on_line)
                nursery.start_soon(_read_lines, process.stderr, on_error_line)
                async with trio.open_nursery() as feeding:
                    feeding.start_soon(_feed, process, read_input)
                    await process.wait()
                    feeding.cancel_scope.cancel()
        exit_code = process.returncode
    if exit_code is None and not diagnostics.has_unreadable_files:
        raise ResticFailed(f"restic {command} timed out: {diagnostics.details}. Check that the backup target is up")
    if failure := diagnostics.failure(command, exit_code or 0):
        raise failure
    return diagnostics


@contextlib.asynccontextmanager
async def _started(
    invocation: Invocation, arguments: Sequence[str], directory: Path | None, output_fd: int | None
) -> AsyncIterator[trio.Process]:
    watched, lifeline = os.pipe()
    try:
        process = await trio.lowlevel.open_process(
            ["/bin/sh", "-c", _WRAPPER, str(watched), *invocation.argv, *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE if output_fd is None else output_fd,
            stderr=subprocess.PIPE,
            env=invocation.environment,
            cwd=directory or "/",
            pass_fds=(watched,),
            start_new_session=True,
        )
        try:
            yield process
        finally:
            with trio.CancelScope(shield=True):
                await _stop(process)
    finally:
        os.close(watched)
        os.close(lifeline)


async def _stop(process: trio.Process) -> None:
    """Interrupt restic, so that it removes its lock, and kill it if that takes too long."""
    process.send_signal(signal.SIGTERM)
    if process.stdin is not None:
        await process.stdin.aclose()
    with trio.move_on_after(_STOP_SECONDS):
        await process.wait()
    process.kill()
    await process.wait()
    for stream in (process.stdout, process.stderr):
        if stream is not None:
            await stream.aclose()


async def _feed(process: trio.Process, read_input: Callable[[], Awaitable[bytes]] | None) -> None:
    if process.stdin is not None:
        if read_input is not None:
            with contextlib.suppress(trio.BrokenResourceError):  # the exit code gives the reason
                await process.stdin.send_all(await read_input())
        await process.stdin.aclose()


async def _read_lines(stream: trio.abc.ReceiveStream | None, on_line: Callable[[bytes], None]) -> None:
    """Pass on each line, truncated to a limit."""
    pending = bytearray()
    while stream is not None and (chunk := await stream.receive_some()):
        *ends, rest = bytes(chunk).split(b"\n")
        for end in ends:
            on_line(bytes(pending + end))
            pending.clear()
        pending += rest[: _LINE_BYTES_MAX - len(pending)]
    if pending:
        on_line(bytes(pending))
