"""Tests of volume directories, subPaths, ownership and tar archives on a real disk. They need root."""

from __future__ import annotations

import contextlib
import hashlib
import os
import stat
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import trio

from orchestr8.api.storage.layout import VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.worker.agent.host.volumes import archive
from orchestr8.worker.agent.host.volumes.base import FsGroupOwnership, NfsShare, VolumeFailed
from orchestr8.worker.agent.host.volumes.directories import VolumeDirectories
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.agent.host.volumes.nfs import mount_command


@pytest.fixture
def volumes(tmp_path: Path) -> Iterator[LinuxVolumes]:
    linux_volumes = LinuxVolumes(tmp_path / "state", tmp_path / "run")
    linux_volumes.prepare()
    yield linux_volumes
    linux_volumes._mounts.unmount("uid")


async def test_directory_is_created_once_and_accessible_only_to_root(volumes: LinuxVolumes) -> None:
    path = Path(await volumes.ensure_directory("pv", make=True))
    (path / "a").write_text("kept")
    assert await volumes.ensure_directory("pv", make=False) == str(path)
    assert await volumes.directories() == {"pv"} and await volumes.directory_bytes("pv") > 0
    assert Path(volumes.root).stat().st_mode & 0o777 == 0o700
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    await volumes.remove(TrashOrigin(volume="pv", reason=DELETED))
    assert await volumes.directories() == frozenset()


async def test_lost_directory_is_not_silently_recreated(volumes: LinuxVolumes) -> None:
    with pytest.raises(VolumeFailed, match="orchestr8 volume restore"):
        await volumes.ensure_directory("pv", make=False)


@pytest.mark.parametrize("name", ["", "..", "../x", "a/b", "/etc", "A", "x" * 300])
async def test_volume_name_cannot_escape_the_volumes_directory(name: str, volumes: LinuxVolumes) -> None:
    for verb in (volumes.ensure_directory(name, make=True), volumes.remove(TrashOrigin(volume=name, reason=DELETED))):
        with pytest.raises(VolumeFailed, match="not a valid volume name"):
            await verb


