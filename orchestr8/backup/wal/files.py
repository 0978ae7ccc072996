"""The WAL in a PostgreSQL volume. Blocking. A pod can write all of these files, so none of them is trusted.

wal/runs       the start script's record of when the server started and stopped
wal/0*         the spool: full segments that have not been uploaded
wal/position   the node's record of the last upload, which returns with the data after a rollback
wal/flush      exists while a stopped server's pod waits for the last upload
replay/0*      restored segments, which the start script applies up to the time in replay/until
"""

from __future__ import annotations

import datetime as dt
import errno
import os
import re
import struct
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from orchestr8.backup.restic.messages import SEGMENT_BYTES, BackupRecord, ServerRun, WalBase, segment_of
from orchestr8.util.confinement import ConfinedDirectory, open_regular_file, read_regular_file
from orchestr8.util.trees import remove_tree

REPLAY = "replay"
_PAGE_BYTES, _RECORD_BYTES = 8_192, 4_096
_BATCH_SEGMENTS, _RUNS_MAX = 16, 8
_SEGMENT_NAME = re.compile(r"0[0-9A-F]{7}0[0-9A-F]{7}000000[0-9A-F]{2}")
_IN_PRODUCTION = struct.pack("=I", 6)  # the state in pg_control after which a server runs crash recovery


class WalPosition(msgspec.Struct, frozen=True, kw_only=True):
    """The segments from ``start`` up to ``next`` are in the upload ``parent`` and its ancestors.

    ``head`` is the last upload, and ``fingerprint`` describes the files at that time.
    """

    repository: str
    start: int
    next: int
    parent: str = ""
    head: str = ""
    fingerprint: str = ""


class WalBatch(NamedTuple):
    """The next segments to upload. If it ``is_current``, the server is still writing the last one."""

    position: WalPosition
    paths: list[str]
    runs: tuple[ServerRun, ...]
    fingerprint: str
    is_current: bool
    has_lost_wal: bool


