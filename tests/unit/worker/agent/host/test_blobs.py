"""Contract tests of the real and fake stores for image blobs."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.worker.agent.host.blobs import BlobStore, DirectoryBlobStore
from tests.fakes.blobs import FakeBlobs

DATA = bytes(range(256)) * 2000
DIGEST = f"sha256:{hashlib.sha256(DATA).hexdigest()}"


@pytest.fixture(params=["folder", "fake"])
def blobs(request: pytest.FixtureRequest, tmp_path: Path) -> BlobStore:
    return DirectoryBlobStore(tmp_path / "blobs") if request.param == "folder" else FakeBlobs()


async def filled(blobs: BlobStore) -> None:
    await blobs.append(DIGEST, 0, DATA[:1000], len(DATA))
    await blobs.append(DIGEST, 1000, DATA[1000:], len(DATA))


async def test_chunked_blob_is_complete_when_its_digest_matches(blobs: BlobStore) -> None:
    assert (await blobs.stat(DIGEST)).here_bytes == 0
    begun = await blobs.append(DIGEST, 0, DATA[:1000], len(DATA))
    assert (begun.here_bytes, begun.complete) == (1000, False)
    with pytest.raises(NotFound):
        await blobs.read(DIGEST, 0)
    assert (await blobs.append(DIGEST, 1000, DATA[1000:], len(DATA))).complete
    read = b""
    while piece := await blobs.read(DIGEST, len(read)):
        read += piece
    assert read == DATA


async def test_chunk_at_the_wrong_offset_is_rejected(blobs: BlobStore) -> None:
    await blobs.append(DIGEST, 0, DATA[:1000], len(DATA))
    for offset in (0, 999, 1001):
        with pytest.raises(Conflict, match="1000 bytes have been received"):
            await blobs.append(DIGEST, offset, DATA[:10], len(DATA))


async def test_blob_with_the_wrong_digest_is_discarded(blobs: BlobStore) -> None:
    with pytest.raises(BadRequest):
        await blobs.append(DIGEST, 0, b"x" * len(DATA), len(DATA))
    assert (await blobs.stat(DIGEST)).here_bytes == 0


async def test_complete_blob_is_not_rewritten_and_can_be_removed(blobs: BlobStore) -> None:
    await filled(blobs)
    assert (await blobs.append(DIGEST, 0, b"other", 5)).here_bytes == len(DATA)
    assert [blob.digest for blob in await blobs.list_blobs()] == [DIGEST]
    await blobs.remove(DIGEST)
    await blobs.remove(DIGEST)
    assert await blobs.list_blobs() == []


@pytest.mark.parametrize("digest", ["", "sha256:../../etc/passwd", "md5:00", f"sha256:{'A' * 64}"])
async def test_malformed_digest_cannot_escape_the_directory(digest: str, tmp_path: Path) -> None:
    with pytest.raises(BadRequest):
        await DirectoryBlobStore(tmp_path).append(digest, 0, b"x", 1)
