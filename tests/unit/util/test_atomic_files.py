"""Tests of replacing files and symlinks."""

import os
from pathlib import Path

import pytest

from orchestr8.util.atomic_files import replace_file, replace_symlink, replacing


def test_the_mode_ignores_the_umask(tmp_path):
    before = os.umask(0o077)
    try:
        replace_file(tmp_path / "unit", b"text")
    finally:
        os.umask(before)
    assert (tmp_path / "unit").stat().st_mode & 0o777 == 0o644


def test_an_interrupted_write_leaves_only_the_old_file(tmp_path):
    replace_file(tmp_path / "state", b"old")
    with pytest.raises(KeyboardInterrupt), replacing(tmp_path / "state", 0o600) as file:
        file.write(b"half")
        raise KeyboardInterrupt
    assert {each.name: each.read_bytes() for each in tmp_path.iterdir()} == {"state": b"old"}


@pytest.mark.parametrize(("is_durable", "expected"), [(True, [(".state.new", 3), ("", True)]), (False, [])])
def test_the_content_is_flushed_before_the_rename_and_the_directory_after_it(
    tmp_path, monkeypatch, is_durable, expected
):
    def fsync(descriptor):
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        synced.append(("", (path / "state").exists()) if path.is_dir() else (path.name, path.stat().st_size))

    synced = []
    monkeypatch.setattr(os, "fsync", fsync)
    replace_file(tmp_path / "state", b"new", is_durable=is_durable)
    assert synced == expected


def test_a_symlink_with_the_longest_name_of_a_key_is_retargeted(tmp_path):
    link = tmp_path / ("k" * 253)
    for target in ("old", "new"):
        replace_symlink(link, target)
    assert [(each.name, str(each.readlink())) for each in tmp_path.iterdir()] == [(link.name, "new")]
