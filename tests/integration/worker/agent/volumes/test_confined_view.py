"""Tests of the mount that confines a program to a volume. They need root."""

from __future__ import annotations

import os
import stat
from pathlib import Path

import pytest

from orchestr8.util.async_programs import open_confined_view, run_program


@pytest.mark.parametrize("path", ["link/marker", "inside/../../marker", "../marker", "device"])
@pytest.mark.parametrize("writable", [False, True])
async def test_program_in_a_view_reaches_nothing_outside(path: str, writable: bool, tmp_path: Path) -> None:
    root = tmp_path / "volume"
    (root / "inside").mkdir(parents=True)
    (root / "inside/file").write_text("own")
    (tmp_path / "marker").write_text("marker")
    (root / "link").symlink_to(tmp_path)
    os.mknod(root / "device", stat.S_IFCHR | 0o600, os.stat("/dev/zero").st_rdev)
    command = ["head", "--quiet", "--bytes=6", "inside/file", path]
    assert len((await run_program(command, seconds=60, cwd=root)).stdout) == 9, "it works without the view"
    async with open_confined_view(root, writable=writable) as view:
        assert (await run_program(command, seconds=60, **view.program_options())).stdout == b"own"
        await run_program(["touch", "new", "link/new", "../new"], seconds=60, **view.program_options())
    assert ((root / "new").exists(), (tmp_path / "new").exists()) == (writable, False)
