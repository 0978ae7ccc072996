"""Tests that the shim counts only the faults of the current test."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.faults.shim import Shim

_SYNC = "import os, sys; os.fsync(os.open(sys.argv[1], os.O_RDONLY))"


def test_faults_from_an_earlier_test_are_not_counted(tmp_path: Path) -> None:
    shim = Shim(tmp_path, "m1")
    shim.slow_fsync(1)
    subprocess.run([*shim.prefix, sys.executable, "-c", _SYNC, str(tmp_path)], check=True)
    assert shim.seen("delay") == 1
    shim.calm()
    shim.slow_fsync(1)
    with pytest.raises(AssertionError, match="never happened"):
        shim.seen("delay")
