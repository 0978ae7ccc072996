"""Contract tests of the real and fake volume hosts."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost
from tests.support.volumes.hosts import archived, volume_host


@pytest.fixture(params=["linux", "fake"])
def volumes(request: pytest.FixtureRequest, tmp_path: Path) -> VolumeHost:
    return volume_host(request.param, tmp_path)


async def test_directory_is_created_only_on_request(volumes: VolumeHost) -> None:
    with pytest.raises(VolumeFailed):
        await volumes.ensure_directory("pv", make=False)
    path = await volumes.ensure_directory("pv", make=True)
    assert await volumes.ensure_directory("pv", make=False) == path
    assert await volumes.directories() == {"pv"}


async def test_remove_is_idempotent(volumes: VolumeHost) -> None:
    await volumes.ensure_directory("pv", make=True)
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    assert await volumes.directories() == frozenset() and await volumes.directory_bytes("pv") == 0


async def test_reading_a_missing_volume_fails(volumes: VolumeHost) -> None:
    with pytest.raises(VolumeFailed):
        await archived(volumes, "pv")


async def test_unmounting_a_pod_without_mounts_succeeds(volumes: VolumeHost) -> None:
    await volumes.unmount("uid")
