"""Ensures that only one worker runs on a host, and detects whether a stop is part of a host shutdown.

Stopping, restarting or upgrading the worker does not affect pods, but on a host shutdown they are stopped gracefully
first. systemd reports a shutdown itself; without systemd, `orchestr8 worker stop --shutdown` writes a marker. The run
directory holds ``pid``, locked by the running worker, and the marker ``shutdown``.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from orchestr8.config import SYSTEMD_DIR
from orchestr8.errors import ConfigError
from orchestr8.logs import get_logger
from orchestr8.util import pid_files
from orchestr8.util.async_programs import run_program

_PID, _MARK = "pid", "shutdown"
SYSTEMD_QUERY_SECONDS = 60.0  # systemd responds slowly while it is stopping everything else


@contextmanager
def worker_lock(run_dir: Path) -> Iterator[None]:
    """Lock ``run_dir`` for this process and clear any old marker. Raises ConfigError if it is already locked."""
    run_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    if_taken = ConfigError(f"a worker is already running in {run_dir}: run systemctl stop orchestr8-worker first")
    with pid_files.holding(run_dir / _PID, if_taken):
        (run_dir / _MARK).unlink(missing_ok=True)
        yield


def running_pid(run_dir: Path) -> int:
    """Return the PID of the worker that has locked ``run_dir``, or 0 if there is none."""
    return pid_files.holder(run_dir / _PID)


def mark_shutdown(run_dir: Path) -> None:
    """Record that the host is shutting down, for hosts without systemd."""
    (run_dir / _MARK).touch(mode=0o600)


async def is_host_shutting_down(run_dir: Path, systemd: Path = SYSTEMD_DIR) -> bool:
    """Return whether the whole host is shutting down, rather than only this worker."""
    if await trio.Path(run_dir / _MARK).exists():
        return True
    if not await trio.Path(systemd).is_dir():
        return False
    try:
        done = await run_program(["systemctl", "is-system-running"], seconds=SYSTEMD_QUERY_SECONDS)
    except OSError as error:
        get_logger().warning("cannot query systemd for a host shutdown; leaving pods running", why=str(error))
        return False
    return done.text.strip() == "stopping"
