"""Tests of pod files on a real disk."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from orchestr8.errors import CorruptState
from orchestr8.pki.encryption_keys import FILE, EncryptionKeys
from orchestr8.worker.agent.host.base import VolumeFile
from orchestr8.worker.agent.host.files import HostFiles


@pytest.fixture
def files(tmp_path: Path) -> Iterator[HostFiles]:
    """Yield files whose in-memory directory is under /dev/shm, so that nothing has to be mounted."""
    memory = Path("/dev/shm") / f"orchestr8-test-{os.getpid()}"
    host_files = HostFiles(tmp_path / "state", memory, EncryptionKeys(tmp_path / "state" / "pki", Random(1)))
    host_files.prepare()
    yield host_files
    host_files.remove_pod("uid")
    memory.rmdir()


def test_saved_file_round_trips_and_has_mode_0600(files: HostFiles, tmp_path: Path) -> None:
    assert files.load("assignments") is None
    files.save("assignments", b"one")
    files.save("assignments", b"two")
    assert files.load("assignments") == b"two"
    assert (tmp_path / "state" / "assignments").stat().st_mode & 0o777 == 0o600


def test_encrypted_file_is_unreadable_without_the_key(files: HostFiles, tmp_path: Path) -> None:
    saved = tmp_path / "state" / "assignments"
    for generation in (1, 2):
        files.save_encrypted("assignments", b"hunter2", generation)
        assert b"hunter2" not in saved.read_bytes()
        assert files.load("assignments") == b"hunter2"
    (tmp_path / "state" / "pki" / FILE).unlink()
    without = HostFiles(tmp_path / "state", tmp_path, EncryptionKeys(tmp_path / "state" / "pki", Random(1)))
    with pytest.raises(CorruptState, match="lacks the key"):
        without.load("assignments")


def test_volume_files_update_atomically_and_old_ones_are_removed(files: HostFiles) -> None:
    first = {"a": VolumeFile(b"1", 0o644), "sub/b": VolumeFile(b"2", 0o400)}
    directory = Path(files.write_files("uid", "conf", first, False))
    assert (directory / "a").read_bytes() == b"1" and (directory / "sub/b").stat().st_mode & 0o777 == 0o400
    inode = (directory / "..data").lstat().st_ino
    assert files.write_files("uid", "conf", first, False) == str(directory)
    assert (directory / "..data").lstat().st_ino == inode, "the same files were written again"
    files.write_files("uid", "conf", {"a": VolumeFile(b"new", 0o644)}, False)
    assert (directory / "a").read_bytes() == b"new"
    assert sorted(entry.name for entry in directory.iterdir() if not entry.name.startswith("..")) == ["a"]
    assert len([entry for entry in directory.iterdir() if entry.name.startswith("..")]) == 2


def test_secrets_live_in_memory(files: HostFiles) -> None:
    directory = files.write_files("uid", "key", {"token": VolumeFile(b"x", 0o400)}, True)
    assert directory.startswith("/dev/shm/")


def test_remove_pod_deletes_all_its_files(files: HostFiles) -> None:
    files.empty_dir("uid", "scratch", False, 0)
    files.write_files("uid", "key", {"token": VolumeFile(b"x", 0o400)}, True)
    files.write_pod_file("uid", "hosts", b"127.0.0.1 localhost\n")
    assert files.pods_with_files() == {"uid"}
    files.remove_pod("uid")
    files.remove_pod("uid")
    assert files.pods_with_files() == frozenset()


def test_empty_dir_keeps_its_contents(files: HostFiles) -> None:
    directory = Path(files.empty_dir("uid", "scratch", False, 0))
    (directory / "kept").write_text("x")
    assert files.empty_dir("uid", "scratch", False, 0) == str(directory) and (directory / "kept").exists()
