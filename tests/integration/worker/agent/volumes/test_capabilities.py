"""Tests that the capabilities of the worker's systemd unit are enough to pass test_disk.py."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests import ROOT


def test_unit_capabilities_suffice_for_volume_operations() -> None:
    unit = (ROOT / "systemd/orchestr8-worker.service").read_text().splitlines()
    lines = [line.partition("=")[2] for line in unit if line.startswith("CapabilityBoundingSet=")]
    rights = [name.removeprefix("CAP_").lower() for line in lines for name in line.split()]
    bounded = ["setpriv", f"--bounding-set=-all,{','.join(f'+{name}' for name in rights)}", "--no-new-privs"]
    tests = Path(__file__).with_name("test_disk.py")
    done = subprocess.run(
        [*bounded, sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(tests)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-3000:]
