"""A volume in a directory that a user chose, with real restic, on the volumes' file system and on another."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.api.storage.host_directory import HostDirectory
from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.backup.restic.messages import Repository
from orchestr8.errors import BadRequest
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.host.volumes import host_directories
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.host_directories import INCOMING
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.backup.node import VOLUME, BackupNode
from tests.support.backup.servers import RESTIC
from tests.support.units.restrictions import call_restricted


def layout_at(path: Path, **options: object) -> VolumeLayout:
    return VolumeLayout(host_directory=HostDirectory(path=str(path), **options))


def origin_at(path: Path, reason: str = REPLACED) -> TrashOrigin:
    return TrashOrigin(volume=VOLUME, reason=reason, layout=layout_at(path))


def contents(directory: Path) -> dict[str, str]:
    return {each.name: each.read_text() if each.is_file() else "" for each in directory.iterdir()}


def start_node(directory: Path) -> BackupNode:
    (directory / "target/cluster").mkdir(parents=True, exist_ok=True)
    node = BackupNode(directory, Repository(address=f"file://{directory}/target", path="v", password="p4"))
    node.volumes.prepare()
    return node


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> BackupNode:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    return start_node(tmp_path)


@pytest.fixture(params=["same file system", "mount point"])
def data(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    (directory := tmp_path / "project/data").mkdir(parents=True)
    if request.param == "mount point":
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=True)
    (directory / "a").write_text("old")
    yield directory
    if directory.is_mount():
        subprocess.run(["umount", "--lazy", directory], check=True)


async def replace_files(volumes: LinuxVolumes, data: Path, **options: object) -> None:
    async with volumes.stage(VOLUME, layout_at(data, **options)) as staging:
        for name in "bc":
            Path(staging.path, name).write_text("new")
        await staging.publish(origin_at(data))


async def restore_and_undo(directory: Path, data: Path) -> list[dict[str, str]]:
    node = start_node(directory)
    await node.volumes.ensure_directory(VOLUME, make=True, layout=layout_at(data))
    backup = await node.back_up()
    (data / "a").write_text("later")
    (data / "b").write_text("added")
    os.chown(data, 0, 0)
    await node.restore(backup, layout=layout_at(data), origin=origin_at(data))
    restored, (entry,) = contents(data) | {"owner": str(data.stat().st_uid)}, await node.volumes.trash.entries()
    await node.volumes.undelete(VOLUME, entry.id, origin_at(data))
    return [restored, contents(data)]


async def test_restore_replaces_the_files_in_place_and_can_be_undone(node: BackupNode, data: Path, tmp_path: Path):
    os.chown(data, 999, 999)
    identity = data.stat().st_ino
    restored, undone = await call_restricted(restore_and_undo, tmp_path, data)
    assert (restored, undone) == ({"a": "old", "owner": "999"}, {"a": "later", "b": "added"})
    assert data.stat().st_ino == identity and len(await node.volumes.trash.entries()) == 1
    await node.volumes.remove(origin_at(data, DELETED))
    assert contents(data) == undone and not await node.volumes.directories()


class Killed(BaseException):
    pass


async def test_interrupted_restore_leaves_the_old_files_or_the_new(data: Path, tmp_path: Path, monkeypatch):
    def stopping(function):
        def call(*arguments, **options):
            nonlocal steps_left
            if (steps_left := steps_left - 1) < 0:
                raise Killed
            return function(*arguments, **options)

        return call

    old, new, outcomes = {"a": "old", "b": "old"}, {"b": "new", "c": "new"}, []
    for step in range(100):
        for name in contents(data):
            (data / name).unlink()
        for name, text in old.items():
            (data / name).write_text(text)
        volumes, steps_left = start_node(tmp_path / str(step)).volumes, step
        await volumes.ensure_directory(VOLUME, make=True, layout=layout_at(data))
        with monkeypatch.context() as patch:
            for owner, name in ((os, "rename"), (host_directories, "remove_tree"), (host_directories, "replace_file")):
                patch.setattr(owner, name, stopping(getattr(owner, name)))
            with contextlib.suppress(Killed):
                await replace_files(volumes, data)
        restarted = start_node(tmp_path / str(step)).volumes
        await restarted.ensure_directory(VOLUME, make=False, layout=layout_at(data))
        outcomes.append(contents(data))
        trash = [contents(each) for each in Path(restarted.root).glob(".trash/*/replaced")]
        assert (outcomes[-1], trash) in ((old, []), (new, [old])), step
        if steps_left >= 0:
            break
    assert outcomes.count(old) > 3 and outcomes.count(new) > 3


async def test_lost_directory_is_not_replaced_by_an_empty_one(node: BackupNode, data: Path):
    async def use() -> str:
        return await node.volumes.ensure_directory(VOLUME, make=False, layout=layout_at(data))

    with pytest.raises(VolumeFailed, match="is missing from this node"):  # a wiped host
        await use()
    await node.volumes.ensure_directory(VOLUME, make=True, layout=layout_at(data))
    (data / "a").unlink()
    assert await use() == str(data)  # an application may empty its directory
    if data.is_mount():
        subprocess.run(["umount", data], check=True)
    else:
        data.rename(data.with_name("gone"))
    async with node.volumes.stage(VOLUME, layout_at(data)):
        pass  # a restore that fails has created the directory
    for attempt in (use, node.back_up):
        with pytest.raises((VolumeFailed, BadRequest), match="replaced by an empty directory"):
            await attempt()
    assert not await node.volumes.directories()
    await replace_files(node.volumes, data)
    assert await use() == str(data) and contents(data) == {"b": "new", "c": "new"}


async def test_files_of_another_owner_are_not_replaced(node: BackupNode, data: Path):
    with pytest.raises(VolumeFailed, match="already has files on host"):
        await replace_files(node.volumes, data, must_be_empty=True)
    assert contents(data) == {"a": "old"} and not await node.volumes.directories()


@pytest.mark.parametrize("swapped", ["project", "project/data"])
async def test_symlink_in_the_path_is_not_followed(node: BackupNode, tmp_path: Path, swapped: str):
    for each in ("project/data", "private/data"):
        (tmp_path / each).mkdir(parents=True)
        (tmp_path / each / "a").write_text(each)
    data = tmp_path / "project/data"
    await node.volumes.ensure_directory(VOLUME, make=True, layout=layout_at(data))
    backup = await node.back_up()
    remove_tree(tmp_path / swapped)
    (tmp_path / swapped).symlink_to(tmp_path / swapped.replace("project", "private"))
    with pytest.raises(BadRequest, match=r"(?i)not a directory"):
        await node.back_up()
    with pytest.raises(BadRequest, match="now leads to"):
        await node.restore(backup, layout=layout_at(data))
    assert contents(tmp_path / "private/data") == {"a": "private/data"}


async def test_symlink_in_place_of_the_staged_files_is_not_followed(node: BackupNode, data: Path, tmp_path: Path):
    (private := tmp_path / "private").mkdir()
    await node.volumes.ensure_directory(VOLUME, make=True, layout=layout_at(data))
    async with node.volumes.stage(VOLUME, layout_at(data)) as staging:
        (data / INCOMING).rmdir()
        (data / INCOMING).symlink_to(private)
        with pytest.raises(OSError, match="symbolic links"):
            Path(staging.path, "b").write_text("new")
        with pytest.raises(VolumeFailed):
            await staging.publish(origin_at(data))
    assert not contents(private) and contents(data) == {"a": "old"}


async def test_path_stays_within_its_prefix_and_off_the_volumes(node: BackupNode, tmp_path: Path):
    (allowed := tmp_path / "allowed").mkdir()
    (allowed / "data").symlink_to(tmp_path / "state")
    with pytest.raises(VolumeFailed, match="outside the allowed directory"):
        await node.volumes.ensure_directory(VOLUME, make=True, layout=layout_at(allowed / "data", prefix=str(allowed)))
    await node.volumes.ensure_directory(VOLUME, make=True, layout=layout_at(allowed / "data"))
    with pytest.raises(BadRequest, match="has the node's own files"):
        await node.back_up()