class WalFiles:
    """Methods raise OSError. No descriptor stays open, because that would prevent unmounting the volume."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._identity = root.stat()

    def next_batch(self, repository: str) -> WalBatch | None:
        """Return None unless a server that archives has started on this data."""
        events, segments = self._read("wal/runs"), self._segments()
        if not segments or events.split()[-2:-1] not in ([b"started"], [b"stopped"]):
            return None
        newest, stored = max(segments), self._position(repository)
        is_intact = stored is not None and stored.next in segments
        position = stored if stored and is_intact else WalPosition(repository=repository, start=newest, next=newest)
        last = position.next
        while last + 1 in segments and last + 1 - position.next < _BATCH_SEGMENTS:
            last += 1
        with open_regular_file(self._root, segments[last]) as file:
            written_ns = os.fstat(file.fileno()).st_mtime_ns
        runs = _parse_runs(events, written := written_ns // 10**9)
        if last < newest:  # the next segment may have commits of the same second
            runs = [each if each.end < written else ServerRun(each.start, written - 1) for each in runs]
        paths = [segments[each] for each in range(position.next, last + 1)]
        fingerprint = f"{last} {written_ns} {runs[-1:]}"
        has_lost_wal = stored is not None and not is_intact
        return WalBatch(position, paths, tuple(runs), fingerprint, last == newest, has_lost_wal) if runs else None

    def copy_batch(self, batch: WalBatch, directory: Path) -> int:
        """Copy the segments to a private directory, and return the position after their last byte."""
        for path in batch.paths:
            data = self._read_segment(path)
            copy = directory / Path(path).name
            copy.write_bytes(data)
            os.truncate(copy, SEGMENT_BYTES)
        return _number_of(batch.paths[-1]) * SEGMENT_BYTES + len(data)

    def record_upload(self, batch: WalBatch, upload: str) -> None:
        """Advance the position, and free the spool."""
        following = batch.position.next + len(batch.paths) - batch.is_current
        parent = upload if following > batch.position.next else batch.position.parent
        position = replace(batch.position, next=following, parent=parent, head=upload, fingerprint=batch.fingerprint)
        self._write("wal", "position", msgspec.json.encode(position))
        self.remove(*(each for each in self._names("wal") if _number_of(each) < following))

    def uploaded_segments(self) -> range:
        """Return the full segments that the archive has without a gap up to the present."""
        position = self._stored_position()
        return range(position.start, position.next) if position else range(0)

    def spooled_segments(self) -> list[int]:
        return [_number_of(each) for each in self._names("wal")]

    def stop_archiving(self) -> None:
        self.remove("position", "flush", *self._names("wal"))

    def has_open_run(self) -> bool:
        """Return whether a server has started on this data, and nothing has recorded its end."""
        return self._read("wal/runs").split()[-2:-1] == [b"started"]

    def awaits_flush(self) -> bool:
        with suppress(OSError), open_regular_file(self._root, "wal/flush"):
            return True
        return False

    def remove(self, *names: str) -> None:
        for name in names:
            with suppress(FileNotFoundError), self._open("wal") as directory:
                os.unlink(name, dir_fd=directory.descriptor)

    def read_base(self) -> WalBase | None:
        """Describe a snapshot, unless the archive cannot continue it."""
        is_running = self._read("postgres/global/pg_control")[16:20] == _IN_PRODUCTION
        if not is_running or not self.has_open_run() or not (runs := _parse_runs(self._read("wal/runs"), 0)):
            return None
        for number, path in sorted(self._segments().items())[-1:]:
            return WalBase(runs[-1].start, number * SEGMENT_BYTES + len(self._read_segment(path)))
        return None

    def begin_restore(self, backup: BackupRecord) -> None:
        """End the run of a restored base, whose later backups are not part of this data's past."""
        self._write("wal", "runs", self._read("wal/runs") + b"ended %d\n" % (backup.at.timestamp() + 1))
        if backup.replay is not None:
            remove_tree(self._root / REPLAY)
            (self._root / REPLAY).mkdir(0o700)

    def finish_replay(self, start: int, end: int, until: dt.datetime | None) -> None:
        """Check that the restored segments cover these positions, and hand them to the start script."""
        names = {_number_of(each): each for each in self._names(REPLAY)}
        needed = range(segment_of(start), segment_of(end) + 1)
        if any(each not in names for each in needed):
            raise OSError(errno.ENOENT, "the archive lacks a WAL segment: choose an earlier time")
        with self._open(REPLAY) as replay, self._open("wal") as spool:
            owner = os.fstat(spool.descriptor)
            for name in (".", *names.values()):
                os.chown(name, owner.st_uid, owner.st_gid, dir_fd=replay.descriptor, follow_symlinks=False)
            for name in (name for number, name in names.items() if number not in needed):
                os.unlink(name, dir_fd=replay.descriptor)
        self._write(REPLAY, "until", f"{until.astimezone(dt.UTC) if until else dt.datetime.max:%F %T.%f}".encode())

    def _position(self, repository: str) -> WalPosition | None:
        position = self._stored_position()
        return position if position and position.repository == repository else None

    def _stored_position(self) -> WalPosition | None:
        with suppress(msgspec.DecodeError, UnicodeError, RecursionError):
            position = msgspec.json.decode(self._read("wal/position"), type=WalPosition)
            if re.fullmatch("[0-9a-f]{0,32}", position.parent + position.head):
                return position
        return None

    def _segments(self) -> dict[int, str]:
        """Return each written segment's path. A segment reaches the spool before it leaves pg_wal."""
        paths = (f"{directory}/{name}" for directory in ("postgres/pg_wal", "wal") for name in self._names(directory))
        return {_number_of(path): path for path in paths if _is_written(self._read(path), path, 0)}

    def _read_segment(self, path: str) -> bytes:
        """Return the written part. The rest is zeros, or what the file held before PostgreSQL recycled it."""
        data = read_regular_file(self._root, path, SEGMENT_BYTES)
        if not _is_written(self._read(path), path, 0):
            raise FileNotFoundError(errno.ENOENT, "the segment was recycled", path)
        pages = range(0, SEGMENT_BYTES, _PAGE_BYTES)
        return data[: next((each for each in pages if not _is_written(data, path, each)), None)].rstrip(b"\0")

    def _names(self, path: str) -> list[str]:
        with suppress(FileNotFoundError, NotADirectoryError), self._open(path) as directory:
            return list(filter(_SEGMENT_NAME.fullmatch, directory.names()))
        return []

    def _read(self, path: str) -> bytes:
        with suppress(OSError), open_regular_file(self._root, path) as file:
            return file.read(_RECORD_BYTES)
        return b""

    def _write(self, path: str, name: str, data: bytes) -> None:
        with self._open(path) as directory:
            parent = directory.descriptor
            owner = os.fstat(directory.descriptor)
            with suppress(FileNotFoundError):
                os.unlink(".new", dir_fd=parent)
            with os.fdopen(os.open(".new", os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600, dir_fd=parent), "wb") as file:
                os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
                file.write(data)
            os.rename(".new", name, src_dir_fd=parent, dst_dir_fd=parent)

    def _open(self, path: str) -> ConfinedDirectory:
        parent, _, name = path.rpartition("/")
        with self._open(parent) if parent else ConfinedDirectory(self._root) as directory:
            if not parent and not os.path.samestat(self._identity, os.fstat(directory.descriptor)):
                raise FileNotFoundError(errno.ENOENT, "the volume's data was replaced")
            return directory.subdirectory(name)


def _number_of(path: str) -> int:
    return int(path[-16:-8], 16) * 256 + int(path[-8:], 16)


def _is_written(segment: bytes, path: str, offset: int) -> bool:
    """The header of each page has the page's own position in the WAL."""
    return segment[offset + 8 : offset + 16] == struct.pack("=Q", _number_of(path) * SEGMENT_BYTES + offset)


def _parse_runs(events: bytes, written: int) -> list[ServerRun]:
    """The first event after a start ends that run. The present run ends at the time of its last write."""
    found = re.findall(rb"started ([0-9]{1,10})\n(?:(ended|stopped) ([0-9]{1,10})\n)?", events)[-_RUNS_MAX:]
    return [ServerRun(int(start), int(end or written), how == b"stopped") for start, how, end in found]
