"""A ``Disk`` wrapper that encrypts the files of the log.

A file that contains objects starts with a header that identifies its key. The ciphertext after it is as long as the
plaintext. Files without this header were written before encryption was enabled, and are read as plaintext.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Protocol

import trio

from orchestr8.raft.files.disk import UNFINISHED, Disk, DiskSpace

_NOT_ENCRYPTED = ("node-id", "founding", "distrusted", "committed", "reserve", "replaced")  # these hold no objects
_COPY = f"copy{UNFINISHED}"
_CHUNK_BYTES = 1 << 20
_TRAILING_ZEROS_MAX = 16


class DiskKeys(Protocol):
    """The key operations that pki.encryption_keys.EncryptionKeys implements.

    An empty header means that a file is not encrypted.
    """

    @property
    def header_bytes(self) -> int: ...

    def new_header(self) -> bytes: ...

    def parse_header(self, begin: bytes) -> bytes: ...

    def is_newest(self, front: bytes) -> bool: ...

    def crypt(self, front: bytes, offset: int, data: bytes) -> bytes: ...

    def key_stream(self, front: bytes, offset: int) -> Callable[[bytes], bytes]: ...


class EncryptedDisk:
    """Encrypts writes to ``disk`` and decrypts reads. It must be the only writer of ``disk``."""

    def __init__(self, disk: Disk, keys: DiskKeys) -> None:
        self._disk = disk
        self._keys = keys
        self._headers: dict[str, bytes] = {}  # headers of all files used so far, including unfinished files
        self._replacing: dict[str, bytes] = {}
        # The end of the last append and its key stream. They are reused because setting up a key stream costs more than
        # encrypting a block.
        self._appended: tuple[bytes, int] | None = None
        self._key_stream: Callable[[bytes], bytes] = bytes
        self._removing = trio.Lock()  # also held while a re-encrypted copy replaces its original

    async def names(self) -> list[str]:
        return await self._disk.names()

    async def space(self) -> DiskSpace:
        return await self._disk.space()

    async def allocate(self, name: str, size: int) -> None:
        await self._disk.allocate(name, size)

    async def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """Return decrypted bytes, with zeros where a power loss left the file unwritten.

        An unencrypted file has zeros there too, and the journal relies on them to find the end of the written data.
        """
        header = await self._header(name)
        encrypted = await self._disk.read(name, len(header) + offset, size)
        if not header:
            return encrypted
        written_bytes = len(encrypted.rstrip(b"\0")) + _TRAILING_ZEROS_MAX
        decrypted = self._keys.crypt(header, offset, encrypted)
        return (
            decrypted
            if written_bytes >= len(encrypted)
            else decrypted[:written_bytes] + bytes(len(encrypted) - written_bytes)
        )

    async def append(self, name: str, offset: int, data: bytes) -> None:
        await self.begin_append(name, offset, data)()

    def begin_append(self, name: str, offset: int, data: bytes) -> Callable[[], Awaitable[None]]:
        header = self._headers.get(name)
        if header is not None:
            if self._appended != (header, offset):
                self._key_stream = self._keys.key_stream(header, offset)
            self._appended = header, offset + len(data)
            return self._disk.begin_append(name, len(header) + offset, self._key_stream(data))

        async def append() -> None:
            await self._header(name)
            await self.append(name, offset, data)

        return append

    async def truncate(self, name: str, size: int) -> None:
        """Rewrite the truncated file with a new key stream.

        Otherwise a later append would encrypt different plaintext with the same part of the key stream, which leaks
        both plaintexts.
        """
        if await self._header(name):
            await self.replace(name, [await self.read(name, 0, size)])
        else:
            await self._disk.truncate(name, size)

    async def replace(self, name: str, chunks: Iterable[bytes]) -> None:
        header = self._replacing[name] = self._new_header(name)
        encrypted = self._encrypted(header, chunks)
        try:
            await self._disk.replace(name, list(encrypted) if isinstance(chunks, list) else encrypted)
            self._headers[name] = header
        finally:
            del self._replacing[name]

    async def write(self, name: str, offset: int, data: bytes) -> None:
        if offset:
            header = await self._header(name)
            await self._disk.write(name, len(header) + offset, self._keys.crypt(header, offset, data))
        else:
            header = self._headers[name] = self._new_header(name)
            await self._disk.write(name, 0, header + self._keys.crypt(header, 0, data))

    async def rename(self, old: str, new: str) -> None:
        header = await self._header(old)
        before = self._headers.get(new)
        self._headers[new] = header  # set first, because the disk completes the rename before it serves a later read
        try:
            await self._disk.rename(old, new)
        except OSError:
            del self._headers[new]
            if before is not None:
                self._headers[new] = before
            raise
        self._headers.pop(old, None)

    async def remove(self, name: str) -> None:
        async with self._removing:
            self._headers.pop(name, None)
            await self._disk.remove(name)

    # -- key rotation -----------------------------------------------------------------------------------------
    async def outdated(self) -> list[str]:
        """Return the files that are not encrypted with the newest key."""
        outdated = []
        for name in await self._disk.names():
            if not _holds_objects(name) or name.endswith(UNFINISHED):
                continue
            try:
                header = await self._header(name)
            except FileNotFoundError:
                continue  # it was removed meanwhile
            if not self._keys.is_newest(header):
                outdated.append(name)
        return outdated

    async def reencrypt(self) -> bool:
        """Re-encrypt outdated files with the newest key. They must no longer be appended to.

        Return False if a file that is still being written uses an older key. Raises OSError, for example if there is no
        space for a second copy; the remaining files are then unchanged.
        """
        for name in await self.outdated():
            await self._copy(name)
        headers = {**self._headers, **self._replacing}
        return all(self._keys.is_newest(header) for name, header in headers.items() if _holds_objects(name))

    async def _copy(self, name: str) -> None:
        offset = 0
        try:
            while chunk := await self.read(name, offset, _CHUNK_BYTES):
                await self.write(_COPY, offset, chunk)
                offset += len(chunk)
        except FileNotFoundError:
            self._headers.pop(name, None)
        async with self._removing:
            if offset and name in self._headers:
                await self.rename(_COPY, name)
                return
        await self.remove(_COPY)  # the original was removed meanwhile and must not be re-created

    # -- internal ---------------------------------------------------------------------------------------------
    async def _header(self, name: str) -> bytes:
        header = self._headers.get(name)
        if header is None:
            first_bytes = await self._disk.read(name, 0, self._keys.header_bytes)
            header = self._headers[name] = self._keys.parse_header(first_bytes)
        return header

    def _new_header(self, name: str) -> bytes:
        return self._keys.new_header() if _holds_objects(name) else b""

    def _encrypted(self, header: bytes, chunks: Iterable[bytes]) -> Iterator[bytes]:
        yield header
        offset = 0
        for chunk in chunks:
            yield self._keys.crypt(header, offset, chunk)
            offset += len(chunk)


def _holds_objects(name: str) -> bool:
    return not name.startswith(_NOT_ENCRYPTED)
