"""Backups and clones of a directory without snapshots, while a process in a container's cgroup keeps writing to it."""

from __future__ import annotations

import contextlib
import os
import secrets
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from orchestr8.backup.restic.messages import Repository
from orchestr8.rpc.methods.volumes import CloneRequest
from orchestr8.worker.agent.host.volumes import freezer
from orchestr8.worker.agent.host.volumes.base import PLAIN_DIRECTORY, VolumeFailed
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from orchestr8.worker.cgroups import ROOT, is_unified
from tests.cluster.api import until
from tests.support.backup.node import BackupNode
from tests.support.backup.servers import RESTIC
from tests.support.units.restrictions import call_restricted

# The counter in `a` is never more than one ahead of those in the other files, of which `mapped` gets no timestamps.
WRITER = """
import itertools, mmap, os, time
files = [os.open(name, os.O_RDWR | os.O_CREAT) for name in ("a", "z", "mapped")]
os.ftruncate(files[2], 12)
mapped = mmap.mmap(files[2], 12)
for count in itertools.count():
    for each in files[:2]:
        os.pwrite(each, b"%12d" % count, 0)
    mapped[:] = b"%12d" % count
    if count == 0:
        print(flush=True)
    time.sleep(0.0002)
"""
PAUSER = """
import pathlib, sys, trio
from orchestr8.worker.agent.host.volumes import freezer
async def main():
    async with freezer.paused(sys.argv[1], pathlib.Path(sys.argv[2]), int(sys.argv[3])):
        print(flush=True)
        await trio.sleep_forever()
trio.run(main)
"""


@contextlib.contextmanager
def writer(files: Path, *, in_container: bool = True) -> Iterator[None]:
    group = (ROOT if is_unified() else ROOT / "freezer") / f"libpod-{secrets.token_hex(32)}"
    group.mkdir()
    join = f"echo $$ >{group}/cgroup.procs; " if in_container else ""
    script = f'{join}mount --bind "$1" "$1"; cd "$1"; exec "$2" -c "$3"'
    command = ["unshare", "--mount", "sh", "-ec", script, "sh", files, sys.executable, WRITER]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            yield
        finally:
            process.kill()
            if not is_unified():
                (group / "freezer.state").write_text("THAWED")
    group.rmdir()


def node_in(directory: Path) -> BackupNode:
    (directory / "cluster").mkdir(exist_ok=True)
    return BackupNode(directory, Repository(address=f"file://{directory}", path="v", password="p4"))


def wait_for_a_write(files: Path) -> None:
    before = (files / "a").read_text()
    until("the writer continues", (files / "a").read_text, holds=before.__ne__, seconds=120)


def assert_one_instant(files: Path) -> None:
    first, *others = (int((files / name).read_text()) for name in ("a", "z", "mapped"))
    assert {first - each for each in others} <= {0, 1}


def is_frozen(files: Path) -> bool:
    return [each.read_text().strip() for each in freezer.find_writers(str(files))] in (["FROZEN"], ["1"])


@pytest.fixture(autouse=True)
def _restic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")


async def back_up(directory: Path) -> object:
    return await node_in(directory).back_up()


async def source_of_clones(directory: Path) -> tuple[LinuxVolumes, Path]:
    volumes = LinuxVolumes(directory, directory / "run")
    volumes.prepare()
    files = Path(await volumes.ensure_directory("pv", make=True))
    (files / "a").touch()  # cp reads in the order of the inodes, so it reads the next file between the counters
    (files / "large").write_bytes(os.urandom(32 << 20))
    return volumes, files


async def test_backup_has_the_files_of_one_instant(tmp_path: Path) -> None:
    node = node_in(tmp_path)
    files = await node.files()
    (files / "large").write_bytes(os.urandom(32 << 20))  # restic reads this between the counters
    with writer(files):
        backup = await call_restricted(back_up, tmp_path)
        wait_for_a_write(files)
    assert not backup.is_live_copy and not backup.changed
    assert [each.id for each in await node.backups()] == [backup.id]
    await node.restore(backup)
    assert_one_instant(await node.files())


async def test_clones_that_are_made_together_have_the_files_of_one_instant(tmp_path: Path) -> None:
    volumes, files = await source_of_clones(tmp_path)
    with writer(files):
        async with trio.open_nursery() as nursery:
            for name in ("first", "second"):
                nursery.start_soon(volumes.disks.clone, CloneRequest(name=name, layout=PLAIN_DIRECTORY, source="pv"))
        wait_for_a_write(files)
    for name in ("first", "second"):
        assert_one_instant(Path(await volumes.ensure_directory(name, make=False)))


async def test_clone_is_refused_if_a_writer_cannot_be_paused(tmp_path: Path) -> None:
    volumes, files = await source_of_clones(tmp_path)
    with writer(files, in_container=False), pytest.raises(VolumeFailed, match="change faster than they can be copied"):
        await volumes.disks.clone(CloneRequest(name="clone", layout=PLAIN_DIRECTORY, source="pv"))
    assert await volumes.directories() == {"pv"}
    assert list(tmp_path.rglob("large")) == [files / "large"]


async def test_writer_that_cannot_be_paused_makes_it_a_live_copy(tmp_path: Path) -> None:
    node = node_in(tmp_path)
    with writer(await node.files(), in_container=False):
        backup = await node.back_up()
    assert backup.is_live_copy and backup.changed


async def test_any_write_to_a_database_that_cannot_be_paused_is_reported(tmp_path: Path) -> None:
    node = node_in(tmp_path)
    log = await node.files() / "appendonly.aof"
    log.write_text("set\n")
    with subprocess.Popen(["sh", "-c", 'while echo set >>"$1"; do sleep 0.01; done', "sh", log]) as process:
        try:
            backup = await node.back_up(is_database=True)
        finally:
            process.kill()
    assert backup.is_live_copy and backup.changed.describe() == "appendonly.aof (written)"
    assert [each.is_database for each in await node.backups()] == [True]


async def test_idle_files_and_neighbours_are_not_paused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    node = node_in(tmp_path)
    files = await node.files()
    (files / "a").write_text("idle")
    (neighbour := files.with_name(f"{files.name}0")).mkdir()
    monkeypatch.setattr(freezer, "frozen", None)
    with writer(neighbour):
        assert not (await node.back_up()).is_live_copy
        assert not freezer.find_writers(str(files)) and freezer.find_writers(str(neighbour))


@pytest.mark.parametrize("fault", ["the worker is killed", "the worker hangs", "its shell is killed too"])
def test_paused_container_always_continues(tmp_path: Path, fault: str) -> None:
    (files := tmp_path / "files").mkdir()
    volumes = LinuxVolumes(tmp_path, tmp_path / "run")
    volumes.prepare()
    seconds = 1 if fault == "the worker hangs" else 3600
    command = [sys.executable, "-c", PAUSER, files, volumes.root, str(seconds)]
    with writer(files), subprocess.Popen(command, stdout=subprocess.PIPE) as worker:
        try:
            worker.stdout.readline()
            assert seconds == 1 or is_frozen(files)
            if fault == "its shell is killed too":
                children = [each.read_text() for each in Path(f"/proc/{worker.pid}/task").glob("*/children")]
                os.killpg(int("".join(children)), 9)
            if fault != "the worker hangs":
                worker.kill()
                worker.wait()
            if fault == "its shell is killed too":
                assert is_frozen(files)
                volumes.prepare()
            wait_for_a_write(files)
        finally:
            worker.kill()
