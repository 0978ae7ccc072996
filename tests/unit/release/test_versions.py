"""Tests that versions are installed atomically on a host, and switched with symlinks."""

from __future__ import annotations

import errno
import fcntl
import os
import subprocess
from pathlib import Path

import pytest

from orchestr8.errors import Conflict, NotFound, StorageFull
from orchestr8.release import file
from orchestr8.release.manifest import BadRelease
from orchestr8.release.versions import Versions
from tests.fakes.releases import TRUSTED, small_release


@pytest.fixture
def versions(tmp_path: Path) -> Versions:
    return Versions(tmp_path / "lib/orchestr8", tmp_path / "bin/orchestr8")


@pytest.fixture
def release(tmp_path: Path):
    return lambda version, **more: file.load(small_release(tmp_path / "release", version, **more), TRUSTED)


def running(versions: Versions) -> str:
    return subprocess.check_output([versions.command], text=True).strip()


def test_switch_switch_back_and_prune(versions, release):
    assert (versions.current(), versions.previous(), versions.placed()) == (None, None, [])
    for version in ("0.8.0", "0.9.0", "0.10.0", "0.11.0"):
        versions.place(release(version))
    assert versions.previous() is None
    for version in ("0.9.0", "0.10.0", "0.10.0"):
        versions.switch(version)
    assert (running(versions), versions.current(), versions.previous()) == ("0.10.0", "0.10.0", "0.9.0")
    versions.switch(versions.previous())
    assert versions.current() == running(versions) == "0.9.0"
    assert versions.prune(keep=["0.11.0"]) == ["0.8.0"]
    assert versions.placed() == ["0.9.0", "0.10.0", "0.11.0"]
    assert file.load(versions.file_of("0.11.0"), TRUSTED).manifest.version == "0.11.0"
    for absent in ("0.8.0", "..", "current"):
        with pytest.raises(NotFound):
            versions.switch(absent)
    assert running(versions) == "0.9.0"


def test_installed_files_are_world_readable_regardless_of_umask(versions, release, tmp_path):
    before = os.umask(0o077)
    try:
        versions.place(release("0.2.0"))
        versions.switch("0.2.0")
    finally:
        os.umask(before)
    modes = {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*") if path.name != ".lock"}
    assert modes == {0o755, 0o644}


def test_another_build_of_a_version_replaces_it_unless_it_is_in_use(versions, release):
    first, second = release("0.2.0"), release("0.2.0", upgrades_from="0.1.5")
    versions.place(first)
    versions.place(second)
    versions.switch("0.2.0")
    versions.place(second)
    with pytest.raises(Conflict, match="another build"):
        versions.place(first)
    assert versions.file_of("0.2.0").read_bytes() == second.content


def test_release_for_another_architecture_is_rejected(versions, release):
    with pytest.raises(BadRelease, match="is for riscv64"):
        versions.place(release("0.2.0", architecture="riscv64"))
    assert not versions.directory.exists()


def test_a_full_disk_and_a_crash_leave_nothing_behind(versions, release, monkeypatch):
    def fill(self, directory, unpacked):
        (directory / "half").touch()
        raise OSError(errno.ENOSPC, "No space left on device")

    with monkeypatch.context() as patch, pytest.raises(StorageFull, match="free some space"):
        patch.setattr(file.Release, "unpack", fill)
        versions.place(release("0.2.0"))
    assert os.listdir(versions.directory) == [".lock"]
    (versions.directory / ".unfinished/bin").mkdir(parents=True)
    versions.place(release("0.2.0"))
    assert sorted(os.listdir(versions.directory)) == [".lock", "0.2.0"]


def test_concurrent_change_is_rejected(versions, release):
    versions.place(release("0.2.0"))
    with (versions.directory / ".lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(Conflict, match="another install or upgrade"):
            versions.switch("0.2.0")


@pytest.mark.parametrize("damage", ["none", "missing file", "writable by others"])
def test_an_unpacked_tree_is_reused_only_if_it_is_intact(versions, release, tmp_path, damage):
    loaded, unpacked = release("0.9.0"), tmp_path / "cache"
    unpacked.mkdir()
    loaded.unpack(unpacked)
    intact = {path.relative_to(unpacked): path.stat().st_mode for path in unpacked.rglob("*")}
    command = unpacked / "bin/orchestr8"
    inode = command.stat().st_ino
    if damage == "missing file":
        command.rename(tmp_path / "removed")
    elif damage == "writable by others":
        command.chmod(0o777)
    placed = versions.place(loaded, unpacked)
    assert {path.relative_to(placed): path.stat().st_mode for path in placed.rglob("*")} == intact
    assert ((placed / "bin/orchestr8").stat().st_ino == inode) == (damage == "none")
    versions.switch("0.9.0")
    assert running(versions) == "0.9.0"
