"""Tests of archives on the real and the fake volume host. The real one needs root to confine tar."""

from __future__ import annotations

from pathlib import Path

import pytest

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.trash_entry import REPLACED, TrashOrigin
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumeHost
from tests.support.volumes.hosts import archived, volume_host


@pytest.fixture(params=["linux", "fake"])
def volumes(request: pytest.FixtureRequest, tmp_path: Path) -> VolumeHost:
    return volume_host(request.param, tmp_path)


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
