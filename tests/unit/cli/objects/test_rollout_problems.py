"""Tests that waiting for a rollout explains why pods are not running, and stops on a persistent problem."""

from __future__ import annotations

import json

import pytest

from orchestr8.cli.objects.workloads import rollouts
from tests.support.cli.verbs import DEPLOYMENTS, deployment, replica_set

WHY = "/orchestr8/v1/why/default/web-2-a"
PROBLEM = {
    "reason": "ImagePullBackOff",
    "cause": "container web: its image cannot be fetched",
    "hurts": "pod default/web-2-a",
    "remedy": "correct the image's name",
    "lasting": True,
}


@pytest.fixture
def stuck(api):
    """A Deployment whose pods cannot start, in both its current and its previous revision."""
    owner = api.put(f"{DEPLOYMENTS}/web", deployment(availableReplicas=0))["metadata"]["uid"]
    for revision in (1, 2):
        made = replica_set(revision, "web", owner)
        made["metadata"]["labels"]["pod-template-hash"] = f"h{revision}"
        api.put(f"/apis/apps/v1/namespaces/default/replicasets/web-{revision}", made)
        labels = {"app": "web", "pod-template-hash": f"h{revision}"}
        pod = {"kind": "Pod", "metadata": {"name": f"web-{revision}-a", "namespace": "default", "labels": labels}}
        api.put(f"/api/v1/namespaces/default/pods/web-{revision}-a", pod)


def test_persistent_problem_fails_the_wait_with_its_cause(cli, api, stuck, monkeypatch):
    monkeypatch.setattr(rollouts, "_CHECK_SECONDS", 0.0)
    monkeypatch.setattr(rollouts, "_PERSISTENT_SECONDS", 0.0)
    api.canned[("GET", WHY)] = (200, {"problem": PROBLEM})
    result = cli("rollout status web")
    assert result.exit_code == 1
    assert f"{PROBLEM['hurts']}: {PROBLEM['cause']}" in result.stderr and PROBLEM["remedy"] in result.stderr


def test_transient_problem_is_reported_at_the_timeout(cli, api, stuck):
    api.canned[("GET", WHY)] = (200, {"problem": {**PROBLEM, "lasting": False}})
    result = cli("rollout status deploy/web --timeout 0s")
    assert result.exit_code == 7 and PROBLEM["cause"] in result.stderr


@pytest.mark.parametrize(
    ("status", "exit_code", "text"),
    [
        ({"phase": "Pending"}, 7, PROBLEM["cause"]),
        ({"phase": "Failed"}, 1, "pod web-2-a has failed"),
        ({"phase": "Succeeded"}, 0, "pod web-2-a has succeeded"),
        ({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}, 0, "pod web-2-a is ready"),
    ],
)
def test_apply_waits_for_a_pod_without_a_workload(cli, api, tmp_path, status, exit_code, text):
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web-2-a", "namespace": "default"}}
    (tmp_path / "pod.json").write_text(json.dumps(pod))
    for method in ("GET", "PATCH"):
        api.canned[(method, "/api/v1/namespaces/default/pods/web-2-a")] = (200, {**pod, "status": status})
    api.canned[("GET", WHY)] = (200, {"problem": PROBLEM})
    result = cli(f"apply -f {tmp_path}/pod.json --wait --timeout 0s")
    assert result.exit_code == exit_code and text in result.stdout + result.stderr


def test_progress_has_no_cause_if_the_master_finds_no_problem(cli, api, stuck):
    api.canned[("GET", WHY)] = (200, {"text": "Bound"})
    result = cli("rollout status deploy/web --timeout 0s")
    assert result.exit_code == 7 and "0 of 3 new replicas available" in result.stderr


def test_rollout_needs_no_kind_if_the_name_is_unambiguous(cli, api):
    api.put(f"{DEPLOYMENTS}/web", deployment())
    assert "rolled out" in cli.ok("rollout status web")
    stderr = cli("rollout status wob").stderr
    assert "no Deployment, StatefulSet or DaemonSet named wob" in stderr and len(stderr) < 300
    api.put("/apis/apps/v1/namespaces/default/daemonsets/web", {"kind": "DaemonSet", "metadata": {"name": "web"}})
    assert "specify deployment.apps/web or daemonset.apps/web" in cli("rollout status web").stderr
