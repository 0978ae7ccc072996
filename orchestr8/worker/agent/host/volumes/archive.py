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

import trio

from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.worker.agent.host.volumes.base import Staging, VolumeFailed

END_BYTES = 512
_MARK = b"orchestr8 volume 1\n"
_CHUNK_BYTES = 256 * 1024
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
    command = [*_TAR, "--create", "--file=-", f"--directory={directory}", "."]
    process = await trio.lowlevel.open_process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    async with _kill_on_exit(process):
        yield _read_chunks(process)


@asynccontextmanager
async def _kill_on_exit(process: trio.Process) -> AsyncIterator[None]:
    """Kill the process when the block exits for any reason."""
    try:
        yield
    finally:
        with trio.CancelScope(shield=True):
            if process.returncode is None:
                process.kill()
            await process.wait()
            for pipe in (process.stdin, process.stdout, process.stderr):
                if pipe is not None:
                    await pipe.aclose()


async def _read_chunks(process: trio.Process) -> AsyncIterator[bytes]:
    assert process.stdout is not None and process.stderr is not None
    digest, length_bytes = hashlib.sha256(), 0
    while chunk := bytes(await process.stdout.receive_some(_CHUNK_BYTES)):
        digest.update(chunk)
        length_bytes += len(chunk)
        yield chunk
    stderr = bytes(await process.stderr.receive_some(_CHUNK_BYTES))
    code = await process.wait()
    if code not in (0, _CHANGED_WHILE_READ):
        raise VolumeFailed(f"tar failed with exit code {code}: {stderr.decode(errors='replace').strip()[:500]}")
    yield archive_end(digest.hexdigest(), length_bytes)


class ArchiveWriter:
    """Extracts an archive into a volume. Implements ``ArchiveReceiver``."""

    def __init__(self, staging: Staging, process: trio.Process) -> None:
        self._staging = staging
        self._process = process
        self._check = ArchiveCheck()
        self._bytes = 0

    async def send(self, chunk: bytes) -> None:
        data = self._check.feed(chunk)
        self._bytes += len(data)
        if data:
            await self._write_to_tar(data)

    async def finish(self, replaced: TrashOrigin) -> int:
        if problem := self._check.problem():
            raise VolumeFailed(f"cannot restore the archive: {problem}")
        assert self._process.stdin is not None
        await self._process.stdin.aclose()
        await self._wait_for_tar()
        await self._staging.publish(replaced)
        return self._bytes

    async def _write_to_tar(self, chunk: bytes) -> None:
        assert self._process.stdin is not None
        try:
            await self._process.stdin.send_all(chunk)
        except trio.BrokenResourceError:
            await self._wait_for_tar()
            raise VolumeFailed("tar stopped reading the archive") from None

    async def _wait_for_tar(self) -> None:
        assert self._process.stderr is not None
        stderr = bytes(await self._process.stderr.receive_some(_CHUNK_BYTES))
        if code := await self._process.wait():
            raise VolumeFailed(f"tar failed with exit code {code}: {stderr.decode(errors='replace').strip()[:500]}")


@asynccontextmanager
async def write(staging: Staging) -> AsyncIterator[ArchiveWriter]:
    """Extract into a staging directory that replaces the volume's files on ``finish``. Raises VolumeFailed."""
    options = ["--extract", "--file=-", "--preserve-permissions", "--same-owner", f"--directory={staging.path}"]
    process = await trio.lowlevel.open_process([*_TAR, *options], stdin=subprocess.PIPE, stderr=subprocess.PIPE)
    async with _kill_on_exit(process):
        yield ArchiveWriter(staging, process)
