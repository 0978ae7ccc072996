"""Tests of when plugin support starts."""

from __future__ import annotations

import subprocess
import sys

import pytest

from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins.directory import claimed


@pytest.mark.slow
def test_worker_imports_neither_grpc_nor_the_plugin_code_at_startup():
    script = "import sys, orchestr8.worker.main; print(*sys.modules)"
    modules = set(subprocess.check_output([sys.executable, "-c", script], text=True).split())
    assert "orchestr8.worker.agent.plugins.manager" in modules
    assert not modules & {"h2", "orchestr8.worker.grpc", "orchestr8.worker.agent.plugins.running"}


def test_directory_of_a_kubelet_is_left_alone(tmp_path):
    (tmp_path / "cpu_manager_state").touch()
    with pytest.raises(VolumeFailed, match=r"set worker\.kubelet_dir"), claimed(tmp_path):
        pass
    assert [each.name for each in tmp_path.iterdir()] == ["cpu_manager_state"]
