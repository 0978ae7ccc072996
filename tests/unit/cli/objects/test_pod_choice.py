"""Tests of which of a workload's pods a command uses."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from orchestr8.api.well_known import DEPLOYMENT_REVISION
from orchestr8.cli.deps import BlockingClock
from orchestr8.cli.objects.workloads.pods import current_pods, find_pod
from orchestr8.errors import NotFound


def pod(name: str) -> dict[str, Any]:
    """Return a running pod for a name such as ``2-ready``, which starts with its revision."""
    revision, state = name.split("-")
    metadata = {"name": name, "ownerReferences": [{"kind": "ReplicaSet", "name": revision}]}
    conditions = [{"type": "Ready", "status": str(state != "starting")}]
    deletion = {"deletionTimestamp": "2026-01-01T00:00:00Z"} if state == "terminating" else {}
    return {"metadata": metadata | deletion, "status": {"phase": "Running", "conditions": conditions}}


def cluster_with(names: str) -> Any:
    def get(item: Any) -> dict[str, Any]:
        metadata = {"annotations": {DEPLOYMENT_REVISION: item.name}}
        return {"kind": "Deployment", "metadata": metadata, "spec": {"selector": {"matchLabels": {"app": "web"}}}}

    pods = list(map(pod, names.split()))
    return SimpleNamespace(
        clock=BlockingClock(),
        namespace="n",
        find=lambda kind: SimpleNamespace(kind=kind, is_application=False),
        get=get,
        list=lambda *_, **__: pods,
    )


@pytest.mark.parametrize(
    ("pods", "chosen", "logged"),
    [
        ("9-ready 10-ready 8-ready", "10-ready", "10-ready"),
        ("1-terminating 2-starting", "2-starting", "2-starting"),
        ("2-starting 1-ready", "1-ready", "2-starting 1-ready"),
        ("2-terminating 1-ready", "1-ready", "1-ready"),
    ],
)
def test_ready_pod_of_the_newest_revision_is_preferred(pods: str, chosen: str, logged: str) -> None:
    cluster = cluster_with(pods)
    assert find_pod(cluster, "deploy/web")[0] == pod(chosen)
    assert current_pods(cluster, cluster.list()) == list(map(pod, logged.split()))


def test_terminating_pod_is_never_chosen() -> None:
    with pytest.raises(NotFound, match="1 terminating"):
        find_pod(cluster_with("1-terminating"), "deploy/web")
