"""Run the child processes of a sync with limits on memory and disk space, since they share the master's cgroup."""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import trio

from orchestr8 import limits

SEARCH_PATH = "/usr/local/bin:/usr/bin:/bin"
_POLL_SECONDS = 0.05  # how often the size of the directory is checked
_ERROR_BYTES = 16 * limits.KIB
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


class Finished(NamedTuple):
    status: int
    output: bytes
    errors: str


async def run_limited(
    command: Sequence[str], directory: Path, environment: Mapping[str, str], budget: ChildLimits, stdin: bytes = b""
) -> Finished:
    """Run a command in a private directory. Its descendants end with it. Raises DiskLimitExceeded and OSError."""
    input_file, output_file, error_file = (directory / name for name in ("input", "output", "errors"))
    input_file.write_bytes(stdin)
    with input_file.open("rb") as source, output_file.open("wb") as output, error_file.open("wb") as errors:
        input_file.unlink()  # it may contain keys
        process = await trio.lowlevel.open_process(
            ("/bin/sh", "-c", _LIMITED, "sh", str(budget.memory_bytes // limits.KIB), *command),
            stdin=source,
            stdout=output,
            stderr=errors,
            cwd=directory,
            env=environment,
            start_new_session=True,
        )
    try:
        pause = _POLL_SECONDS
        while process.returncode is None:
            with trio.move_on_after(pause):
                await process.wait()
            size, cpu_seconds = await trio.to_thread.run_sync(_measure, directory, budget.disk_bytes)
            if size > budget.disk_bytes or output_file.stat().st_size > budget.output_bytes:
                raise DiskLimitExceeded
            pause = max(_POLL_SECONDS, 4 * cpu_seconds)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        with trio.CancelScope(shield=True):
            await process.wait()
    with error_file.open("rb") as file:
        message = file.read(_ERROR_BYTES).decode(errors="replace")
    return Finished(process.returncode, await trio.to_thread.run_sync(output_file.read_bytes), message)


def _measure(directory: Path, stop_bytes: int) -> tuple[int, float]:
    """Return the size of a directory, or any size above ``stop_bytes``, and the CPU time that measuring it took."""
    total, started, pending = 0, time.thread_time(), [str(directory)]
    while pending and total <= stop_bytes:
        with contextlib.suppress(OSError), os.scandir(pending.pop()) as entries:
            for entry in entries:
                with contextlib.suppress(FileNotFoundError):  # git renames files after fetching them
                    total += max(entry.stat(follow_symlinks=False).st_size, _BLOCK_BYTES)
                    pending += [entry.path] if entry.is_dir(follow_symlinks=False) else []
    return total, time.thread_time() - started
