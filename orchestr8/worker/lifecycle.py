"""Lets one worker process at a time run on a host, and finds out whether the host shuts down when it is asked to stop.

A plain stop, restart or upgrade of the worker touches no pod; when the host shuts down its pods are stopped in order
first. systemd says so itself; where it does not run, `orchestr8 worker stop --shutdown` leaves a mark. Files, below
the run directory: ``pid`` (locked by the process that lives), ``shutdown`` (the mark).
"""

from __future__ import annotations

import fcntl
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from orchestr8.config import SYSTEMD_DIR
from orchestr8.errors import ConfigError
from orchestr8.logs import get_logger

_PID, _MARK = "pid", "shutdown"
ASK_SECONDS = 60.0  # a host that shuts down is busy stopping everything else, and systemd answers late


@contextmanager
def only_worker(run_dir: Path) -> Iterator[None]:
    """Hold ``run_dir`` for this process. Raises ConfigError while another one does. Forgets an old mark."""
    run_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(run_dir / _PID, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        if not _lock(descriptor):
            raise ConfigError(f"a worker runs on {run_dir} already: systemctl stop orchestr8-worker first")
        os.truncate(descriptor, 0)
        os.write(descriptor, f"{os.getpid()}\n".encode())
        (run_dir / _MARK).unlink(missing_ok=True)
        yield
    finally:
        os.close(descriptor)


def running_pid(run_dir: Path) -> int:
    """Return the process of the worker that holds ``run_dir``; 0: none does."""
    try:
        descriptor = os.open(run_dir / _PID, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return 0
    try:
        return 0 if _lock(descriptor) else int(os.read(descriptor, 32) or b"0")
    finally:
        os.close(descriptor)


def mark_shutdown(run_dir: Path) -> None:
    """Note for a host without systemd that it shuts down."""
    (run_dir / _MARK).touch(mode=0o600)


async def host_shuts_down(run_dir: Path, systemd: Path = SYSTEMD_DIR) -> bool:
    """Return whether it is the host that stops, not only this worker."""
    if await trio.Path(run_dir / _MARK).exists():
        return True
    if not await trio.Path(systemd).is_dir():
        return False
    try:
        with trio.fail_after(ASK_SECONDS):
            done = await trio.run_process(
                ["systemctl", "is-system-running"], check=False, capture_stdout=True, stderr=subprocess.DEVNULL
            )
    except (OSError, trio.TooSlowError) as error:
        get_logger().warning("systemd does not say whether the host shuts down: pods are left alone", why=str(error))
        return False
    return bool(done.stdout.strip() == b"stopping")


def _lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
