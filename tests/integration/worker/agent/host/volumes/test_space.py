"""Tests that the free space of real disk volumes is measured in time for them to grow. They need root."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.api.storage.layout import BTRFS, EXT4, VolumeLayout
from orchestr8.rpc.methods.volumes import GrowRequest
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes

MIB = 1 << 20


@pytest.fixture
def volumes(tmp_path: Path) -> Iterator[LinuxVolumes]:
    started = LinuxVolumes(tmp_path / "state", tmp_path / "run")
    started.prepare()
    yield started
    unmount_below(tmp_path)
    for image in list(tmp_path.rglob("*.img")):
        image.unlink()


async def available_mib(volumes: LinuxVolumes) -> int:
    _, spaces = await volumes.free_space(["pv", "missing"])
    assert list(spaces) == ["pv"]
    return spaces["pv"].available_bytes // MIB


@pytest.mark.parametrize("fs_type", [BTRFS, EXT4])
async def test_buffered_writes_count_at_once(volumes: LinuxVolumes, fs_type: str) -> None:
    files = await volumes.ensure_directory("pv", make=True, layout=VolumeLayout(fs_type=fs_type, size_bytes=MIB))
    before = await available_mib(volumes)
    Path(files, "data").write_bytes(bytes(40 * MIB))
    assert await available_mib(volumes) <= before - 39


async def test_image_files_that_did_not_fit_count_until_they_are_copied(volumes: LinuxVolumes, tmp_path: Path) -> None:
    source = tmp_path / "image" / "data"
    source.mkdir(parents=True)
    (source / "big").write_bytes(b"x" * 260 * MIB)
    files = await volumes.ensure_directory("pv", make=True, layout=VolumeLayout(fs_type=BTRFS, size_bytes=MIB))
    with pytest.raises(VolumeFailed, match="No space left"):
        await volumes.fill(files, str(source.parent), "/data")
    assert await available_mib(volumes) < 0
    await volumes.disks.grow(GrowRequest(name="pv", layout=VolumeLayout(fs_type=BTRFS, size_bytes=768 * MIB)))
    await volumes.fill(files, str(source.parent), "/data")
    assert await available_mib(volumes) > 0
    (source / "big").unlink()
