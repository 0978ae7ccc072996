"""Tests that fault points do nothing until armed, and that a real process then dies exactly at that point."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import trio

from orchestr8.raft import faultpoints
from orchestr8.raft.files.disk import UNFINISHED
from tests.simulation.faultpoints import POINTS, arm_process

_WRITE_TWO_FILES = """
import sys, trio
from pathlib import Path
from orchestr8.raft.files.disk import DirectoryDisk
from tests.simulation.faultpoints import POINTS, arm_process

async def write(folder):
    async with DirectoryDisk(folder) as disk:
        await disk.replace("one", [b"1"])
        await disk.replace("two", [b"2"])

arm_process(sys.argv[2:])
trio.run(write, Path(sys.argv[1]))
"""


def test_every_fault_point_exists_in_the_code() -> None:
    code = "".join(path.read_text() for path in Path(faultpoints.__file__).parent.rglob("*.py"))
    assert [point for point in POINTS if code.count(f'"{point}"') < 2] == []


async def test_unarmed_points_do_nothing() -> None:
    faultpoints.arm(None)
    with trio.fail_after(60):
        await faultpoints.reach("before_claim", "m1")
    faultpoints.reach_in_thread("before_rename")


def test_process_dies_at_the_armed_point(tmp_path: Path) -> None:
    ended = subprocess.run([sys.executable, "-c", _WRITE_TWO_FILES, tmp_path, "before_rename@2=exit"], check=False)
    assert ended.returncode == 137
    assert sorted(path.name for path in tmp_path.iterdir()) == ["one", "two" + UNFINISHED]


def test_misspelt_point_is_rejected() -> None:
    with pytest.raises(ValueError, match="before_jounal_sync=exit: want POINT"):
        arm_process(["before_jounal_sync=exit"])
