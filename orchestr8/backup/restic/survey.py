"""Walks a volume to find what a backup leaves out, and which files were rewritten during a live copy. Blocking.

A copy of a file that was rewritten in place may mix old and new parts. A file that is new, was replaced by a rename or
only grew is at worst cut short, as after a crash, and is not reported. A SQLite database is reported after any change,
because it must also match its WAL or journal. So is every file of a managed database.
"""

from __future__ import annotations

import contextlib
import hashlib
import heapq
import os
import stat
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.messages import DATABASE_CHANGED
from orchestr8.backup.sqlite.headers import database_suffix
from orchestr8.util import syscalls
from orchestr8.util.confinement import ConfinedDirectory, WalkEntry
from orchestr8.util.file_systems import birth_ns
from orchestr8.util.trees import BLOCK_BYTES

_REMEMBERED_MAX = 20_000  # the most recently changed files; the others are judged by their timestamps alone
_FINGERPRINTS_MAX, _ACTIVE_NANOSECONDS = 256, 600 * 10**9
_TINY_BYTES = 64  # counters and PID files should not use up the fingerprints
_SAMPLES, _SAMPLE_BYTES = 64, 64 << 10
_HEAD_BYTES = 4096
_HOLES_MAX, _FILLED_BYTES = 10_000, 1 << 20  # restic restores the start of a hole as part of the preceding chunk
_USER_ATTRIBUTES = ("user.", "trusted.", "system.posix_acl_", "security.capability")

_Identity = tuple[int, int, str]


class _Before(NamedTuple):
    ctime_ns: int
    identity: _Identity
    mtime_ns: int
    size: int
    fingerprint: bytes


