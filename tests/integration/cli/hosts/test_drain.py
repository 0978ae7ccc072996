"""Compare `drain`, `cordon` and `uncordon` with kubectl's."""

from __future__ import annotations

import datetime as dt
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from orchestr8.api.cluster.drain import DrainDecision, DrainRules, decide
from orchestr8.api.well_known import PROXY_LABEL
from tests.support.apiserver.samples import PODS, pod
from tests.support.cli.drain import NODES, SYSTEM_NAMESPACE, owned, running_drains
from tests.support.cli.kubectl_comparison import BothPrograms, both


def node(name: str, **labels: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}}


async def with_nodes(two: BothPrograms) -> None:
    await two.put(NODES, node("w1", rack="1"))
    await two.put(NODES, node("w2", rack="1"))


async def test_a_node_is_cordoned_and_uncordoned(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await with_nodes(two)
        assert await two("cordon", "w1") == "node/w1 cordoned\n"
        assert await two("cordon", "w1") == "node/w1 already cordoned\n"
        assert await two("cordon", "-l", "rack=1") == "node/w1 already cordoned\nnode/w2 cordoned\n"
        assert await two("uncordon", "w1", "w2", "--dry-run=server")
        assert await two("uncordon", "w1", "w2") == "node/w1 uncordoned\nnode/w2 uncordoned\n"
        await two("cordon", "w1", "nope", fails=True)
        await two("cordon", fails=True)


@asynccontextmanager
async def draining(directory: Path) -> AsyncIterator[BothPrograms]:
    async with both(directory) as two:
        await two.theirs.request("POST", "/api/v1/namespaces", SYSTEM_NAMESPACE)
        async with running_drains(two.ours):
            yield two


async def test_drain_evicts_pods_that_have_a_controller(tmp_path: Path) -> None:
    async with draining(tmp_path) as two:
        await with_nodes(two)
        await two.put(PODS, owned("web", "ReplicaSet"))
        assert await two("drain", "w1", "--dry-run=client")
        before = two.ours.store.revision
        assert "evicting pod default/web (server dry run)\n" in await two("drain", "w1", "--dry-run=server")
        assert (await two.cli("drain", "w1", "--dry-run=server", "--disable-eviction")).exit_code == 0
        assert two.ours.store.revision == before
        assert await two("drain", "w1") == (
            "node/w1 cordoned\nevicting pod default/web\npod/web evicted\nnode/w1 drained\n"
        )
        await two.put(PODS, owned("web", "ReplicaSet"))
        assert "pod/web deleted" in await two("drain", "w1", "--disable-eviction", "--grace-period=0")


@pytest.mark.parametrize(("namespace", "stays"), [("kube-system", True), ("shop", False)])
def test_ingress_proxy_is_kept_and_does_not_block_a_drain(namespace: str, stays: bool) -> None:
    proxy = pod("ingress-w1", nodeName="w1", volumes=[{"name": "d", "emptyDir": {}}])
    proxy["metadata"] |= {"namespace": namespace, "labels": {PROXY_LABEL: "proxy"}}
    decision = decide(proxy, DrainRules(), dt.datetime.now(dt.UTC), lambda: False)
    assert (decision == DrainDecision(is_removed=False)) == stays


@pytest.mark.parametrize(
    ("document", "flag"),
    [
        (pod("alone", nodeName="w1"), "--force"),
        (owned("data", "ReplicaSet", volumes=[{"name": "d", "emptyDir": {}}]), "--delete-emptydir-data"),
        (owned("everywhere", "DaemonSet"), "--ignore-daemonsets"),
    ],
)
async def test_drain_requires_flags_for_bare_empty_dir_and_daemon_pods(
    tmp_path: Path, document: dict[str, Any], flag: str
) -> None:
    async with draining(tmp_path) as two:
        await with_nodes(two)
        template = {"metadata": {"labels": {"app": "o"}}, "spec": pod()["spec"]}
        spec = {"selector": {"matchLabels": {"app": "o"}}, "template": template}
        daemon_set = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "o"}, "spec": spec}
        await two.put("/apis/apps/v1/namespaces/default/daemonsets", daemon_set)
        await two.put(PODS, document)
        await two("drain", "w1", fails=True)
        assert flag in (await two.cli("drain", "w1")).stderr
        await two("drain", "w1", flag)


async def test_drain_names_the_budget_that_blocks_an_eviction(tmp_path: Path) -> None:
    async with draining(tmp_path) as two:
        await with_nodes(two)
        budget = {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}
        document = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "b"}, "spec": budget}
        await two.put("/apis/policy/v1/namespaces/default/poddisruptionbudgets", document)
        await two.put(PODS, owned("web", "ReplicaSet"))
        ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        await two.patch(f"{PODS}/web/status", {"status": ready})
        why = "The disruption budget b needs 1 healthy pods and has 1 currently"
        assert f"cannot evict pod default/web yet: {why}\n" in (await two.cli("drain", "w1", "--dry-run=server")).stderr
        result = await two.cli("drain", "w1", "--timeout=1s")
        assert result.exit_code == 7
        assert f"cannot evict pod default/web yet: {why}\n" in result.stderr
        assert f"error: timed out waiting for default/web ({why})\n" in result.stderr
