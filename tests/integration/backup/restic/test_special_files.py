"""Under the worker unit's restrictions, a backup and a restore reproduce each file or name it."""

from __future__ import annotations

import os
import socket
import stat
import subprocess
from pathlib import Path

import pytest

from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.messages import BackupRecord, Repository
from orchestr8.backup.restic.process import with_low_priority
from orchestr8.backup.restic.runner import open_restic
from tests.support.units.restrictions import MASTER_UNIT, WORKER_UNIT, call_restricted, restricted

LABEL = "security.selinux"


async def round_trip(directory: Path) -> tuple[BackupRecord, FileNotes]:
    (directory / "cluster").mkdir()
    repository = Repository(address=f"file://{directory}", path="v", password="p4")
    async with open_restic(repository, directory / "work") as restic:
        backup = await restic.back_up(directory / "data", volume_uid="u", is_live_copy=True)
        return backup, await restic.restore(backup.id, directory / "new/files", verify=True)


def reasons(notes: FileNotes) -> dict[str, str]:
    assert notes.count == len(notes.examples)
    return {each.path: each.reason.split()[0] for each in notes.examples}


async def test_special_files_and_labels_do_not_break_a_restore(tmp_path: Path) -> None:
    data, restored = tmp_path / "data", tmp_path / "new/files"
    (data / "dir").mkdir(parents=True)
    (restored / "dir").mkdir(parents=True)
    (data / "dir/file").write_text("precious")
    (data / "link").hardlink_to(data / "dir/file")
    os.mknod(data / "dir/null\n", stat.S_IFCHR | 0o600, os.makedev(1, 3))
    os.mknod(data / "whiteout", stat.S_IFCHR | 0o600, 0)
    os.mkfifo(data / "pipe")
    os.link(data / "pipe", data / "same-pipe")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(data / "s"))
    (data / "dir").chmod(0o2751)
    os.setxattr(data, "user.top", b"1")
    os.setxattr(data / "dir/file", "user.colour", b"red")
    os.setxattr(data / "dir/file", LABEL, b"system_u:object_r:old_host_t:s0\0")
    os.setxattr(restored / "dir", LABEL, b"system_u:object_r:new_host_t:s0\0")  # as SELinux labels each new file

    backup, left_out = await call_restricted(round_trip, tmp_path)

    assert reasons(backup.left_out) == {".": "extended", "s": "socket", "pipe": "hard", "same-pipe": "hard"}
    assert reasons(left_out) == reasons(backup.left_out) | {"dir/null?": "device"}
    assert {each.name for each in restored.iterdir()} == {"dir", "link", "whiteout", "pipe", "same-pipe"}
    assert (restored / "dir/file").read_text() == "precious"
    assert (restored / "dir").stat().st_mode & 0o7777 == 0o2751
    assert os.listxattr(restored / "dir/file") == ["user.colour"]
    assert os.getxattr(restored / "dir", LABEL) == b"system_u:object_r:new_host_t:s0\0"


async def test_restore_names_attributes_that_the_file_system_cannot_hold(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/file").write_text("precious")
    os.setxattr(tmp_path / "data/file", "user.colour", b"red")
    (tmp_path / "new").mkdir()
    subprocess.run(["mount", "-t", "ramfs", "ramfs", tmp_path / "new"], check=True)
    try:
        (tmp_path / "new/files").mkdir()
        _, left_out = await round_trip(tmp_path)
    finally:
        subprocess.run(["umount", "--lazy", tmp_path / "new"], check=True)
    assert left_out.describe() == ". (all extended attributes, which this file system does not support)"


@pytest.mark.parametrize("unit", [WORKER_UNIT, MASTER_UNIT], ids=lambda unit: unit.stem)
def test_priority_is_lowered_if_the_unit_allows_it(unit: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def niceness_under(unit: Path) -> int:
        done = subprocess.run([*restricted(unit), *with_low_priority(["nice"])], capture_output=True, check=True)
        assert not done.stderr
        return int(done.stdout)

    earlier_unit, own = tmp_path / unit.name, os.getpriority(os.PRIO_PROCESS, 0)
    earlier_unit.write_text(unit.read_text() + "SystemCallFilter=~setpriority\n")
    monkeypatch.setattr(os, "getpriority", lambda *_: -5)

    assert niceness_under(unit) == min(own + 10, 19)
    assert niceness_under(earlier_unit) == own
