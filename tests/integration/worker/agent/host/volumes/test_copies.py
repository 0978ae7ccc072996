"""Tests of copies that share seeds, on a small real disk. They need root."""

from __future__ import annotations

import contextlib
import hashlib
import os
import random
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio

from orchestr8.api.storage.layout import BTRFS, VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.rpc.methods.volumes import CloneRequest, SnapshotReference, SnapshotRequest
from orchestr8.util.atomic_files import sync_file_system
from orchestr8.worker.agent.host.volumes import kernel
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.host.volumes.disks import btrfs, kept_seeds, layers, seeds, space_guard, thin
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.disks import guarding, host_disk, start
from tests.support.volumes.thin import (
    FIXED,
    GIB,
    GROWING,
    LAYOUT,
    MIB,
    create,
    disk_of,
    free,
    take_all_but,
    until,
    write,
)


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr(space_guard, "_REVIEW_SECONDS", 0.5)
    with host_disk(tmp_path, 6 * GIB) as root:
        yield root


@pytest.fixture
def volumes(host: Path) -> LinuxVolumes:
    return start(host)


async def create_source(volumes: LinuxVolumes, mib: int = 80) -> Path:
    files = await create(volumes)
    await write(files / "table", mib)
    return files


async def clone(volumes: LinuxVolumes, name: str, source: str = "pv", snapshot: str = "") -> Path:
    assert not await volumes.disks.clone(CloneRequest(name=name, layout=LAYOUT, source=source, snapshot=snapshot))
    return Path(await volumes.ensure_directory(name, make=False))


def describe(files: Path) -> dict[str, object]:
    described: dict[str, object] = {}
    for path in (files, *files.rglob("*")):
        status = path.lstat()
        content: object = path.readlink() if path.is_symlink() else None
        if stat.S_ISREG(status.st_mode):
            content = hashlib.sha1(path.read_bytes()).digest()
        attributes = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        facts = (status.st_mode, status.st_uid, status.st_gid, status.st_nlink, status.st_mtime_ns)
        described[str(path.relative_to(files))] = (facts, content, attributes)
    return described


