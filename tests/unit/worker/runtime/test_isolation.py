"""Tests of reading a container's limits from the kernel."""

from __future__ import annotations

from orchestr8.worker.cgroups import ControlGroup
from orchestr8.worker.runtime.isolation import ResourceLimits, are_limits_applied

UNUSED_PID = 2**22 + 1  # above the kernel's maximum


def test_process_that_exits_while_its_limits_are_read_has_none(monkeypatch, tmp_path):
    monkeypatch.setattr(ControlGroup, "of", lambda pid: ControlGroup.at(tmp_path))
    assert not are_limits_applied(UNUSED_PID, ResourceLimits(cpu_millis=100))
