"""Streams a volume's files to and from an archive, for backups and moves.

    tar | trailer

The tar is written by GNU tar, with numeric owners, extended attributes, ACLs, sparse files and hard links. The trailer
is 512 bytes of text with the SHA-256 and length of the tar.

Any tar program can read the file, because data after the end of an archive is ignored. orchestr8 accepts an archive
only if it is complete and unmodified.
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import hashlib
import stat
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TypeVar

import trio

from orchestr8 import limits
from orchestr8.api.storage.file_notes import ArchiveNotes, FileNotes
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.backup.restic.survey import VolumeSurvey
from orchestr8.rpc.methods.volumes import WriteResult
from orchestr8.util.async_programs import RunningProgram, open_confined_view, open_program
from orchestr8.util.confinement import ConfinedDirectory, ConfinedView
from orchestr8.worker.agent.host.volumes.base import FrozenFiles, Staging, VolumeFailed, volume_failures
from orchestr8.worker.agent.host.volumes.omissions import CopyMessages, c_locale

T = TypeVar("T")
END_BYTES = 512
_MARK = b"orchestr8 volume 1\n"
_TAR = ["tar", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--acls", "--sparse", "--format=posix"]
_PIPE_BYTES = limits.MIB
_CHANGED_WHILE_READ = 1  # tar's exit code if files change while being read, which is normal for a running pod


def archive_end(sha256: str, length_bytes: int) -> bytes:
    """Return the archive's 512-byte trailer."""
    text = _MARK + f"sha256 {sha256}\nbytes {length_bytes}\n".encode()
    return text.ljust(END_BYTES, b"\0")


class ArchiveCheck:
    """Verifies an archive as it streams past, holding back the last 512 bytes as the potential trailer."""

    def __init__(self) -> None:
        self._held = b""
        self._digest = hashlib.sha256()
        self._length_bytes = 0

    def feed(self, chunk: bytes) -> bytes:
        """Consume a chunk and return the bytes that are now known to belong to the tar."""
        buffered = self._held + chunk
        data, self._held = buffered[:-END_BYTES], buffered[-END_BYTES:]
        self._digest.update(data)
        self._length_bytes += len(data)
        return data

    def file_sha256(self) -> str:
        """Return the digest of everything so far, including the trailer."""
        (digest := self._digest.copy()).update(self._held)
        return digest.hexdigest()

    @property
    def has_trailer(self) -> bool:
        return self._held.startswith(_MARK)

    def problem(self) -> str:
        """Return why the fully received archive is invalid, or "" if it is valid."""
        if not self.has_trailer:
            return "it is not a complete volume backup: the trailer is missing"
        if self._held != archive_end(self._digest.hexdigest(), self._length_bytes):
            return "it is corrupt: the checksum does not match"
        return ""


@asynccontextmanager
async def read(files: FrozenFiles, on_notes: Callable[[ArchiveNotes], None]) -> AsyncIterator[AsyncIterator[bytes]]:
    """Stream an archive of the files, and call ``on_notes`` before its trailer.

    Raises VolumeFailed. If tar could not read a file, the error is raised at the end of the stream.
    """

    async def read_chunks() -> AsyncIterator[bytes]:
        digest, length_bytes = hashlib.sha256(), 0
        while chunk := await tar.receive():
            digest.update(chunk)
            length_bytes += len(chunk)
            yield chunk
        with volume_failures():
            messages.check((await tar.finish()).returncode, also_ok=_CHANGED_WHILE_READ)
            changed = await _in_thread(survey.changed_files) if survey else FileNotes()
            split_links = await _in_thread(functools.partial(_find_split_links, view))
        on_notes(ArchiveNotes(left_out=messages.left_out + split_links, changed=changed))
        yield archive_end(digest.hexdigest(), length_bytes)

    with volume_failures():
        async with open_confined_view(Path(files.path)) as view:
            start_survey = functools.partial(VolumeSurvey, view.path, True, trio.from_thread.check_cancelled)
            survey = None if files.is_snapshot else await _in_thread(start_survey)
            async with _run_tar(view, ["--create", "--file=-", "."], subprocess.DEVNULL) as (tar, messages):
                yield read_chunks()