def overwrite(path: Path, pages: int, seed: int = 0) -> None:
    with path.open("r+b") as file:
        for page in random.Random(seed).sample(range(path.stat().st_size // 8192), pages):
            os.pwrite(file.fileno(), os.urandom(8192), page * 8192)


def images(host: Path) -> dict[int, int]:
    """Return the size of each image on the node, by inode."""
    found = subprocess.run(["find", host, "-xdev", "-name", "*.img", "-printf", "%i %b\n"], check=True, stdout=-1)
    return {int(inode): int(blocks) * 512 for inode, blocks in map(bytes.split, found.stdout.splitlines())}


def first_seed(files: Path) -> int:
    return disk_of(files).seeds[1].stat().st_ino


def bases(files: Path) -> list[Path]:
    return list(disk_of(files).mount_point.glob("temporary-*"))


async def delete(volumes: LinuxVolumes, name: str) -> None:
    await volumes.remove(TrashOrigin(volume=name, reason=DELETED))
    for entry in await volumes.trash.entries():
        await volumes.trash.purge(entry.id)


async def test_further_copy_costs_only_the_changes_and_equals_its_source(host: Path, volumes: LinuxVolumes) -> None:
    source, outside = await create_source(volumes), host / "outside"
    outside.mkdir()
    for name in ("renamed", "deleted", "truncated"):
        (source / name).write_bytes(os.urandom(20_000))
    (source / "link").symlink_to(outside)
    first, at_first = await clone(volumes, "first"), describe(source)
    before_bytes = sum(images(host).values()) - images(host)[disk_of(source).backing.path.stat().st_ino]

    overwrite(source / "table", 500)
    (source / "link").unlink()
    (source / "link").mkdir(0o700)
    (source / "renamed").rename(source / "link" / "moved")
    (source / "deleted").unlink()
    os.truncate(source / "truncated", 5000)
    (source / "new").write_bytes(os.urandom(MIB))
    (source / "second name").hardlink_to(source / "new")
    (source / "other link").symlink_to(outside)
    os.chown(source / "new", 70, 71)
    os.setxattr(source / "new", "user.note", b"kept")
    os.mkfifo(source / "pipe")
    overwrite(first / "table", 1, seed=1)
    second = await clone(volumes, "second")

    after_bytes = sum(images(host).values()) - images(host)[disk_of(source).backing.path.stat().st_ino]
    assert first_seed(second) == first_seed(first) and after_bytes - before_bytes < 16 * MIB
    assert describe(second) == describe(source) and not any(outside.iterdir())
    assert describe(first).keys() == at_first.keys() and describe(first)["table"] != at_first["table"]
    for path in (second, second / "table", second / "new", second / "link"):
        with btrfs.opened(path) as descriptor:
            assert btrfs.is_nocow(descriptor)
    assert await volumes.disks.list_snapshots("pv") == [] == await volumes.disks.list_snapshots("second")
    assert len(bases(source)) == 1


async def test_copies_and_their_seeds_survive_a_reboot_and_their_source(host: Path, volumes: LinuxVolumes) -> None:
    source = await create_source(volumes)
    async with trio.open_nursery() as nursery:
        for name in ("a", "b"):
            nursery.start_soon(clone, volumes, name)
    expected = describe(source)
    unmount_below(host / "state")
    volumes = start(host)
    copies = [await create(volumes, "b"), await clone(volumes, "c"), await create(volumes, "a")]
    assert len(set(map(first_seed, copies))) == 1
    await delete(volumes, "pv")
    await delete(volumes, "a")
    unmount_below(host / "state")
    assert describe(await create(volumes, "b")) == expected == describe(await create(volumes, "c"))
    await delete(volumes, "b")
    await delete(volumes, "c")
    assert not images(host)
    await until(lambda: free(host) > 5.5 * GIB and not _loop_devices_below(host))


def _loop_devices_below(host: Path) -> str:
    listed = subprocess.run(["losetup", "--list", "--output=BACK-FILE"], check=True, stdout=-1, text=True).stdout
    return "".join(line for line in listed.splitlines() if line.startswith(f"{host}/"))


async def test_copy_holds_its_size_and_no_more_and_fails_no_other(volumes: LinuxVolumes) -> None:
    async with guarding(volumes, dict.fromkeys(("pv", "a", "b"), FIXED)):
        source = await create_source(volumes, 200)
        full, other = await clone(volumes, "a"), await clone(volumes, "b")
        assert 56 <= await write(full / "more", 1000) <= LAYOUT.reserved_bytes // MIB - 200 + 32
        assert await write(other / "more", 56) == 56 == await write(source / "more", 56)
        for name in ("table", "more"):
            (full / name).unlink()
        sync_file_system(full)
        await until(lambda: free(full) > 256 * MIB)
        assert 256 <= await write(full / "rewritten", 1000) <= LAYOUT.reserved_bytes // MIB + 32
        assert describe(other)["table"] == describe(source)["table"]


async def test_copy_that_fills_the_disk_is_stopped_and_its_source_is_not(host: Path, volumes: LinuxVolumes) -> None:
    async with guarding(volumes, {"pv": FIXED, "a": GROWING}):
        source = await create_source(volumes)
        files = await clone(volumes, "a")
        take_all_but(host / "other", 1300 * MIB)
        await until(lambda: 300 * MIB < free(files) < GIB)
        assert 300 < await write(files / "more", 2000) < 1300 and free(host) > 256 * MIB
        assert await write(source / "more", 50) == 50
        assert describe(files)["table"] == describe(source)["table"]


async def test_snapshots_the_trash_and_further_copies_work_for_a_copy(volumes: LinuxVolumes) -> None:
    await create_source(volumes)
    files = await clone(volumes, "a")
    await volumes.disks.create_snapshot(SnapshotRequest(volume="a", id="before"))
    expected = describe(files)
    overwrite(files / "table", 100)
    (files / "new").touch()
    later = await clone(volumes, "later", "a")
    earlier = await clone(volumes, "earlier", "a", "before")
    assert (describe(later), describe(earlier)) == (describe(files), expected)
    await volumes.disks.roll_back(SnapshotReference(volume="a", id="before"))
    (files / "diverged").write_text("after the rollback")
    rolled_back, expected = await clone(volumes, "rolled-back", "a"), describe(files)
    assert describe(rolled_back) == expected and first_seed(later) == first_seed(earlier) == first_seed(rolled_back)
    await volumes.remove(TrashOrigin(volume="a", reason=DELETED))
    (entry,) = await volumes.trash.entries()
    assert describe(await clone(volumes, "from-trash", "a", entry.id)) == expected
    await volumes.undelete("a", entry.id, entry.origin)
    files = await create(volumes, "a")
    assert describe(files) == expected and not bases(files)


async def test_copy_mounts_again_while_a_container_still_has_it(volumes: LinuxVolumes) -> None:
    await create_source(volumes)
    files = await clone(volumes, "a")
    with (files / "log").open("wb", buffering=0) as log:
        unmount_below(disk_of(files).mount_point)
        await create(volumes, "a")
        log.write(b"one file system")
        assert (files / "log").read_bytes() == b"one file system"


async def test_mount_namespace_that_begins_during_a_copy_does_not_prevent_its_seed(
    volumes: LinuxVolumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    def begin_chain(*arguments: Any) -> None:
        command = ["unshare", "--mount", "sh", "-c", "echo; read line"]
        process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert process.stdout.readline()
        original(*arguments)

    original = seeds.begin_chain
    monkeypatch.setattr(seeds, "begin_chain", begin_chain)
    await create_source(volumes)
    with contextlib.ExitStack() as stack:
        assert disk_of(await clone(volumes, "a")).seeds


async def test_cancelled_copy_leaves_nothing_and_keeps_the_seeds(
    host: Path, volumes: LinuxVolumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = await create_source(volumes)
    first, before = await clone(volumes, "a"), (images(host).keys(), bases(source))
    with monkeypatch.context() as patched, trio.CancelScope() as scope:
        patched.setattr(seeds, "end_layer", lambda *arguments: trio.from_thread.run_sync(scope.cancel))
        await clone(volumes, "b")
    assert (images(host).keys(), bases(source)) == before and await volumes.directories() == {"pv", "a"}
    assert first_seed(await clone(volumes, "b")) == first_seed(first)


async def test_chain_stays_short_and_drops_dead_data(
    host: Path, volumes: LinuxVolumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(layers, "SEEDS_MAX", 3)
    source = await create_source(volumes)
    first = first_seed(await clone(volumes, "copy"))
    for number in range(4):
        await delete(volumes, "copy")
        overwrite(source / "table", 100, seed=number)
        files = await clone(volumes, "copy")
        assert first_seed(files) == first and len(disk_of(files).seeds) <= 3
    unmount_below(host / "state")
    assert describe(await create(volumes, "copy")) == describe(await create(volumes))
    await delete(volumes, "copy")
    (source / "table").unlink()
    await write(source / "small", 1)
    assert describe(await clone(volumes, "copy")) == describe(source) and first not in images(host)


async def test_copy_leaves_its_seeds_before_it_is_replicated(host: Path, volumes: LinuxVolumes) -> None:
    source = await create_source(volumes, 200)
    await clone(volumes, "a")
    disk = disk_of(files := await clone(volumes, "b"))
    with thin.thickened(disk, LAYOUT.reserved_bytes):
        unmount_below(disk.mount_point)
    assert not disk.seeds and disk.backing.size_bytes() == disk.backing.path.stat().st_size
    disk.mount()
    assert describe(files) == describe(source) and disk.backing.size_bytes() < LAYOUT.reserved_bytes + 256 * MIB
    disk.grow(VolumeLayout(fs_type=BTRFS, size_bytes=GIB))
    assert free(files) > 800 * MIB


@pytest.mark.parametrize("cause", ["age", "full source", "full disk", "trash"])
async def test_unused_seeds_and_their_snapshot_give_way(
    host: Path, volumes: LinuxVolumes, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    source = await create_source(volumes)
    seed = first_seed(await clone(volumes, "copy"))
    assert not await volumes.disks.free_seeds()
    await delete(volumes, "copy")
    await volumes.disks.trim_automatic("pv")
    assert seed in images(host) and bases(source)
    if cause == "age":
        monkeypatch.setattr(kept_seeds, "KEPT_SECONDS", 0)
    elif cause == "full source":
        await write(source / "filler", 1000)
        sync_file_system(source)
    elif cause == "full disk":
        assert await volumes.disks.free_seeds() and not await volumes.disks.free_seeds()
    else:
        await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    await volumes.disks.trim_automatic("pv")
    assert seed not in images(host) and not list(source.parents[1].glob("temporary-*"))


@pytest.mark.parametrize("lost", [1, 2])
async def test_partly_deleted_seeds_are_never_taken_for_the_last_copy(volumes: LinuxVolumes, lost: int) -> None:
    source = await create_source(volumes)
    await clone(volumes, "a")
    overwrite(source / "table", 10)
    earlier = await clone(volumes, "b")
    next(disk_of(source).generation.glob(f"kept-seeds/*/{lost}.img")).unlink()
    files = await clone(volumes, "c")
    assert describe(files) == describe(source) and first_seed(files) != first_seed(earlier)


async def test_copy_is_plain_if_it_is_small_or_the_host_cannot_make_seeds(
    host: Path, volumes: LinuxVolumes, monkeypatch: pytest.MonkeyPatch
) -> None:
    source = await create_source(volumes, 10)
    assert not disk_of(await clone(volumes, "small")).seeds
    await write(source / "more", 70)
    monkeypatch.setattr(seeds, "_MAGIC", b"unknown")
    files = await clone(volumes, "large")
    assert describe(files) == describe(source) and not disk_of(files).seeds and not bases(source)
    assert len(images(host)) == len(kernel.mounted_below(host / "state")) == 3


async def test_copy_that_is_too_small_for_the_data_is_refused(host: Path, volumes: LinuxVolumes) -> None:
    source = Path(
        await volumes.ensure_directory("pv", make=True, layout=(large := VolumeLayout(fs_type=BTRFS, size_bytes=GIB)))
    )
    await write(source / "table", LAYOUT.reserved_bytes // MIB + 32)
    await volumes.disks.clone(CloneRequest(name="large", layout=large, source="pv"))
    with pytest.raises(VolumeFailed, match="No space left"):
        await clone(volumes, "small")
    assert await volumes.directories() == {"pv", "large"}
