"""Tests that the capabilities and system calls of the worker's systemd unit are enough to pass test_disk.py."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests import ROOT
from tests.support.units.restrictions import restricted


def test_unit_capabilities_suffice_for_volume_operations() -> None:
    tests = Path(__file__).with_name("test_disk.py")
    done = subprocess.run(
        [*restricted(), sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(tests)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-3000:]
