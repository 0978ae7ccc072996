"""Test of the demo: it runs every step, keeps the cluster running on request, and cleans up."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.cluster.lab import record

ROOT = Path(__file__).resolve().parents[2]


def demo(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tests.demo", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=900)


def test_demo_runs_all_steps_serves_kubectl_and_cleans_up() -> None:
    assert record.kept("demo") == [], "a demo cluster is already running: run `make demo-down` to remove it"
    try:
        result = demo("up", "--keep")
        assert result.returncode == 0, result.stdout + result.stderr
        steps = re.findall(r"^ *(\d+)\. .+\n    done in \d+\.\d\d s$", result.stdout, re.MULTILINE)
        assert steps == [str(number) for number in range(1, 10)]
        assert "; 0 failed" in result.stdout
        kubeconfig, kubectl = re.findall(r"KUBECONFIG=(\S+/kubeconfig)\n *(\S+/kubectl) get pods", result.stdout)[0]
        pods = subprocess.run(
            [kubectl, "get", "pods", "--no-headers"],
            env={**os.environ, "KUBECONFIG": kubeconfig},
            capture_output=True,
            text=True,
            check=True,
        )
        assert [line.split()[2] for line in pods.stdout.splitlines()] == ["Running"] * 3
    finally:
        ended = demo("down")
    assert ended.returncode == 0, ended.stderr
    assert "Removed the demo cluster. No processes," in ended.stdout
    assert demo("down").stdout == "No demo cluster is running.\n"
