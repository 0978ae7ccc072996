"""Every way of copying a volume either reproduces a random tree or names what it left out, on each class.

The copies run with the restrictions of the worker's unit. Set O8_TREE_SEEDS to try more trees.
"""

from __future__ import annotations

import functools
import os
import random
import stat
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestr8.api.storage.file_notes import FileNotes, printable
from orchestr8.api.storage.layout import BTRFS, EXT4, VolumeLayout
from orchestr8.api.storage.trash_entry import DELETED, REPLACED, TrashOrigin
from orchestr8.backup.restic.messages import Repository
from orchestr8.backup.restic.runner import open_restic
from orchestr8.rpc.methods.volumes import CloneRequest, RebaseRequest, SnapshotReference, SnapshotRequest
from orchestr8.util.trees import remove_tree
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from orchestr8.worker.agent.host.volumes.linux import LinuxVolumes
from tests.support.backup.servers import RESTIC
from tests.support.seeds import seeds
from tests.support.units.restrictions import call_restricted
from tests.support.volumes.file_trees import FileFacts, describe_tree, generate_tree

CLASSES = {
    name: VolumeLayout(fs_type=name.removeprefix("local"), size_bytes=32 << 20) for name in ("local", BTRFS, EXT4)
}
SEEDS = seeds(int(os.environ.get("O8_TREE_SEEDS", "1")))
ORIGIN = TrashOrigin(volume="pv", reason=REPLACED)


def open_volumes(directory: Path) -> LinuxVolumes:
    volumes = LinuxVolumes(directory / "state", directory / "run")
    volumes.prepare()
    return volumes


@pytest.fixture
def volumes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LinuxVolumes]:
    monkeypatch.setenv("PATH", f"{RESTIC.parent}:{os.environ['PATH']}")
    yield open_volumes(tmp_path)
    unmount_below(tmp_path)
    remove_tree(tmp_path / "state")


async def copy_in_every_way(directory: Path, layout: VolumeLayout) -> dict[str, FileNotes]:
    """Copy the volume ``pv``, and return the name of each copy with the files that were left out of it."""
    volumes, left_out = open_volumes(directory), {}
    (directory / "cluster").mkdir()
    async with open_restic(Repository(address=str(directory), path="v", password="p4"), directory / "work") as restic:
        async with volumes.frozen("pv") as files:
            backup = await restic.back_up(Path(files.path), volume_uid="u", is_live_copy=not files.is_snapshot)
        async with volumes.stage("restored", layout) as staging:
            left_out["restored"] = backup.left_out + await restic.restore(backup.id, Path(staging.path))
            await staging.publish(ORIGIN)
    for name, destination in CLASSES.items():
        notes = []
        async with volumes.read("pv", notes.append) as chunks, volumes.write(f"moved-{name}", destination) as receiver:
            async for chunk in chunks:
                await receiver.send(chunk)
            left_out[f"moved-{name}"] = (await receiver.finish(ORIGIN)).left_out + notes[0].left_out
        assert not notes[0].changed
    left_out["clone"] = await volumes.disks.clone(CloneRequest(name="clone", layout=layout, source="pv"))
    return left_out


async def roll_back(directory: Path) -> None:
    volumes = open_volumes(directory)
    await volumes.disks.create_snapshot(SnapshotRequest(volume="pv", id="before"))
    files = Path(await volumes.ensure_directory("pv", make=False))
    for path in list(files.iterdir())[::2]:
        remove_tree(path) if stat.S_ISDIR(path.lstat().st_mode) else path.unlink()
    (files / "later").touch()
    await volumes.disks.roll_back(SnapshotReference(volume="pv", id="before"))


async def rebase(directory: Path) -> None:
    """Replace the data of ``pv`` with that of the volume ``restored``, as a rewind does."""
    volumes = open_volumes(directory)
    await volumes.remove(TrashOrigin(volume="restored", reason=DELETED))
    (entry,) = await volumes.trash.entries()
    await volumes.disks.rebase(RebaseRequest("pv", entry.id))
    await volumes.undelete("pv", entry.id, ORIGIN)
    assert not await volumes.trash.entries()


def scramble(files: Path, rng: random.Random) -> None:
    """Overwrite, lengthen, shorten or replace some of the regular files."""
    for path in [each for each in sorted(files.rglob("*")) if stat.S_ISREG(each.lstat().st_mode)]:
        size_bytes, change = path.stat().st_size, rng.randrange(5)
        if change == 0:
            os.truncate(path, rng.randrange(2 * size_bytes + 1))
        elif change == 1:
            path.unlink()
            rng.choice((os.mkfifo, os.mkdir, functools.partial(os.symlink, "/etc/passwd")))(path)
        elif change < 4:
            with path.open("r+b") as file:
                os.pwrite(file.fileno(), rng.randbytes(9_000), rng.randrange(size_bytes + 1))


def check_copy(step: str, original: dict[str, FileFacts], copy: dict[str, FileFacts], left_out: FileNotes) -> None:
    named = {note.path for note in left_out.examples}
    for path, facts in original.items():
        # Naming a file excuses only what no copy can promise: special files, and attributes of the top directory.
        if printable(path) in named and path == ".":
            assert copy[path][:2] == facts[:2], step
        elif printable(path) not in named or stat.S_ISREG(facts.mode) or stat.S_ISDIR(facts.mode):
            assert copy.get(path) == facts, f"{step}: {path!r}"
    assert copy.keys() <= original.keys(), step
    assert named <= set(map(printable, original)), step


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("storage_class", CLASSES)
async def test_each_step_reproduces_the_tree_or_names_what_it_left_out(volumes, tmp_path, storage_class, seed):
    async def describe(name: str) -> dict[str, FileFacts]:
        return describe_tree(Path(await volumes.ensure_directory(name, make=False)))

    layout = CLASSES[storage_class]
    files = Path(await volumes.ensure_directory("pv", make=True, layout=layout))
    generate_tree(files, seed * len(CLASSES) + list(CLASSES).index(storage_class))
    original = await describe("pv")

    for step, left_out in (await call_restricted(copy_in_every_way, tmp_path, layout)).items():
        check_copy(step, original, await describe(step), left_out)
    if layout.fs_type == BTRFS:
        await call_restricted(roll_back, tmp_path)
    assert await describe("pv") == original
    if layout.fs_type == BTRFS:
        restored = await describe("restored")
        scramble(files, random.Random(seed))
        await call_restricted(rebase, tmp_path)
        assert await describe("pv") == restored


@pytest.mark.parametrize("storage_class", ["local", BTRFS])
async def test_archive_is_read_from_a_snapshot_or_names_the_files_that_changed(volumes, storage_class):
    file = Path(await volumes.ensure_directory("pv", make=True, layout=CLASSES[storage_class]), "table")
    file.write_bytes(b"old!" * (1 << 20))  # more than the pipe holds, so tar has to wait
    os.utime(file, (0, 0))
    archive, notes = bytearray(), []
    async with volumes.read("pv", notes.append) as chunks:
        archive += await anext(chunks)
        with file.open("r+b") as rewritten:
            rewritten.write(b"new!" * (1 << 20))
        async for chunk in chunks:
            archive += chunk
    is_live = storage_class == "local"
    assert (b"new!" in archive, notes[0].changed.describe()) == (is_live, "table (rewritten)" if is_live else "")
