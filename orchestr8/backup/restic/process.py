"""Runs one restic process, which never outlives its parent and never waits long for a dead server."""

from __future__ import annotations

import contextlib
import math
import os
import subprocess
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.backup.restic.output import Diagnostics, ResticFailed
from orchestr8.backup.restic.program import Invocation
from orchestr8.util.async_programs import open_program
from orchestr8.util.confinement import ConfinedView
from orchestr8.util.descriptors import closing_fd
from orchestr8.util.processor_time import charge_process
from orchestr8.util.programs import ProgramTimeout

RETRY_SECONDS = 60.0  # restic itself would retry each request for 15 minutes
_STOP_SECONDS = 5.0
_LINE_BYTES_MAX = 32 << 20  # the list of snapshots is a single line
# The background job kills the process group when the parent's end of a pipe closes. PR_SET_PDEATHSIG cannot do that:
# it fires when the spawning thread exits, and trio spawns from temporary threads.
_WRAPPER = """
(read -r _; kill -KILL 0) <"/proc/self/fd/$0" >/dev/null 2>&1 &
exec "$@"
"""
# The units of earlier releases kill a program that calls setpriority, so the script tries `nice` before relying on it.
_LOW_PRIORITY = """
echo 1000 >/proc/self/oom_score_adj
{ nice -n "$0" true; } 2>/dev/null && exec nice -n "$0" "$@"
exec "$@"
"""
_NICENESS = 5  # each thread gets about a tenth of the CPU share of a daemon, which has -5


def with_low_priority(command: Sequence[str]) -> list[str]:
    """Wrap a command so that it does not inherit the daemon's CPU priority and protection from the OOM killer."""
    return ["/bin/sh", "-c", _LOW_PRIORITY, str(max(_NICENESS - os.getpriority(os.PRIO_PROCESS, 0), 0)), *command]


async def run_restic(
    invocation: Invocation,
    arguments: Sequence[str],
    *,
    on_line: Callable[[bytes], None] = lambda line: None,
    output_fd: int | None = None,
    stdin: bytes = b"",
    directory: ConfinedView | Path = Path("/"),
    is_live_copy: bool = False,
    timeout_seconds: float = limits.VOLUME_COPY_SECONDS,
) -> Diagnostics:
    """Run a restic command to its end. Raises ResticFailed.

    Standard output goes to ``output_fd`` if that is given, and otherwise to ``on_line``. ``stdin`` must fit a pipe.
    """
    diagnostics = Diagnostics(invocation.secrets, is_live_copy=is_live_copy)
    command = arguments[0]
    retrying = trio.CancelScope()

    def on_error_line(line: bytes) -> None:
        diagnostics.add(line)
        if diagnostics.is_hopeless:
            retrying.cancel()  # before restic saves a snapshot that cannot count
        elif diagnostics.is_retrying:
            retrying.deadline = min(retrying.deadline, trio.current_time() + RETRY_SECONDS)
        else:
            retrying.deadline = math.inf

    output, errors, exit_code = _Lines(on_line), _Lines(on_error_line), None
    with _open_lifeline() as watched, contextlib.suppress(ProgramTimeout), retrying:
        async with open_program(
            with_low_priority(["/bin/sh", "-c", _WRAPPER, str(watched), *invocation.argv, *arguments]),
            seconds=timeout_seconds,
            stop_seconds=_STOP_SECONDS,  # restic removes its lock when it is interrupted
            on_stderr=errors.add,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE if output_fd is None else output_fd,
            pass_fds=(watched,),
            start_new_session=True,
            **_location_options(directory, invocation.environment),
        ) as restic:
            if stdin:
                await restic.send(stdin)
            await restic.close_input()
            while chunk := await restic.receive():
                output.add(chunk)
            charge_process(restic.process.pid)
            exit_code = (await restic.finish()).returncode
    output.flush()
    errors.flush()
    if exit_code is None and not diagnostics.is_hopeless:
        raise ResticFailed(f"restic {command} timed out: {diagnostics.details}. Check that the backup target is up")
    if failure := diagnostics.failure(command, exit_code or 0):
        raise failure
    return diagnostics


def _location_options(directory: ConfinedView | Path, environment: dict[str, str]) -> dict[str, Any]:
    if isinstance(directory, ConfinedView):
        return directory.program_options(environment)
    return {"cwd": directory, "env": environment}


@contextlib.contextmanager
def _open_lifeline() -> Iterator[int]:
    """Yield the end of a pipe that the wrapper watches."""
    watched, lifeline = os.pipe()
    with closing_fd(lifeline), closing_fd(watched):
        yield watched


class _Lines:
    """Splits output into lines, and truncates each to a limit."""

    def __init__(self, on_line: Callable[[bytes], None]) -> None:
        self._on_line = on_line
        self._pending = bytearray()

    def add(self, chunk: bytes) -> None:
        *ends, rest = chunk.split(b"\n")
        for end in ends:
            self._on_line(bytes(self._pending + end))
            self._pending.clear()
        self._pending += rest[: _LINE_BYTES_MAX - len(self._pending)]

    def flush(self) -> None:
        if self._pending:
            self.add(b"\n")
