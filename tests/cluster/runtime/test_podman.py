"""Tests of the runtime with a real Podman on its own host."""

from __future__ import annotations

import json
import sys

import pytest

from tests.cluster.lab import Host
from tests.cluster.lab.host import USES_CONDA_CRUN
from tests.cluster.runtime.conftest import ROOT, SOCKET, RunInside


def test_podman_meets_the_runtime_contract(run_inside: RunInside) -> None:
    run_inside("tests/unit/worker/runtime/test_contract.py")


def test_podman_meets_the_image_contract(run_inside: RunInside) -> None:
    run_inside("tests/unit/worker/runtime/test_images_contract.py")


def test_podman_specific_behaviour(run_inside: RunInside) -> None:
    run_inside("tests/cluster/runtime/inside/real.py")


def test_leftovers_of_an_interrupted_podman_are_removed(run_inside: RunInside) -> None:
    run_inside("tests/cluster/runtime/inside/leftovers.py")


def test_sandboxes_without_an_infra_container(run_inside: RunInside) -> None:
    run_inside("tests/cluster/runtime/inside/sandboxes.py")


def test_service_exits_on_an_idle_node(run_inside: RunInside) -> None:
    run_inside("tests/cluster/runtime/inside/idle.py")


def test_full_agent_with_podman_and_kernel_networking(run_inside: RunInside) -> None:
    # conda-forge builds crun without open_tree(2), so even `podman run --uidmap` fails with it.
    run_inside("tests/cluster/runtime/inside/node.py", "not user_namespace" if USES_CONDA_CRUN else "")


@pytest.mark.parametrize("kind", ["pinned", "infra"])
def test_power_cut_marks_containers_exited_and_the_sandbox_restarts(podman_host: Host, kind: str) -> None:
    def step(name: str) -> dict[str, object]:
        command = [sys.executable, "-m", "tests.cluster.runtime.inside.power", name, SOCKET, kind]
        report = json.loads(podman_host.run(command, cwd=str(ROOT)).stdout)
        assert isinstance(report, dict)
        return report

    before = step("start")
    assert before["phase"] == "running"
    podman_host.power_off()
    podman_host.boot()
    after = step("look")
    assert after["id"] == before["id"]
    assert (after["phase"], after["exit_code"], after["netns"]) == ("exited", -1, "")
    again = step("again")
    assert again["phase"] == "running"
