"""An in-memory store for the blobs of manually loaded images."""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import AsyncIterator, Collection
from pathlib import Path

import trio

from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.util.trees import temporary_directory
from orchestr8.worker.agent.host.blobs import PIECE_BYTES, Blob


class FakeBlobs:
    """An in-memory ``BlobStore``."""

    def __init__(self) -> None:
        self.parts: dict[str, bytes] = {}
        self.wholes: dict[str, bytes] = {}

    async def stat(self, digest: str) -> Blob:
        await trio.lowlevel.checkpoint()
        held = self.wholes.get(digest, self.parts.get(digest, b""))
        return Blob(digest=digest, here_bytes=len(held), complete=digest in self.wholes)

    async def append(self, digest: str, offset: int, data: bytes, size_bytes: int) -> Blob:
        blob = await self.stat(digest)
        if blob.complete:
            return blob
        if offset != blob.here_bytes:
            raise Conflict(f"{digest}: {blob.here_bytes} bytes have been received")
        held = self.parts[digest] = self.parts.get(digest, b"") + data
        if len(held) >= size_bytes:
            del self.parts[digest]
            if f"sha256:{hashlib.sha256(held).hexdigest()}" != digest:
                raise BadRequest(f"{digest}: digest mismatch")
            self.wholes[digest] = held
        return await self.stat(digest)

    async def read(self, digest: str, offset: int) -> bytes:
        await trio.lowlevel.checkpoint()
        if digest not in self.wholes:
            raise NotFound(f"{digest} is not on this node")
        return self.wholes[digest][offset : offset + PIECE_BYTES]

    async def list_blobs(self) -> list[Blob]:
        return [await self.stat(digest) for digest in sorted({*self.parts, *self.wholes})]

    async def remove(self, digest: str) -> None:
        await trio.lowlevel.checkpoint()
        self.parts.pop(digest, None)
        self.wholes.pop(digest, None)

    @contextlib.asynccontextmanager
    async def staging(self, digests: Collection[str]) -> AsyncIterator[Path]:
        with temporary_directory() as directory:
            for digest in digests:
                await trio.Path(directory, digest.partition(":")[2]).write_bytes(self.wholes[digest])
            yield directory
