"""Tests that a unit test cannot start a program just because this machine happens to have it."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
import trio

# Every Debian system has this program, but it is not on the guard's list.
UNLISTED = "/usr/bin/tac"


@pytest.mark.parametrize("program", ["tac", UNLISTED])
def test_an_unlisted_program_fails_the_test(program):
    with pytest.raises(pytest.fail.Exception, match=r"does not install \S*/tac: move this test"):
        subprocess.run([program, "--version"], check=False)


async def test_trio_and_posix_spawn_are_guarded_too():
    with pytest.raises(pytest.fail.Exception):
        await trio.lowlevel.open_process([UNLISTED, "--version"])
    with pytest.raises(pytest.fail.Exception):
        os.posix_spawn(UNLISTED, ["tac", "--version"], {})


def test_a_child_does_not_find_an_unlisted_program():
    assert subprocess.run(["sh", "-c", "command -v cat"], capture_output=True).returncode == 0
    assert subprocess.run(["sh", "-c", "command -v tac"], capture_output=True).returncode != 0


def test_python_and_the_scripts_of_a_test_may_run(tmp_path):
    (tmp_path / "script").write_text("#!/bin/sh\necho ran\n")
    (tmp_path / "script").chmod(0o755)
    assert subprocess.check_output([tmp_path / "script"]) == b"ran\n"
    assert subprocess.check_output([sys.executable, "-c", "print('ran')"]) == b"ran\n"
