"""The copy of a Docker volume, which needs root for owners and devices."""

from __future__ import annotations

import mmap
import os
import threading
from pathlib import Path

import pytest

from orchestr8.cli.applications.compose.from_docker import mirror
from orchestr8.cli.applications.compose.from_docker.mirror import TreeMirror
from orchestr8.util.trees import remove_tree
from tests.support.seeds import seeds
from tests.support.volumes.file_trees import describe_tree, generate_tree


@pytest.fixture
def trees(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Path, Path, TreeMirror]:
    """Files count as settled at once, so that later rounds skip as many as they may."""
    monkeypatch.setattr(mirror, "_SETTLED_NS", 0)
    # A flush of the machine's whole disk would wait for every other test.
    monkeypatch.setattr(mirror, "sync_file_system", _flush_files)
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    return source, target, TreeMirror(source, target)


def _flush_files(directory: Path) -> None:
    for path in directory.glob("mapped"):
        with path.open("rb") as file:
            os.fsync(file.fileno())


def finish(source: Path, target: Path, copier: TreeMirror) -> None:
    copier.run_round(is_live=False)
    assert copier.run_round(is_live=False).changes == 0
    assert describe_tree(target) == describe_tree(source)


@pytest.mark.parametrize("seed", seeds(4))
def test_any_tree_becomes_any_other(trees: tuple[Path, Path, TreeMirror], seed: int) -> None:
    source, target, copier = trees
    generate_tree(source, seed)
    finish(source, target, copier)
    for each in list(source.iterdir()):
        remove_tree(each)
    generate_tree(source, seed + 100)
    finish(source, target, copier)


def test_the_last_round_finds_every_kind_of_change_and_reads_nothing_else(trees: tuple[Path, Path, TreeMirror]) -> None:
    source, target, copier = trees
    for name in ("same-time", "deleted", "split", "joined", "other", "shrunk", "mode", "becomes-directory"):
        (source / name).write_bytes(name.encode() * 1000)
    (source / "unchanged").write_bytes(b"x" * (4 << 20))
    os.link(source / "split", source / "split-too")
    finish(source, target, copier)

    before = (source / "same-time").stat()
    with (source / "same-time").open("r+b") as file:
        file.write(b"changed")
    os.utime(source / "same-time", ns=(before.st_atime_ns, before.st_mtime_ns))
    for name in ("deleted", "split-too", "joined", "becomes-directory"):
        (source / name).unlink()
    (source / "split-too").write_text("its own file")
    os.link(source / "other", source / "joined")
    (source / "becomes-directory").mkdir()
    os.truncate(source / "shrunk", 5)
    (source / "mode").chmod(0o4711)
    assert copier.run_round(is_live=False).read_bytes < 1 << 20
    assert describe_tree(target) == describe_tree(source)


def test_a_write_through_a_memory_mapping_is_copied(trees: tuple[Path, Path, TreeMirror]) -> None:
    source, target, copier = trees
    (source / "mapped").write_bytes(bytes(4096))
    with (source / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:3] = b"one"
        for _ in range(3):
            copier.run_round(is_live=True)
        memory[:3] = b"two"
    finish(source, target, copier)


def test_a_damaged_copy_fails_the_verification(trees: tuple[Path, Path, TreeMirror]) -> None:
    source, target, copier = trees
    (source / "file").write_text("right")
    copier.run_round(is_live=False)
    status = (target / "file").stat()
    (target / "file").write_text("wrong")
    os.utime(target / "file", ns=(status.st_atime_ns, status.st_mtime_ns))
    result = copier.run_round(is_live=False)
    assert result.changes and result.example == "file"


def test_symlinks_that_a_container_plants_lead_nowhere(trees: tuple[Path, Path, TreeMirror], tmp_path: Path) -> None:
    source, target, copier = trees
    (outside := tmp_path / "outside").mkdir()
    (outside / "file").write_text("the host's")
    before, stopped = describe_tree(outside), threading.Event()

    def swap() -> None:
        while not stopped.is_set():
            for name, link in (("directory", outside), ("file", outside / "file")):
                remove_tree(source / name)
                (source / name).symlink_to(link)
            for name in ("directory", "file"):
                (source / name).unlink()
            (source / "directory").mkdir()
            for name in ("directory/file", "file"):
                (source / name).write_text("the container's")

    (container := threading.Thread(target=swap)).start()
    try:
        for _ in range(1000):
            copier.run_round(is_live=True)
            copies = [each for each in (target / "file", target / "directory/file") if each.resolve() == each]
            assert "the host's" not in [each.read_text() for each in copies if each.is_file()]
    finally:
        stopped.set()
        container.join()
    assert describe_tree(outside) == before
    finish(source, target, copier)
