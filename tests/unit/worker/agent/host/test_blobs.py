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


async def test_a_part_comes_in_pieces_and_is_whole_when_its_digest_fits(blobs: BlobStore) -> None:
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


async def test_a_piece_that_does_not_go_on_where_the_last_one_ended_is_refused(blobs: BlobStore) -> None:
    await blobs.append(DIGEST, 0, DATA[:1000], len(DATA))
    for offset in (0, 999, 1001):
        with pytest.raises(Conflict, match="1000 bytes have been received"):
            await blobs.append(DIGEST, offset, DATA[:10], len(DATA))


async def test_what_has_another_digest_is_thrown_away_whole(blobs: BlobStore) -> None:
    with pytest.raises(BadRequest):
        await blobs.append(DIGEST, 0, b"x" * len(DATA), len(DATA))
    assert (await blobs.stat(DIGEST)).here_bytes == 0


async def test_what_is_here_is_not_written_again_and_can_be_removed(blobs: BlobStore) -> None:
    await filled(blobs)
    assert (await blobs.append(DIGEST, 0, b"other", 5)).here_bytes == len(DATA)
    assert [blob.digest for blob in await blobs.list_blobs()] == [DIGEST]
    await blobs.remove(DIGEST)
    await blobs.remove(DIGEST)
    assert await blobs.list_blobs() == []


@pytest.mark.parametrize("digest", ["", "sha256:../../etc/passwd", "md5:00", f"sha256:{'A' * 64}"])
async def test_a_digest_never_leads_out_of_the_folder(digest: str, tmp_path: Path) -> None:
    with pytest.raises(BadRequest):
        await DirectoryBlobStore(tmp_path).append(digest, 0, b"x", 1)
