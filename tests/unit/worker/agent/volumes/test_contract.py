"""Contract tests of the real and fake volume hosts."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.fakes.volumes import FakeVolumes


@pytest.fixture(params=["linux", "fake"])
def volumes(request: pytest.FixtureRequest, tmp_path: Path) -> VolumeHost:
    if request.param == "fake":
        return FakeVolumes()
    made = LinuxVolumes(tmp_path / "state", tmp_path / "run")
    made.prepare()
    return made


async def archived(volumes: VolumeHost, name: str) -> list[bytes]:
    async with volumes.read(name, lambda notes: None) as pieces:
        return [piece async for piece in pieces]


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


async def test_archive_restores_into_another_volume(volumes: VolumeHost) -> None:
    await volumes.ensure_directory("pv", make=True)
    async with volumes.write("copy", VolumeLayout()) as receiver:
        for piece in await archived(volumes, "pv"):
            await receiver.send(piece)
        await receiver.finish(TrashOrigin(volume="pv", reason=REPLACED))
    assert await volumes.directories() == {"pv", "copy"}


async def test_truncated_archive_changes_nothing(volumes: VolumeHost) -> None:
    await volumes.ensure_directory("pv", make=True)
    whole = b"".join(await archived(volumes, "pv"))
    with pytest.raises(VolumeFailed):
        async with volumes.write("copy", VolumeLayout()) as receiver:
            await receiver.send(whole[:-1])
            await receiver.finish(TrashOrigin(volume="pv", reason=REPLACED))
    assert await volumes.directories() == {"pv"}


async def test_reading_a_missing_volume_fails(volumes: VolumeHost) -> None:
    with pytest.raises(VolumeFailed):
        await archived(volumes, "pv")


async def test_unmounting_a_pod_without_mounts_succeeds(volumes: VolumeHost) -> None:
    await volumes.unmount("uid")
