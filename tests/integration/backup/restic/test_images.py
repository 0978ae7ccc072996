"""Tests of a node's image backups with the real restic."""

from __future__ import annotations

import datetime as dt
import hashlib
import random
from pathlib import Path

import pytest

from orchestr8.api.images.loaded_image import ImageBlob
from orchestr8.backup.restic.address import CLUSTER_REPOSITORY
from orchestr8.backup.restic.image_messages import IMAGE_REPOSITORY, ImageBackupRequest, ImagePruneRequest
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.errors import BadRequest, NotFound
from orchestr8.util.trees import disk_bytes
from orchestr8.worker.agent.host.blobs import DirectoryBlobStore
from orchestr8.worker.agent.images.backups import ImageBackupService

BASE = random.Random(1).randbytes(2 << 20)


def blob(data: bytes) -> ImageBlob:
    return ImageBlob(digest=f"sha256:{hashlib.sha256(data).hexdigest()}", size_bytes=len(data))


def node(directory: Path) -> tuple[DirectoryBlobStore, ImageBackupService]:
    directory.mkdir()
    blobs = DirectoryBlobStore(directory / "blobs")
    return blobs, ImageBackupService(blobs, directory / "restic", lambda: None)


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    (tmp_path / "target" / CLUSTER_REPOSITORY).mkdir(parents=True)
    return Repository(address=f"file://{tmp_path}/target", path=IMAGE_REPOSITORY, password="secret")


async def test_images_share_layers_and_only_unlisted_ones_expire(tmp_path: Path, repository: Repository) -> None:
    (blobs, service), (empty, other) = node(tmp_path / "w1"), node(tmp_path / "w2")
    for data in (b"old", b"new", BASE):
        await blobs.append(blob(data).digest, 0, data, len(data))
    old, new = (ImageBackupRequest(repository=repository, blobs=(blob(each), blob(BASE))) for each in (b"old", b"new"))
    await service.back_up(old)
    await service.back_up(new)
    assert disk_bytes(tmp_path / "target" / IMAGE_REPOSITORY / "data") < 2 * len(BASE)
    keep = (blob(b"new").digest, blob(b"never backed up").digest)
    prune = ImagePruneRequest(repository=repository, keep=keep, cutoff=dt.datetime.now(dt.UTC))
    assert await service.prune(prune) == [blob(b"new").digest]
    await other.restore(new)
    assert empty.path(blob(BASE).digest).read_bytes() == BASE
    with pytest.raises(NotFound, match="no backup"):
        await other.restore(old)


async def test_forged_backup_is_rejected(tmp_path: Path, repository: Repository) -> None:
    genuine, (blobs, service) = blob(b"genuine"), node(tmp_path / "w1")
    (forged := tmp_path / "forged").mkdir()
    (forged / genuine.digest.partition(":")[2]).write_bytes(b"planted")
    async with open_restic(repository, tmp_path / "work") as restic:
        await restic.back_up(forged, volume_uid=genuine.digest, is_trusted=True)
    with pytest.raises(BadRequest, match="digest mismatch"):
        await service.restore(ImageBackupRequest(repository=repository, blobs=(genuine,)))
    assert await blobs.list_blobs() == []
