"""Run a child process with limits on memory, disk space and time, since it shares the daemon's cgroup."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import trio

from orchestr8 import limits
from orchestr8.util.async_programs import open_program
from orchestr8.util.confinement import ConfinedDirectory

SEARCH_PATH = "/usr/local/bin:/usr/bin:/bin"
_POLL_SECONDS = 0.05  # how often the size of the directory is checked
_BLOCK_BYTES = 4 * limits.KIB  # charged for each file, so that empty files count too
# A shell sets the limit before the program starts. If the cgroup runs out of memory anyway, the kernel kills the child.
_LIMITED = 'ulimit -d "$1" || exit; shift; { echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null; exec "$@"'


class DiskLimitExceeded(Exception):
    """The process wrote too much to its directory or its output."""


class ChildLimits(NamedTuple):
    """``memory_bytes`` applies to each process, and ``disk_bytes`` to the whole directory."""

    memory_bytes: int
    disk_bytes: int
    output_bytes: int
    seconds: float = 60


class ChildResult(NamedTuple):
    status: int
    output: bytes
    errors: str


def with_memory_limit(command: Sequence[str], memory_bytes: int) -> tuple[str, ...]:
    return ("/bin/sh", "-c", _LIMITED, "sh", str(memory_bytes // limits.KIB), *command)


async def run_limited(
    command: Sequence[str], directory: Path, environment: Mapping[str, str], budget: ChildLimits, stdin: bytes = b""
) -> ChildResult:
    """Run a command in a private directory. Its descendants end with it.

    Raises DiskLimitExceeded, ProgramTimeout and OSError.
    """
    input_file, output_file = directory / "input", directory / "output"
    input_file.write_bytes(stdin)
    with input_file.open("rb") as source, output_file.open("wb") as output:
        input_file.unlink()  # it may contain keys
        async with open_program(
            with_memory_limit(command, budget.memory_bytes),
            seconds=budget.seconds,
            kill_group=True,
            stdin=source,
            stdout=output,
            cwd=directory,
            env=environment,
        ) as program:
            pause, has_exited = _POLL_SECONDS, False
            while not has_exited:
                with trio.move_on_after(pause):
                    await program.process.wait()
                has_exited = program.process.returncode is not None
                size, cpu_seconds = await trio.to_thread.run_sync(_measure, directory, budget.disk_bytes)
                if size > budget.disk_bytes or output_file.stat().st_size > budget.output_bytes:
                    raise DiskLimitExceeded
                pause = max(_POLL_SECONDS, 4 * cpu_seconds)
            done = await program.finish()
    return ChildResult(done.returncode, await trio.to_thread.run_sync(output_file.read_bytes), done.error_text)


def _measure(directory: Path, stop_bytes: int) -> tuple[int, float]:
    """Return the size of a directory, or any size above ``stop_bytes``, and the CPU time that measuring it took."""
    total, started = 0, time.thread_time()
    with ConfinedDirectory(directory) as tree:
        for entry in tree.walk(skip_unreadable=True):
            with contextlib.suppress(FileNotFoundError):  # git renames files after fetching them
                total += max(entry.status().st_size, _BLOCK_BYTES)
            if total > stop_bytes:
                break
    return total, time.thread_time() - started
