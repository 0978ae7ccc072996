"""Streams a volume's files to and from an archive, for backups and moves.

    tar | trailer

The tar is written by GNU tar, with numeric owners, extended attributes, ACLs, sparse files and hard links. The trailer
is 512 bytes of text with the SHA-256 and length of the tar.

Any tar program can read the file, because data after the end of an archive is ignored. orchestr8 accepts an archive
only if it is complete and unmodified.
"""

from __future__ import annotations

import hashlib
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from orchestr8 import limits
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.util.async_programs import RunningProgram, open_confined_view, open_program
from orchestr8.worker.agent.host.volumes.base import Staging, VolumeFailed, volume_failures

END_BYTES = 512
_MARK = b"orchestr8 volume 1\n"
_TAR = ["tar", "--numeric-owner", "--xattrs", "--xattrs-include=*", "--acls", "--sparse", "--format=posix"]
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

    def problem(self) -> str:
        """Return why the fully received archive is invalid, or "" if it is valid."""
        if not self._held.startswith(_MARK):
            return "it is not a complete volume backup: the trailer is missing"
        if self._held != archive_end(self._digest.hexdigest(), self._length_bytes):
            return "it is corrupt: the checksum does not match"
        return ""


@asynccontextmanager
async def read(directory: str) -> AsyncIterator[AsyncIterator[bytes]]:
    """Stream an archive of a directory.

    Raises VolumeFailed. If tar could not read a file, the error is raised at the end of the stream.
    """
    async with _run_tar(directory, ["--create", "--file=-", "."], writable=False) as tar:
        yield _read_chunks(tar)


@asynccontextmanager
async def _run_tar(directory: str, arguments: list[str], *, writable: bool) -> AsyncIterator[RunningProgram]:
    with volume_failures():
        async with (
            open_confined_view(Path(directory), writable=writable) as view,
            open_program(
                [*_TAR, *arguments],
                seconds=limits.VOLUME_COPY_SECONDS,
                stdin=subprocess.PIPE if writable else subprocess.DEVNULL,
                **view.program_options(),
            ) as tar,
        ):
            yield tar


async def _read_chunks(tar: RunningProgram) -> AsyncIterator[bytes]:
    digest, length_bytes = hashlib.sha256(), 0
    while chunk := await tar.receive():
        digest.update(chunk)
        length_bytes += len(chunk)
        yield chunk
    with volume_failures():
        (await tar.finish()).check(also_ok=_CHANGED_WHILE_READ)
    yield archive_end(digest.hexdigest(), length_bytes)


class ArchiveWriter:
    """Extracts an archive into a volume. Implements ``ArchiveReceiver``."""

    def __init__(self, staging: Staging, tar: RunningProgram) -> None:
        self._staging = staging
        self._tar = tar
        self._check = ArchiveCheck()
        self._bytes = 0

    async def send(self, chunk: bytes) -> None:
        data = self._check.feed(chunk)
        self._bytes += len(data)
        if data and not await self._tar.send(data):
            await self._wait_for_tar()
            raise VolumeFailed("tar stopped reading the archive")

    async def finish(self, replaced: TrashOrigin) -> int:
        if problem := self._check.problem():
            raise VolumeFailed(f"cannot restore the archive: {problem}")
        await self._tar.close_input()
        await self._wait_for_tar()
        await self._staging.publish(replaced)
        return self._bytes

    async def _wait_for_tar(self) -> None:
        with volume_failures():
            (await self._tar.finish()).check()


@asynccontextmanager
async def write(staging: Staging) -> AsyncIterator[ArchiveWriter]:
    """Extract into a staging directory that replaces the volume's files on ``finish``. Raises VolumeFailed."""
    arguments = ["--extract", "--file=-", "--preserve-permissions", "--same-owner"]
    async with _run_tar(staging.path, arguments, writable=True) as tar:
        yield ArchiveWriter(staging, tar)