async def test_sub_path_is_a_bind_mount_from_the_volume(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    part = Path(await volumes.mount_sub_path("uid", "part-main-0", str(root), "a/b"))
    (part / "file").write_text("x")
    assert (root / "a/b/file").read_text() == "x"
    assert stat.S_IMODE((root / "a").stat().st_mode) == 0o777
    single = Path(await volumes.mount_sub_path("uid", "part-main-1", str(root), "a/b/file"))
    assert single.read_text() == "x"
    assert await volumes.mount_sub_path("uid", "part-main-0", str(root), "a") == str(part), (
        "an existing mount point is reused"
    )
    await volumes.unmount("uid")
    assert (root / "a/b/file").read_text() == "x", "unmounting must keep the volume's files"


@pytest.mark.parametrize("target", ["/etc", "../../..", "..", "loop"])
@pytest.mark.parametrize("path", ["evil", "evil/deeper", "ok/../evil"])
async def test_sub_path_symlink_cannot_escape_the_volume(
    target: str, path: str, volumes: LinuxVolumes, tmp_path: Path
) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    (root / "ok").mkdir()
    (root / "evil").symlink_to("evil" if target == "loop" else target)
    with pytest.raises(VolumeFailed, match="resolves outside"):
        await volumes.mount_sub_path("uid", "part-main-0", str(root), path)
    assert not (tmp_path / "state" / "deeper").exists()


async def test_missing_sub_path_in_a_read_only_volume_is_reported(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    with pytest.raises(VolumeFailed, match="subPath 'a/b' does not exist in its volume"):
        await volumes.mount_sub_path("uid", "part-main-0", str(root), "a/b", make=False)
    assert not list(root.iterdir())


async def test_a_symlink_inside_a_volume_is_followed(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    (root / "real").mkdir()
    (root / "real/file").write_text("x")
    (root / "link").symlink_to("real")
    assert Path(await volumes.mount_sub_path("uid", "part-main-0", str(root), "link/file")).read_text() == "x"


async def test_read_only_copy_is_recursively_read_only(volumes: LinuxVolumes, tmp_path: Path) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    (root / "below").mkdir()
    below = Path(await volumes.mount_sub_path("uid", "below", str(root), "below"))
    subprocess.run(["mount", "--bind", str(below), str(root / "below")], check=True)
    try:
        frozen = Path(await volumes.mount_read_only_copy("uid", "frozen-main-0", str(root)))
        for place in (frozen, frozen / "below"):
            with pytest.raises(OSError, match="Read-only file system"):
                (place / "x").touch()
        (root / "below" / "x").touch()
    finally:
        subprocess.run(["umount", str(root / "below")], check=True)


async def test_fs_group_applies_to_all_files_without_following_symlinks(volumes: LinuxVolumes, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.write_text("x")
    outside.chmod(0o600)
    root = Path(await volumes.ensure_directory("pv", make=True))
    (root / "folder").mkdir(mode=0o700)
    (root / "folder/file").write_text("x")
    (root / "folder/file").chmod(0o400)
    (root / "link").symlink_to(outside)
    await volumes.apply_fs_group("uid", "v", str(root), FsGroupOwnership(gid=2000))
    assert {each.lstat().st_gid for each in (root, root / "folder", root / "folder/file")} == {2000}
    assert stat.S_IMODE((root / "folder").stat().st_mode) == stat.S_ISGID | 0o770
    assert stat.S_IMODE((root / "folder/file").stat().st_mode) == 0o660
    assert (outside.stat().st_gid, stat.S_IMODE(outside.stat().st_mode)) == (os.getgid(), 0o600)


async def test_fs_group_is_applied_once_per_pod_and_honours_on_root_mismatch(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    await volumes.apply_fs_group("uid", "v", str(root), FsGroupOwnership(gid=2000))
    (root / "later").touch()
    os.chown(root / "later", 0, 0)
    await volumes.apply_fs_group("uid", "v", str(root), FsGroupOwnership(gid=2000))
    await volumes.apply_fs_group("next", "v", str(root), FsGroupOwnership(gid=2000, on_root_mismatch=True))
    assert (root / "later").stat().st_gid == 0
    await volumes.apply_fs_group("third", "v", str(root), FsGroupOwnership(gid=2000))
    assert (root / "later").stat().st_gid == 2000


async def test_fs_group_is_reapplied_after_a_reboot_resets_ownership(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    wanted = FsGroupOwnership(gid=2000, on_root_mismatch=True)
    await volumes.apply_fs_group("uid", "v", str(root), wanted)
    os.chown(root, 0, 0)
    root.chmod(0o777)
    await volumes.apply_fs_group("uid", "v", str(root), wanted)
    assert (root.stat().st_gid, stat.S_IMODE(root.stat().st_mode)) == (2000, stat.S_ISGID | 0o777)


async def archived(volumes: LinuxVolumes, name: str) -> bytes:
    async with volumes.read(name, lambda notes: None) as pieces:
        return b"".join([piece async for piece in pieces])


async def restore(volumes: LinuxVolumes, name: str, data: bytes) -> None:
    async with volumes.write(name, VolumeLayout()) as receiver:
        for start in range(0, len(data), 700):
            await receiver.send(data[start : start + 700])
        await receiver.finish(TrashOrigin(volume="pv", reason=REPLACED))


async def test_archive_round_trip_preserves_all_attributes(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    (root / "folder").mkdir(mode=0o2750)
    (root / "folder/file").write_bytes(b"x" * 10_000)
    os.chown(root / "folder/file", 1000, 2000)
    (root / "folder/file").chmod(0o4640)
    os.link(root / "folder/file", root / "hard")
    (root / "soft").symlink_to("/etc/passwd")
    with (root / "sparse").open("wb") as file:
        file.truncate(50 << 20)
    data = await archived(volumes, "pv")
    await restore(volumes, "copy", data)
    copy = Path(await volumes.ensure_directory("copy", make=False))
    file_stat = (copy / "folder/file").stat()
    assert (file_stat.st_uid, file_stat.st_gid, stat.S_IMODE(file_stat.st_mode)) == (1000, 2000, 0o4640)
    assert file_stat.st_ino == (copy / "hard").stat().st_ino and str((copy / "soft").readlink()) == "/etc/passwd"
    assert (copy / "sparse").stat().st_size == 50 << 20 and (copy / "sparse").stat().st_blocks < 100
    assert len(data) < 1 << 20


async def test_archive_is_complete_despite_more_warnings_than_a_pipe_holds(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    for number in range(3_000):
        os.mknod(root / f"socket-{number:040}", stat.S_IFSOCK)
    (root / "file").write_text("kept")
    await restore(volumes, "copy", await archived(volumes, "pv"))
    assert os.listdir(await volumes.ensure_directory("copy", make=False)) == ["file"]


async def test_restore_is_atomic(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    (root / "old").write_text("old")
    data = await archived(volumes, "pv")
    (root / "new").write_text("new")
    flipped = bytearray(data)
    flipped[600] ^= 1
    for broken in (data[:-1], data[:-600], b"", b"not a backup", bytes(flipped)):
        with pytest.raises(VolumeFailed, match=r"cannot restore the archive|tar"):
            await restore(volumes, "pv", broken)
        assert (root / "new").read_text() == "new", "a restore that failed changed the volume"
    await restore(volumes, "pv", data)
    now = Path(await volumes.ensure_directory("pv", make=False))
    assert sorted(each.name for each in now.iterdir()) == ["old"] and not root.exists()


async def test_interrupted_restore_leaves_nothing_behind(volumes: LinuxVolumes) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    data = await archived(volumes, "pv")
    with trio.CancelScope() as scope:
        async with volumes.write("pv", VolumeLayout()) as receiver:
            await receiver.send(data[:700])
            scope.relative_deadline = 0.2  # starts only once the restore is under way
            await trio.sleep_forever()
    assert [each.name for each in root.parent.iterdir() if each.is_dir() and not each.is_symlink()] == [root.name]


async def test_crash_during_restore_leaves_the_volume_intact(volumes: LinuxVolumes, tmp_path: Path) -> None:
    root = Path(await volumes.ensure_directory("pv", make=True))
    (root / "a").write_text("kept")
    fresh = volumes._directories.new_files("pv")
    (fresh / "half").write_text("half")
    again = LinuxVolumes(tmp_path / "state", tmp_path / "run")
    again.prepare()
    assert Path(await again.ensure_directory("pv", make=False)) == root and not fresh.exists()


def test_archive_trailer_is_found_across_chunks() -> None:
    data = b"x" * 1_500
    check = archive.ArchiveCheck()
    whole = data + archive.archive_end(hashlib.sha256(data).hexdigest(), len(data))
    taken = b"".join(check.feed(whole[start : start + 7]) for start in range(0, len(whole), 7))
    assert taken == data and check.problem() == ""


@pytest.mark.parametrize(
    ("share", "command"),
    [
        (NfsShare(server="files", path="/srv"), "mount -t nfs -- files:/srv /mnt"),
        (
            NfsShare(server="fd00::1", path="/srv", options=("hard", "nfsvers=4.1"), read_only=True),
            "mount -t nfs -o hard,nfsvers=4.1,ro -- [fd00::1]:/srv /mnt",
        ),
    ],
)
def test_nfs_mount_command(share: NfsShare, command: str) -> None:
    assert " ".join(mount_command(share, "/mnt")) == command


async def test_sub_path_with_a_non_utf8_name_is_unmounted(volumes: LinuxVolumes) -> None:
    root = await volumes.ensure_directory("pv", make=True)
    os.mkdir(os.fsencode(root) + b"/\xff\r")
    os.symlink(b"\xff\r", f"{root}/link")  # the kernel's mount table shows the link's target
    await volumes.mount_sub_path("uid", "part", root, "link")
    await volumes.unmount("uid")
    assert await volumes.pods_with_mounts() == frozenset()


def test_concurrent_pods_create_a_volume_only_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    directories, begun = VolumeDirectories(tmp_path), list[str]()
    both, make = threading.Barrier(2), directories.new_files

    def next_beside_another(name: str, layout: object) -> Path:
        begun.append(name)
        with contextlib.suppress(threading.BrokenBarrierError):
            both.wait(0.2)  # times out if only one thread gets here
        return make(name, layout)

    monkeypatch.setattr(directories, "new_files", next_beside_another)
    with ThreadPoolExecutor() as pool:
        first, second = pool.map(lambda _: directories.ensure("pv", True), range(2))
    assert first == second and begun == ["pv"]
