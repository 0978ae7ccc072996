"""Tests of drains that users request: permissions, output, following and cancelling."""

from __future__ import annotations

import json

import pytest
import trio

from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.well_known import CORDONED_BY
from orchestr8.master.apiserver.messages import ClientCertificate
from tests.support.apiserver.samples import PODS, pod
from tests.support.drains import MERGE, cluster

DRAINS = "/orchestr8/v1/drains"
RBAC = "/apis/rbac.authorization.k8s.io/v1"
JO = ClientCertificate("jo", ())
AS_KUBECTL = {"nodes": ["get", "patch"], "pods": ["list"], "pods/eviction": ["create"]}


async def grant(hosts, permissions, user="jo"):
    rules = [{"apiGroups": [""], "resources": [name], "verbs": verbs} for name, verbs in permissions.items()]
    await hosts.api.request("POST", f"{RBAC}/clusterroles", {"metadata": {"name": "jo"}, "rules": rules})
    binding = {"roleRef": {"kind": "ClusterRole", "name": "jo"}, "subjects": [{"kind": "User", "name": user}]}
    await hosts.api.request("POST", f"{RBAC}/clusterrolebindings", {"metadata": {"name": "jo"}, **binding})


async def block_evictions(hosts):
    budget = {"metadata": {"name": "b"}, "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}}
    await hosts.api.request("POST", "/apis/policy/v1/namespaces/default/poddisruptionbudgets", budget)
    ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    await hosts.api.request("PATCH", f"{PODS}/web/status", {"status": ready}, content_type=MERGE)


@pytest.mark.parametrize(
    ("missing", "options", "code"),
    [
        ("", {}, None),
        ("", {"reboot": True}, 403),
        ("", {"disableEviction": True}, 403),
        ("", {"window": "2026-01-01T00:00:00Z"}, 400),
        ("nodes", {}, 403),
        ("pods", {}, 403),
        ("pods/eviction", {}, 403),
    ],
)
async def test_a_drain_has_the_permissions_of_its_requester(tmp_path, missing, options, code):
    async with cluster(tmp_path) as hosts:
        await grant(hosts, {name: verbs for name, verbs in AS_KUBECTL.items() if name != missing})
        answer = await hosts.api.call("POST", DRAINS, {"nodes": ["w1"], **options}, who=JO)
        last = json.loads(answer.body.splitlines()[-1])
        assert last.get("error", last).get("code") == code
        assert (len(hosts.api.store.view().pods_on("w1")), hosts.asked) == (1 if code else 0, [])


async def test_users_see_only_their_own_drains(tmp_path):
    async with cluster(tmp_path) as hosts:
        await hosts.cli("drain w1")
        assert len((await hosts.api.request("GET", DRAINS))["items"]) == 1
        assert await hosts.api.request("GET", DRAINS, who=JO) == {"supported": True, "items": []}


async def test_a_failure_on_one_node_does_not_stop_a_plain_drain(tmp_path):
    async with cluster(tmp_path) as hosts:
        await hosts.api.request("POST", PODS, pod("alone", nodeName="w1"))
        result = await hosts.cli("drain w1 w2 w1")
        assert (result.exit_code, result.stdout) == (1, "node/w1 cordoned\nnode/w2 cordoned\nnode/w2 drained\n")
        assert "Pods that declare no controller (use --force to override): default/alone" in result.stderr
        again = await hosts.cli("rollout follow node/w1")
        assert (again.exit_code, again.stdout) == (1, result.stdout)
        assert (await hosts.cli("drain w2 -o name")).stdout == "node/w2\nnode/w2\n"


async def test_a_pod_that_blocks_a_later_host_prevents_every_reboot(tmp_path):
    async with cluster(tmp_path) as hosts:
        await hosts.api.request("POST", PODS, pod("alone", nodeName="w2"))
        result = await hosts.cli("drain w1 w2 --reboot")
        assert (result.exit_code, hosts.asked, hosts.cordoned()) == (1, [], [])
        assert "default/alone" in result.stderr and "--force" in result.stderr


@pytest.mark.parametrize("before", ["", "cordon w1"])
async def test_a_blocked_reboot_stops_and_uncordons_only_its_own_cordon(tmp_path, before):
    async with cluster(tmp_path) as hosts:
        await block_evictions(hosts)
        if before:
            await hosts.cli(before)
        result = await hosts.cli("drain w1 w2 --reboot --timeout 0.5s")
        assert (result.exit_code, hosts.asked, hosts.cordoned()) == (7, [], ["w1"] if before else [])
        assert "The disruption budget b" in result.stderr and "Not started: w2" in result.stderr
        assert CORDONED_BY not in hosts.nodes()[0].metadata.annotations


@pytest.mark.parametrize(
    ("commands", "cordoned", "words"),
    [
        (["rollout cancel node/w1"], [], "was cancelled. Node w1 is uncordoned"),
        (["cordon w1", "rollout cancel node/w1"], ["w1"], "was cancelled"),
        (["uncordon w1"], [], "node w1 was uncordoned, which ends its drain"),
    ],
)
async def test_changing_ones_mind_during_a_reboot(tmp_path, commands, cordoned, words):
    async with cluster(tmp_path) as hosts, trio.open_nursery() as nursery:
        await block_evictions(hosts)
        nursery.start_soon(hosts.api.call, "POST", DRAINS, {"nodes": ["w1"], "reboot": True})
        await hosts.until_step("disruption budget")
        second = await hosts.cli("drain w2 --reboot --timeout 1s")
        assert "orchestr8 rollout cancel drain-w1-" in second.stderr
        assert second.exit_code == 7 and "timed out waiting for operation drain-w1-" in second.stderr
        for line in commands:
            assert (await hosts.cli(line)).exit_code == 0
        assert words in (await hosts.cli("rollout follow node/w1")).stderr
        assert (hosts.cordoned(), hosts.asked) == (cordoned, [])
        assert (await hosts.cli("rollout cancel node/w1")).exit_code == 3


async def test_a_drain_waits_for_a_build_without_an_operation(tmp_path):
    async with cluster(tmp_path) as hosts, trio.open_nursery() as nursery:
        build = pod("build-x", nodeName="w1")
        build["metadata"]["labels"] = {BUILD_LABEL: "true"}
        await hosts.api.request("POST", PODS, build)
        assert (await hosts.api.request("POST", f"{DRAINS}?dryRun=All", {"nodes": ["w1"]}))["refusals"] == []
        nursery.start_soon(hosts.api.call, "POST", DRAINS, {"nodes": ["w1"]})
        await hosts.until_step("waiting for the build in pod default/build-x")
        assert hosts.cordoned() == []
        await hosts.api.request("DELETE", f"{PODS}/build-x?gracePeriodSeconds=0")
        assert "node/w1 drained\n" in (await hosts.cli("rollout follow node/w1")).stdout


async def test_a_master_without_a_worker_is_named_and_not_rebooted(tmp_path):
    async with cluster(tmp_path) as hosts:
        refused = await hosts.cli("drain w1 m1 --reboot")
        assert (refused.exit_code, hosts.cordoned()) == (3, []) and "systemctl reboot" in refused.stderr
        assert 'nodes "typo" not found' in (await hosts.cli("drain typo --reboot")).stderr
        assert "m1" not in (await hosts.cli("drain w1 --reboot --dry-run")).stderr
        for options in ("--dry-run", ""):
            result = await hosts.cli(f"drain -l rack=1 --reboot {options}")
            assert result.exit_code == 0 and "not rebooted by a drain: m1" in result.stderr


@pytest.mark.parametrize(
    ("options", "code"),
    [
        ({"nodes": ["w1"]}, None),
        ({"nodes": ["w2"]}, 403),
        ({"nodes": ["w1", "w2"]}, 403),
        ({"nodes": ["w1"], "reboot": True}, 403),
    ],
)
async def test_a_node_may_drain_only_itself(tmp_path, options, code):
    async with cluster(tmp_path) as hosts:
        await hosts.cli("cordon w2")  # a drain then needs no permission to patch it
        who = ClientCertificate("system:node:w1", ("system:nodes",))
        await grant(hosts, {"nodes": ["get"]}, "system:node:w1")
        last = json.loads((await hosts.api.call("POST", DRAINS, options, who=who)).body.splitlines()[-1])
        assert last.get("error", last).get("code") == code
        assert len((await hosts.api.request("GET", DRAINS))["items"]) == (0 if code else 1)