def _find_split_links(view: ConfinedView) -> FileNotes:
    """tar silently stores each name of a hard-linked pipe or device as a file of its own."""
    found = FileNotes()
    with ConfinedDirectory(view.path) as volume:
        for entry in volume.walk(one_file_system=False, skip_unreadable=True):
            trio.from_thread.check_cancelled()
            with contextlib.suppress(OSError):  # a pod has deleted it
                status = entry.status()
                if status.st_nlink > 1 and stat.S_IFMT(status.st_mode) in (stat.S_IFIFO, stat.S_IFCHR, stat.S_IFBLK):
                    found = found.adding(entry.relative_path, "hard link to a special file")
    return found


async def _in_thread(function: Callable[[], T]) -> T:
    return await trio.to_thread.run_sync(function, abandon_on_cancel=True)


@asynccontextmanager
async def _run_tar(
    view: ConfinedView, arguments: list[str], stdin: int
) -> AsyncIterator[tuple[RunningProgram, CopyMessages]]:
    command = [*_TAR, *arguments]
    messages, options = CopyMessages(command), view.program_options(c_locale())
    async with open_program(
        command, seconds=limits.VOLUME_COPY_SECONDS, stdin=stdin, on_stderr=messages.add, **options
    ) as tar:
        # Every master on the way pays for each message, and the default pipe would limit one to 64 KiB.
        pipe = tar.process.stdin or tar.process.stdout
        assert isinstance(pipe, trio.lowlevel.FdStream)
        with contextlib.suppress(PermissionError):  # a container may have a lower limit
            fcntl.fcntl(pipe.fileno(), fcntl.F_SETPIPE_SZ, _PIPE_BYTES)
        yield tar, messages


class ArchiveWriter:
    """Extracts an archive into a volume. Implements ``ArchiveReceiver``."""

    def __init__(self, staging: Staging, tar: RunningProgram, messages: CopyMessages) -> None:
        self._staging = staging
        self._messages = messages
        self._tar = tar
        self._check = ArchiveCheck()
        self._bytes = 0

    async def send(self, chunk: bytes) -> None:
        self._check_space()  # tar would try every other file, which takes minutes on a full btrfs
        data = self._check.feed(chunk)
        self._bytes += len(data)
        if data and not await self._tar.send(data):
            await self._wait_for_tar()
            raise VolumeFailed("tar stopped reading the archive")

    async def finish(self, replaced: TrashOrigin) -> WriteResult:
        if problem := self._check.problem():
            raise VolumeFailed(f"cannot restore the archive: {problem}")
        await self._tar.close_input()
        await self._wait_for_tar()
        await self._staging.publish(replaced)
        return WriteResult(bytes=self._bytes, left_out=self._messages.left_out)

    async def _wait_for_tar(self) -> None:
        with volume_failures():
            exit_code = (await self._tar.finish()).returncode
            self._check_space()
            self._messages.check(exit_code)

    def _check_space(self) -> None:
        if self._messages.lacks_space:
            raise VolumeFailed(
                "the data does not fit (No space left on device), so the volume is unchanged. Raise the claim's "
                "storage request, or free space on the node, and try again"
            )


@asynccontextmanager
async def write(staging: Staging) -> AsyncIterator[ArchiveWriter]:
    """Extract into a staging directory that replaces the volume's files on ``finish``. Raises VolumeFailed."""
    # SELinux labels belong to the host, whose policy may forbid setting them.
    options = ["--preserve-permissions", "--same-owner", "--xattrs-exclude=security.selinux", "--warning=no-timestamp"]
    with volume_failures():
        async with (
            open_confined_view(Path(staging.path), writable=True) as view,
            _run_tar(view, ["--extract", "--file=-", *options], subprocess.PIPE) as (tar, messages),
        ):
            yield ArchiveWriter(staging, tar, messages)
