"""The backups of one host: files in one directory, named after their time and revision.

    orchestr8-20261124T023000Z-r4711.o8b

An upload is written to the same directory under a hidden name until it is complete. ``verified.json`` records the last
full verification. Everything here blocks, so call it in a thread.
"""

from __future__ import annotations

import datetime as dt
import errno
import re
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec

from orchestr8.backup import archive
from orchestr8.backup.archive import Header
from orchestr8.errors import BadRequest, Conflict, CorruptState, NotFound
from orchestr8.pki.files import write_private
from orchestr8.raft.health.disk_reserve import reserve_bytes

SUFFIX = ".o8b"
LATEST = "latest"
BEFORE_RESTORE = "before restore"  # the reason stored in a backup of the state that a restore replaced
_NAME = re.compile(r"orchestr8-\d{8}T\d{6}Z-r\d{1,19}\.o8b")
_UPLOAD = ".upload-"
_UPLOADS_KEPT = 2
_VERIFIED = "verified.json"


class BackupEntry(msgspec.Struct, frozen=True, kw_only=True):
    """A backup file. ``problem`` is "" if its header is valid; the rest of the file is not verified."""

    name: str
    bytes: int
    header: Header | None = None
    problem: str = ""


def is_before_restore(entry: BackupEntry) -> bool:
    """Return whether the backup contains the state that a restore replaced."""
    return entry.header is not None and entry.header.reason == BEFORE_RESTORE


class LastVerified(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    at: dt.datetime
    problem: str = ""


def name_of(header: Header) -> str:
    return f"orchestr8-{header.made_at:%Y%m%dT%H%M%SZ}-r{header.revision}{SUFFIX}"


def made_at(name: str) -> dt.datetime:
    return dt.datetime.strptime(name.split("-")[1], "%Y%m%dT%H%M%SZ").replace(tzinfo=dt.UTC)


def is_name(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


class BackupDirectory:
    """The backups in ``path``, which is created on the first write."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def names(self) -> list[str]:
        """Return the names of the backups, oldest first."""
        try:
            return sorted(each.name for each in self.path.iterdir() if is_name(each.name))
        except FileNotFoundError:
            return []

    def unfinished(self) -> list[str]:
        """Return the partial files that crashes left behind. Call this only while no backup is being written."""
        return [each.name for each in self.path.glob(f".orchestr8-*{SUFFIX}.new")]

    def entries(self) -> list[BackupEntry]:
        """Return the backups, newest first."""
        return [self._entry(name) for name in reversed(self.names())]

    def find(self, name: str) -> Path:
        """Return the path of a backup. ``name`` is a file name or "latest". Raises NotFound.

        "latest" skips backups that were created just before a restore. Otherwise repeating a restore would bring back
        the state that it was meant to replace.
        """
        names = self.names()
        if name == LATEST:
            newest = next((each for each in self.entries() if not is_before_restore(each)), None)
            if newest is not None:
                return self.path / newest.name
            if names:
                raise NotFound(
                    f"{self.path} contains only pre-restore backups: specify one by name, see `orchestr8 backup list`"
                )
            raise NotFound(f"there is no backup in {self.path}: create one with `orchestr8 backup create`")
        if name not in names:
            raise NotFound(f"there is no backup {name!r} in {self.path}: see `orchestr8 backup list`")
        return self.path / name

    def check_free_space(self, pieces: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the chunks of a new backup, which is expected to be as large as the newest one.

        Raises OSError before it uses space that the master's log may need. Both are usually on the same disk, and a
        master that cannot write its log cannot acknowledge writes.
        """
        expected = sum((self.path / name).stat().st_size for name in self.names()[-1:])
        for piece in pieces:
            disk = shutil.disk_usage(self.path)
            if disk.free < reserve_bytes(disk.total) + expected:
                raise OSError(
                    errno.ENOSPC,
                    "not enough space for a backup in addition to the reserve for the log: free some space",
                )
            yield piece
            expected = 0

    def remove(self, names: list[str]) -> None:
        for name in names:
            (self.path / name).unlink(missing_ok=True)

    # -- uploads --------------------------------------------------------------------------------------

    def receive(self, upload: str, offset: int, data: bytes) -> int:
        """Append a chunk to an upload and return its new length. An ``offset`` of 0 restarts the upload.

        Raises Conflict or BadRequest.
        """
        path = self._upload(upload)
        if offset == 0:
            for other in sorted(self.path.glob(f"{_UPLOAD}*"), key=lambda each: each.stat().st_mtime)[:-_UPLOADS_KEPT]:
                other.unlink(missing_ok=True)
            write_private(path, b"")
        length = path.stat().st_size if path.exists() else 0
        if length != offset:
            raise Conflict(f"this master has {length} bytes of the upload, not {offset}: restart the upload")
        with path.open("ab") as file:
            file.write(data)
        return offset + len(data)

    def received(self, upload: str) -> Path:
        path = self._upload(upload)
        if not path.exists():
            raise NotFound("this master has no such upload: restart the upload")
        return path

    def drop(self, upload: str) -> None:
        self._upload(upload).unlink(missing_ok=True)

    def _upload(self, upload: str) -> Path:
        # The id comes from a client, so guard against path traversal.
        if not upload.isalnum() or len(upload) > 64:
            raise BadRequest("an upload id must consist of at most 64 letters and digits")
        return self.path / f"{_UPLOAD}{upload}"

    # -- verification ---------------------------------------------------------------------------------

    def last_verified(self) -> LastVerified | None:
        try:
            return msgspec.json.decode((self.path / _VERIFIED).read_bytes(), type=LastVerified)
        except (FileNotFoundError, msgspec.MsgspecError):
            return None

    def note_verified(self, verified: LastVerified) -> None:
        write_private(self.path / _VERIFIED, msgspec.json.encode(verified))

    def _entry(self, name: str) -> BackupEntry:
        path = self.path / name
        try:
            return BackupEntry(name=name, bytes=path.stat().st_size, header=archive.read_header(path))
        except FileNotFoundError:
            return BackupEntry(name=name, bytes=0, problem="the file was deleted while it was being listed")
        except CorruptState as error:
            return BackupEntry(name=name, bytes=path.stat().st_size, problem=error.message)
