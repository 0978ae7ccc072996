"""Audit log: who changed what through the API, and who read Secrets.

The log records requests that modify something (for proxied requests, judged by the HTTP method), connect to a
container, read a Secret or volume or backup data, or attempt to impersonate without permission. It never records
unauthenticated requests, because anyone could then fill it, and it never records bodies.

Logging never delays a request. Entries wait in a bounded queue, and a thread writes them to the master's data directory
or to the journal. Entries that do not fit in the queue or on the disk are counted, and the next line written reports
how many were lost. The newest file is ``audit.log``, the oldest ``audit.log.9``.

Source: Kubernetes, "Auditing" (Metadata).
"""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable
from itertools import pairwise
from pathlib import Path

import msgspec
import trio

from orchestr8 import limits
from orchestr8.logs import get_logger
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.raft.health.disk_reserve import reserve_bytes

FILE_NAME = "audit.log"
_FILES_PER_DISK = 500  # so the ten files take at most 2 % of a small disk
_JOURNAL_NOTICE = b"<5>"  # journal priority "notice"
_BATCH_SECONDS = 0.1  # pause between writes: a thread hop plus a file write costs as much as a request
Write = Callable[[bytes], None]


class AuditLog:
    """Queue of entries that a thread writes out. ``write`` appends complete lines and may raise OSError."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self._pending: list[AuditEntry] = []
        self._lost = 0
        self._available = trio.Event()

    def record(self, entry: AuditEntry) -> None:
        if len(self._pending) >= limits.AUDIT_WAITING:
            self._lost += 1
            return
        self._pending.append(entry)
        self._available.set()

    async def run(self) -> None:
        """Write entries until cancelled, then flush the queue."""
        write_at = trio.current_time()
        try:
            while True:
                await self._available.wait()
                if trio.current_time() < write_at:  # pausing after each write would wake a quiet master once more
                    await trio.sleep_until(write_at)
                self._available = trio.Event()
                with trio.CancelScope(shield=True):  # dequeued entries must be written
                    lost = await trio.to_thread.run_sync(self._write_entries, *self._drain())
                    self._lost += lost
                write_at = trio.current_time() + _BATCH_SECONDS
        finally:
            self._lost += self._write_entries(*self._drain())

    def _drain(self) -> tuple[list[AuditEntry], int]:
        taken = self._pending, self._lost
        self._pending, self._lost = [], 0
        return taken

    def _write_entries(self, entries: list[AuditEntry], lost: int) -> int:
        """Write the entries and return how many were lost. Runs in a thread, so it must not update the counter."""
        lines = [msgspec.json.encode(each) for each in entries]
        if lost:
            lines.append(msgspec.json.encode({"lost": lost}))
        if not lines:
            return 0
        try:
            self._write(b"\n".join(lines) + b"\n")
        except OSError as error:
            lost += len(entries)
            get_logger().warning("cannot write the audit log", why=str(error), lost=lost)
            return lost
        return 0


def open_log(destination: str, directory: Path) -> AuditLog | None:
    """Open the log selected by the ``master.audit`` setting: file, journal or off."""
    if destination == "off":
        return None
    return AuditLog(write_to_journal if destination == "journal" else RotatingFile(directory).write)


def write_to_journal(lines: bytes) -> None:
    sys.stderr.buffer.write(b"".join(_JOURNAL_NOTICE + line for line in lines.splitlines(keepends=True)))
    sys.stderr.buffer.flush()


class RotatingFile:
    """Append-only file that is rotated when full. The oldest file is deleted."""

    def __init__(
        self, directory: Path, *, max_bytes: int = limits.AUDIT_FILE_BYTES, max_files: int = limits.AUDIT_FILES
    ) -> None:
        self._directory = directory
        self._max_bytes = max_bytes
        self._files = log_files(directory, max_files)

    def write(self, lines: bytes) -> None:
        """Append lines. Raises OSError on failure, or if the Raft log needs the remaining disk space."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        space = shutil.disk_usage(self._directory)
        if space.free < 2 * reserve_bytes(space.total):
            raise OSError("the disk is nearly full")
        file = self._directory / FILE_NAME
        if file.exists() and file.stat().st_size + len(lines) > min(self._max_bytes, space.total // _FILES_PER_DISK):
            for older, newer in pairwise(reversed(self._files)):
                if newer.exists():
                    newer.replace(older)
        with open(file, "ab", opener=lambda name, flags: os.open(name, flags, 0o600)) as opened:
            opened.write(lines)


def log_files(directory: Path, count: int = limits.AUDIT_FILES) -> list[Path]:
    """Return the possible paths of the log files, newest first."""
    return [directory / (f"{FILE_NAME}.{number}" if number else FILE_NAME) for number in range(count)]
