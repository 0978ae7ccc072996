"""Tests of the script that DRBD's kernel module runs."""

from __future__ import annotations

import subprocess

import pytest

from orchestr8.worker.agent.host.volumes.drbd import handler
from orchestr8.worker.agent.host.volumes.drbd.device import DrbdDevice


@pytest.fixture
def parameter(tmp_path_factory, monkeypatch):
    """Stands in for the module's parameter. The directory has a short path, because the parameter is short."""
    path = tmp_path_factory.mktemp("d") / "parameter"
    monkeypatch.setattr(handler, "_PARAMETER", path)
    monkeypatch.setattr(handler, "_DEFAULT", "/bin/echo")
    return path


def call(parameter, *arguments):
    done = subprocess.run([parameter.read_text(), *arguments], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout


def test_a_device_may_write_alone_once_and_only_during_its_grant(parameter):
    fence = handler.FenceHandler(parameter.parent, parameter.parent)
    fence.install()
    with fence.granting(DrbdDevice(0)):
        pass
    assert call(parameter, "fence-peer", "orchestr8-7500") == (1, "")
    with fence.granting(DrbdDevice(0)):
        assert call(parameter, "fence-peer", "orchestr8-7501") == (1, "")
        assert call(parameter, "fence-peer", "orchestr8-7500") == (4, "")
        assert call(parameter, "fence-peer", "orchestr8-7500") == (1, "")


def test_resyncs_are_allowed_and_other_devices_keep_their_handler(parameter):
    fence = handler.FenceHandler(parameter.parent, parameter.parent)
    fence.install()
    assert call(parameter, "before-resync-target", "minor-7755") == (0, "")
    assert call(parameter, "before-resync-target", "minor-0") == (0, "before-resync-target minor-0\n")
    assert call(parameter, "fence-peer", "r0") == (0, "fence-peer r0\n")
    fence.uninstall()
    assert parameter.read_text() == "/bin/echo"
