"""Tests that PKI files are written atomically, are private, and are owned by the user who must read them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from orchestr8.pki.files import write_private

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
OTHER = 65534


@as_root
def test_files_written_by_root_belong_to_the_state_directory_owner(tmp_path: Path) -> None:
    os.chown(tmp_path, OTHER, OTHER)
    write_private(tmp_path / "bootstrap-tokens" / "a.json", b"{}")
    for created in (tmp_path / "bootstrap-tokens", tmp_path / "bootstrap-tokens" / "a.json"):
        assert (created.stat().st_uid, created.stat().st_gid) == (OTHER, OTHER)


def test_file_is_private_and_its_ancestor_directories_are_traversable(tmp_path: Path) -> None:
    before = os.umask(0o077)
    try:
        write_private(tmp_path / "orchestr8" / "master" / "pki" / "ca.key", b"secret")
    finally:
        os.umask(before)
    modes = [path.stat().st_mode & 0o777 for path in sorted((tmp_path / "orchestr8").rglob("*"))]
    assert (tmp_path / "orchestr8").stat().st_mode & 0o777 == 0o755
    assert modes == [0o755, 0o700, 0o600]


def test_symlink_at_the_temporary_path_is_not_followed(tmp_path: Path) -> None:
    victim = tmp_path / "victim"
    victim.write_text("untouched")
    (tmp_path / ".tls.key.new").symlink_to(victim)
    write_private(tmp_path / "tls.key", b"secret")
    assert victim.read_text() == "untouched"
    assert (tmp_path / "tls.key").read_bytes() == b"secret"
    assert not (tmp_path / "tls.key").is_symlink()
