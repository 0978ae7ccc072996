"""The reported use of real volumes, against `du`. The tests need root."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.api.storage.layout import BTRFS, EXT4, VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.limits import MIB
from orchestr8.rpc.methods.volumes import SnapshotRequest, SpaceReport
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.agent.storage.usage_meter import UsageMeter
from tests.support.disks import start


@pytest.fixture
def volumes(tmp_path: Path) -> Iterator[LinuxVolumes]:
    yield start(tmp_path)
    unmount_below(tmp_path)


async def create(volumes: LinuxVolumes, name: str, fs_type: str, mib: int) -> Path:
    layout = VolumeLayout(fs_type=fs_type, size_bytes=64 * MIB if fs_type else 0)
    files = Path(await volumes.ensure_directory(name, make=True, layout=layout))
    write(files / "file", mib)
    return files


def write(file: Path, mib: int) -> None:
    file.write_bytes(os.urandom(mib * MIB))
    sync_file_system(file.parent)


def assert_agrees_with_du(report: SpaceReport, volumes: LinuxVolumes) -> None:
    printed = subprocess.run(["du", "-sxB1", volumes.root], capture_output=True, check=True).stdout
    total_bytes = sum(each.allocated_bytes for each in (*report.volumes.values(), *report.trash))
    assert total_bytes == pytest.approx(int(printed.split()[0]), abs=MIB)


async def test_files_snapshots_reservations_and_trash_add_up_to_the_disk(volumes: LinuxVolumes) -> None:
    thin = await create(volumes, "thin", BTRFS, 40)
    await volumes.disks.create_snapshot(SnapshotRequest(volume="thin", id="s"))
    write(thin / "file", 10)
    for name, fs_type in (("ext4", EXT4), ("local", ""), ("deleted-thin", BTRFS), ("deleted-local", "")):
        await create(volumes, name, fs_type, 8)
        if name.startswith("deleted"):
            await volumes.remove(TrashOrigin(volume=name, reason=DELETED))
    report = await UsageMeter(volumes).measure(None)
    assert_agrees_with_du(report, volumes)
    assert {name: each.file_bytes // MIB for name, each in report.volumes.items()} == {
        "thin": 10,
        "ext4": 8,
        "local": 8,
    }
    assert report.volumes["thin"].snapshot_bytes == pytest.approx(40 * MIB, abs=8 * MIB)
    assert report.volumes["ext4"].snapshot_bytes == 0 and report.volumes["ext4"].allocated_bytes > 64 * MIB
    assert [each.allocated_bytes // (8 * MIB) for each in report.trash] == [1, 1]


async def test_image_that_copies_share_is_counted_once(volumes: LinuxVolumes) -> None:
    first, *others = [(await create(volumes, name, BTRFS, 0)).parents[2] / "seeds/1.img" for name in "abc"]
    for each in (first, *others):
        each.parent.mkdir()
    write(first, 60)
    for each in others:
        each.hardlink_to(first)
    await volumes.remove(TrashOrigin(volume="c", reason=DELETED))
    report = await UsageMeter(volumes).measure(None)
    assert_agrees_with_du(report, volumes)
    assert report.volumes["a"].allocated_bytes == pytest.approx(25 * MIB, abs=5 * MIB)  # with its own image


async def test_files_are_walked_again_only_after_a_change(
    volumes: LinuxVolumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def count_walk(name: str) -> int:
        walks.append(name)
        return await walk(name)

    files, meter, walk, walks = await create(volumes, "pv", BTRFS, 1), UsageMeter(volumes), volumes.directory_bytes, []
    monkeypatch.setattr(volumes, "directory_bytes", count_walk)
    for _ in range(5):
        await meter.measure(None)
    assert walks == ["pv"]
    write(files / "file", 30)
    assert (await meter.measure(None)).volumes["pv"].file_bytes == 30 * MIB
