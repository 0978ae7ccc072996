"""Tests of walking, measuring and removing trees that are very deep or are being changed."""

from __future__ import annotations

import ctypes
import errno
import os
from types import SimpleNamespace

import pytest

from orchestr8.util import syscalls
from orchestr8.util.confinement import ConfinedDirectory, ConfinedView
from orchestr8.util.trees import disk_bytes, list_tree, make_directories, remove_tree, temporary_directory
from tests.support.volumes.deep_trees import DEPTH, nest_directories


def create_files(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)


def test_tree_beyond_the_recursion_and_path_limits_is_measured_and_removed(tmp_path):
    with temporary_directory(parent=tmp_path) as root:
        nest_directories(root, name="directory", content=os.urandom(1 << 20))
        descriptors = len(os.listdir("/proc/self/fd"))
        with ConfinedDirectory(root) as tree:
            entries = tree.walk()
            assert len(next(entries).parents) == DEPTH
            assert len(os.listdir("/proc/self/fd")) <= descriptors + 3
            assert sum(entry.is_directory for entry in entries) == DEPTH
        assert disk_bytes(root) >= 1 << 20
    assert list(tmp_path.iterdir()) == []


def test_deep_directories_are_created(tmp_path):
    with temporary_directory(parent=tmp_path) as root:
        make_directories(deepest := root / ("d/" * DEPTH))
        assert deepest.is_dir()


def test_listing_has_each_directory_after_its_contents_and_follows_no_link(tmp_path):
    create_files(tmp_path, "tree/a/b/file", "outside/marker")
    (tmp_path / "tree/a/b/link").symlink_to(tmp_path / "outside")
    found = [str(each.relative_to(tmp_path / "tree")) for each in list_tree(tmp_path / "tree")]
    assert (sorted(found[:2]), found[2:]) == (["a/b/file", "a/b/link"], ["a/b", "a"])
    assert list_tree(tmp_path / "missing") == []


def test_removal_follows_no_link(tmp_path):
    create_files(tmp_path, "tree/a/file", "outside/marker")
    for link in ("tree/a/link", "link"):
        (tmp_path / link).symlink_to(tmp_path / "outside")
    (tmp_path / "tree/a").chmod(0o555)
    for name in ("tree", "link", "missing", "missing/too"):
        remove_tree(tmp_path / name)
    assert list_tree(tmp_path) == [tmp_path / "outside/marker", tmp_path / "outside"]


def test_walk_skips_a_directory_that_became_a_link_after_it_was_listed(tmp_path):
    create_files(tmp_path, "tree/a/file", "tree/b/file", "outside/marker")
    with ConfinedDirectory(tmp_path / "tree") as tree:
        entries = tree.walk()
        (first,) = next(entries).parents
        other = tmp_path / "tree" / {"a": "b", "b": "a"}[first]
        remove_tree(other)
        other.symlink_to(tmp_path / "outside")
        assert [entry.relative_path for entry in entries] == [first]


def test_walk_does_not_climb_out_when_its_directory_is_moved_up(tmp_path):
    """After the move, three steps through ".." would end two levels above the tree."""
    create_files(tmp_path, "top/tree/a/b/c/file")
    root = tmp_path / "top/tree"
    inside = {each.stat().st_ino for each in (root, root / "a", root / "a/b")}
    with ConfinedDirectory(root) as tree:
        entries = tree.walk()
        next(entries)
        (root / "a/b/c").rename(root / "c")
        assert {os.fstat(entry.parent).st_ino for entry in entries} == inside


def test_walk_continues_after_its_parents_are_replaced(tmp_path):
    create_files(tmp_path, "tree/a/b/c/file", "tree/z/b/c/file", "outside/b/c/marker")
    root = tmp_path / "tree"
    with ConfinedDirectory(root) as tree:
        entries = tree.walk()
        first = next(entries).parents[0]
        (root / first / "b/c").rename(root / "moved")
        remove_tree(root / first)
        (root / first).symlink_to(tmp_path / "outside")
        other = {"a": "z", "z": "a"}[first]
        assert [each.relative_path for each in entries] == [f"{other}/b/c/file", f"{other}/b/c", f"{other}/b", other]


def fail_system_calls(monkeypatch, number, results):
    def syscall(*arguments):
        ctypes.set_errno(number)
        return results.pop(0)

    monkeypatch.setattr(syscalls, "libc", SimpleNamespace(syscall=syscall))


def test_path_is_resolved_again_after_a_concurrent_mount(tmp_path, monkeypatch):
    fail_system_calls(monkeypatch, errno.EAGAIN, [-1, -1, 7])
    with ConfinedDirectory(tmp_path) as directory:
        assert directory.open("link-to-a-sibling") == 7


def test_view_fails_closed_on_an_old_kernel(tmp_path, monkeypatch):
    fail_system_calls(monkeypatch, errno.ENOSYS, [-1])
    with pytest.raises(OSError, match=r"cannot confine a program to the volume .* Linux 5\.14"):
        ConfinedView(tmp_path, writable=False)
