"""Tests of adapting CDI files to the host's Podman."""

from __future__ import annotations

import json
import os

import pytest

from orchestr8.worker.agent.host import devices
from orchestr8.worker.agent.host.cdi import adapt_devices
from orchestr8.worker.agent.host.devices import HostDevices
from orchestr8.worker.agent.pods.devices import inventory

GPU = b"""
cdiVersion: 0.7.0
kind: nvidia.com/gpu
devices:
  - name: "0"
    containerEdits: {deviceNodes: [{path: /dev/nvidia0}], additionalGids: [44]}
containerEdits: {env: [A=b], additionalGids: [0, 105]}
"""


@pytest.mark.parametrize("podman", ["4.3.1", "4.9.3", "5.0.3"])
@pytest.mark.parametrize("content", [GPU, b"\xef\xbb\xbf" + GPU.replace(b"\n", b"\r\n")])
def test_old_podman_gets_a_copy_and_the_groups_separately(podman, content):
    adapted = adapt_devices(["/dev/fuse", "nvidia.com/gpu=0"], {"/etc/cdi/nvidia.yaml": content}, podman)
    (copy,) = map(json.loads, adapted.copies.values())
    assert (adapted.devices, adapted.groups) == (("/dev/fuse", f"{copy.pop('kind')}=0"), (44, 105))
    device = {"name": "0", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia0"}]}}
    assert copy == {"cdiVersion": "0.5.0", "devices": [device], "containerEdits": {"env": ["A=b"]}}


def test_new_podman_reads_the_file_itself():
    assert adapt_devices(["nvidia.com/gpu=0"], {"f": GPU}, "5.4.2") == (("nvidia.com/gpu=0",), (), {})


def test_file_that_cannot_be_adapted_offers_no_devices_and_is_reported():
    files = {"f": GPU.replace(b"env: [A=b]", b"intelRdt: {closID: a}")}
    assert inventory({}, HostDevices(cdi=files), "4.3.1") == (
        {},
        ("f: Podman 4.3.1 supports neither CDI 0.7.0 nor intelRdt",),
    )


def test_only_regular_files_are_read(tmp_path, monkeypatch):
    os.mkfifo(tmp_path / "fifo.json")
    (tmp_path / "device.json").symlink_to("/dev/zero")
    (tmp_path / "gpu.yaml").write_bytes(GPU)
    monkeypatch.setattr(devices, "CDI_DIRECTORIES", (tmp_path,))
    assert devices.find_devices([]).cdi == {str(tmp_path / "gpu.yaml"): GPU}