class VolumeSurvey:
    """Create it before the copy. ``root`` is the path of a confined view. Raises OSError.

    ``checkpoint`` is called for each file, and may raise to stop the walk.
    """

    def __init__(self, root: str, is_live: bool, checkpoint: Callable[[], None]) -> None:
        self.left_out = FileNotes()
        self.has_attributes = False
        self.hole_bytes = 0
        self._root = root
        self._checkpoint = checkpoint
        self._fingerprints = 0
        recent: list[_Before] = []
        files = 0
        with ConfinedDirectory(root) as volume:
            if any(name.startswith(_USER_ATTRIBUTES) for name in _attribute_names(f"{root}/.")):
                self.left_out = self.left_out.adding(".", "extended attributes of the top directory")
            for entry, status in self._entries(volume):
                self._note_omissions(entry, status)
                self.hole_bytes += _hole_bytes(entry, status)
                if is_live and stat.S_ISREG(status.st_mode):
                    files += 1
                    push = heapq.heappush if files <= _REMEMBERED_MAX else heapq.heappushpop
                    push(recent, self._remember(entry, status))
            if is_live:
                # A write through mmap updates the file's timestamps only if it is the first since a writeback.
                syscalls.libc.syncfs(volume.descriptor)
        self._before = {each.identity: each for each in recent}
        self._knows_all_files = files <= _REMEMBERED_MAX
        # A file server has its own clock, so the volume's newest timestamp marks the start of the copy.
        self._started_ns = max((each.ctime_ns for each in recent), default=0)

    def changed_files(self, *, is_database: bool = False) -> FileNotes:
        """Return the files that were rewritten since the survey, with SQLite databases first."""
        databases = others = FileNotes()
        with ConfinedDirectory(self._root) as volume:
            for entry, status in self._entries(volume):
                if not stat.S_ISREG(status.st_mode) or not self._was_written(entry, status):
                    continue
                if entry.name.endswith("-shm"):  # SQLite rebuilds this index of the WAL, and readers also write it
                    continue
                if is_database:  # a new log file can make the server delete one that the copy needs
                    others = others.adding(entry.relative_path, "written")
                    continue
                with contextlib.suppress(OSError), entry.open_file() as file:
                    head = os.pread(file, _HEAD_BYTES, 0)
                    if database_suffix(entry.name, head) is not None:
                        databases = databases.adding(entry.relative_path, DATABASE_CHANGED)
                    elif self._was_rewritten(entry, status, file, is_text=b"\0" not in head):
                        others = others.adding(entry.relative_path, "rewritten")
        return databases + others

    def _entries(self, volume: ConfinedDirectory) -> Iterator[tuple[WalkEntry, os.stat_result]]:
        for entry in volume.walk(one_file_system=False, skip_unreadable=True):  # restic reports unreadable files
            self._checkpoint()
            try:
                status = entry.status()
            except OSError:
                continue
            yield entry, status

    def _note_omissions(self, entry: WalkEntry, status: os.stat_result) -> None:
        names = _attribute_names(f"/proc/self/fd/{entry.parent}/{entry.name}")
        self.has_attributes |= any(name.startswith(_USER_ATTRIBUTES) for name in names)
        if stat.S_ISSOCK(status.st_mode):
            reason = "socket"
        elif status.st_nlink > 1 and not stat.S_ISREG(status.st_mode) and not entry.is_directory:
            reason = "hard link to a special file, restored as a separate file"
        elif any(name != name.encode(errors="replace").decode() for name in names):
            reason = "extended attribute whose name is not UTF-8"
        else:
            return
        self.left_out = self.left_out.adding(entry.relative_path, reason)

    def _remember(self, entry: WalkEntry, status: os.stat_result) -> _Before:
        fingerprint = b""
        is_active = time.time_ns() - status.st_mtime_ns < _ACTIVE_NANOSECONDS
        if is_active and status.st_size > _TINY_BYTES and self._fingerprints < _FINGERPRINTS_MAX:
            self._fingerprints += 1
            with contextlib.suppress(OSError), entry.open_file() as file:
                fingerprint = _fingerprint(file, status.st_size)
        return _Before(status.st_ctime_ns, _identity(entry, status), status.st_mtime_ns, status.st_size, fingerprint)

    def _was_written(self, entry: WalkEntry, status: os.stat_result) -> bool:
        if (before := self._before.get(_identity(entry, status))) is not None:
            return status.st_mtime_ns != before.mtime_ns
        return min(status.st_mtime_ns, status.st_ctime_ns) > self._started_ns

    def _was_rewritten(self, entry: WalkEntry, status: os.stat_result, file: int, *, is_text: bool) -> bool:
        if (
            birth_ns(entry.parent, entry.name) > self._started_ns
        ):  # a new file can have the name and inode number of a deleted one
            return False
        before = self._before.get(_identity(entry, status))
        if before is None:
            return not self._knows_all_files and not is_text
        if not before.size or status.st_size < before.size:
            return before.size > 0
        is_sampled = before.size > _SAMPLES * _SAMPLE_BYTES
        if before.fingerprint and (status.st_size > before.size or not is_sampled):
            return _fingerprint(file, before.size) != before.fingerprint
        return status.st_size == before.size or not is_text  # text that grew is a log


def _identity(entry: WalkEntry, status: os.stat_result) -> _Identity:
    return status.st_dev, status.st_ino, entry.name


def _attribute_names(path: str) -> list[str]:
    try:
        return os.listxattr(path, follow_symlinks=False)
    except OSError:
        return []


def _fingerprint(file: int, size: int) -> bytes:
    """Hash the first ``size`` bytes, or evenly spaced samples of them if they are many."""
    digest = hashlib.sha256()
    for offset in range(0, size, max(-(-size // _SAMPLES), _SAMPLE_BYTES)):
        digest.update(os.pread(file, min(_SAMPLE_BYTES, size - offset), offset))
    return digest.digest()


def _hole_bytes(entry: WalkEntry, status: os.stat_result) -> int:
    """Return how much of a sparse file a restore leaves unallocated, at least."""
    if not stat.S_ISREG(status.st_mode) or status.st_size - status.st_blocks * BLOCK_BYTES <= _FILLED_BYTES:
        return 0
    total = end = 0
    with contextlib.suppress(OSError), entry.open_file() as file:  # seeking from the end of the file also fails
        for _ in range(_HOLES_MAX):
            start = os.lseek(file, end, os.SEEK_HOLE)
            try:
                end = os.lseek(file, start, os.SEEK_DATA)
            except OSError:
                end = status.st_size
            total += max(end - start - _FILLED_BYTES, 0)
    return total
