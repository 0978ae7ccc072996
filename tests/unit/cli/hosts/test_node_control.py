"""Tests of `drain --reboot` and the `node` commands against the real API, with fake hosts.

tests/install/ covers the same commands on hosts with systemd.
"""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from orchestr8.api.well_known import REBOOTS_FROM
from orchestr8.cli.hosts.nodes import node_control
from orchestr8.cli.hosts.nodes.node_control import master_on
from orchestr8.errors import Conflict
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.controllers.node import reboot
from orchestr8.master.drain.hosts import missing_for_quorum
from orchestr8.store.command import Key
from tests.support.apiserver.fakes import FakeWorker
from tests.support.apiserver.samples import PODS, pod
from tests.support.cli.drain import NODES
from tests.support.drains import MERGE, cluster, master
from tests.support.volumes.replicated_states import annotations


async def test_nodes_reboot_one_at_a_time_and_the_leader_hands_over_first(tmp_path):
    async with cluster(tmp_path, master("m1"), master("w2", "leader"), master("m3")) as hosts:
        result = await hosts.cli("drain -l rack=1 --reboot")
        assert result.exit_code == 0, result.output
        assert hosts.asked == [("reboot", "w1", "w1"), "hand over", ("reboot", "w2", "w2")]
        assert "default/web -> w2\n" in result.stderr
        assert result.stdout.endswith("node/w2 rebooted and uncordoned\n")
        assert not hosts.cordoned()
        assert not any(each.metadata.annotations for each in hosts.nodes())


async def test_dry_run_shows_pod_placement_and_changes_nothing(tmp_path):
    async with cluster(tmp_path) as hosts:
        revision = hosts.api.store.revision
        assert "default/web -> w2\n" in (await hosts.cli("drain w1 --reboot --dry-run")).stderr
        assert "default/web -> nowhere: 0/2 nodes are available" in (await hosts.cli("drain w1 w2 --dry-run")).stderr
        assert (hosts.api.store.revision, hosts.asked) == (revision, [])


async def test_reboot_that_would_lose_the_quorum_is_rejected(tmp_path):
    async with cluster(tmp_path, master("m1", "leader"), master("w1"), master("m3", connected=False)) as hosts:
        result = await hosts.cli("drain w1 --reboot")
        assert (result.exit_code, hosts.cordoned()) == (4, [])
        assert "first bring back m3" in result.stderr


async def test_a_host_that_cannot_reboot_stays_drained_and_is_not_uncordoned_later(tmp_path):
    async with cluster(tmp_path) as hosts:
        hosts.refusal = Conflict("systemd does not run")
        result = await hosts.cli("drain w1 --reboot")
        assert (result.exit_code, hosts.cordoned()) == (1, ["w1"])
        assert "systemd does not run" in result.stderr
        assert REBOOTS_FROM not in hosts.nodes()[0].metadata.annotations


async def test_a_host_gains_and_loses_the_master_role_and_keeps_its_pods(tmp_path):
    async with cluster(tmp_path) as hosts:
        for _ in range(2):
            assert (await hosts.cli("node add-master-role w1")).stdout == "master w1 is a voter\n"
        assert (await hosts.cli("node remove-master-role w1")).stdout == "master w1 removed\n"
        assert (await hosts.cli("node remove-master-role w1")).stdout == "node w1 is not a master\n"
        assert "has no worker" in (await hosts.cli("node remove-master-role m1")).stderr
        assert hosts.asked == [("start-master", "w1"), ("remove master", "w1"), ("stop-master", "w1")]
        assert len(hosts.api.store.view().pods_on("w1")) == 1


async def test_host_with_both_roles_is_drained_and_removed(tmp_path):
    async with cluster(tmp_path, master("m1", "leader"), master("w1")) as hosts:
        result = await hosts.cli("node remove w1")
        assert result.stdout.endswith("pod/web evicted\nmaster w1 removed\nnode w1 removed\n"), result.output
        assert hosts.asked == [("remove master", "w1"), ("stop-master", "w1", "w1"), ("stop-worker", "w1", "w1")]
        assert ([each.metadata.name for each in hosts.nodes()], hosts.revoked) == (["w2"], ["system:node:w1"])
        assert "the only master" in (await hosts.cli("node remove m1")).stderr
        assert (await hosts.cli("node remove w1")).exit_code == 3


@pytest.mark.parametrize(("line", "action"), [("drain w1 --reboot", "reboot"), ("node remove w1", "stop-worker")])
async def test_a_worker_may_stop_before_it_responds(tmp_path, line, action):
    async with cluster(tmp_path) as hosts:
        hosts.disconnects_on = action
        result = await hosts.cli(line)
        assert (result.exit_code, hosts.cordoned()) == (0, []), result.output


async def test_a_lagging_master_catches_up_before_it_stops_a_removed_master(tmp_path, monkeypatch):
    async with cluster(tmp_path, master("m1", "leader"), master("w1")) as hosts:
        worker = FakeWorker({})
        object.__setattr__(hosts.api.deps, "sessions", worker)

        async def apply_removal():
            hosts.masters = [master("m1", "leader")]

        monkeypatch.setattr(hosts.api.store, "read_barrier", apply_removal)
        await hosts.api.request("POST", "/orchestr8/v1/nodes/w1/stop-master", {})
        assert worker.opened == [("w1", "host.control", {"action": "stop-master", "members": ("m1",)})]


async def bare_pod(hosts):
    await hosts.api.request("POST", PODS, pod("alone", nodeName="w1"))


async def silence(hosts):
    await hosts.set_status("w1", ready="Unknown")


async def claim(hosts):
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["w1"]}
    spec = {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": "/srv"},
        "claimRef": {"namespace": "default", "name": "data"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
    }
    path = "/api/v1/persistentvolumes"
    await hosts.api.request("POST", path, {"metadata": {"name": "v"}, "spec": spec})
    await hosts.api.request("PATCH", f"{path}/v/status", {"status": {"phase": "Bound"}}, content_type=MERGE)


@pytest.mark.parametrize(
    ("cause", "words"), [(bare_pod, "default/alone"), (silence, "not Ready"), (claim, "default/data")]
)
async def test_node_removal_that_would_lose_pods_or_data_requires_force(tmp_path, cause, words):
    async with cluster(tmp_path) as hosts:
        await cause(hosts)
        revision = hosts.api.store.revision
        result = await hosts.cli("node remove w1")
        assert words in result.stderr and "--force" in result.stderr
        assert (hosts.api.store.revision, hosts.asked) == (revision, [])
        assert (await hosts.cli("node remove w1 --force")).stdout.endswith("node w1 removed\n")


async def set_replication(hosts, state, nodes="w1 w2", **status):
    change = {"metadata": {"annotations": annotations(state, nodes, **status)}}
    await hosts.api.request("PATCH", "/api/v1/persistentvolumes/v", change, content_type=MERGE)


async def test_drain_evicts_nothing_while_a_volume_needs_the_node(tmp_path):
    async with cluster(tmp_path) as hosts:
        await claim(hosts)
        await set_replication(hosts, "Rebuilding", percent=41, message="copying to w2")
        forecast = await hosts.cli("drain w1 --dry-run")
        assert "would wait until volume default/data is Protected" in forecast.stderr
        result = await hosts.cli("drain w1 --reboot --timeout 0.01s")
        assert (result.exit_code, hosts.asked, len(hosts.api.store.view().pods_on("w1"))) == (7, [], 1)
        assert "to be Protected: default/data is Rebuilding (41%): copying to w2" in result.stderr
        assert (await hosts.cli("drain w2 --timeout 0.01s")).exit_code == 0  # its copy is not current
        assert (await hosts.cli("drain w1 --ignore-replication")).stdout.endswith("pod/web evicted\nnode/w1 drained\n")


async def test_second_host_reboots_only_when_the_volume_is_protected_again(tmp_path):
    async with cluster(tmp_path) as hosts, trio.open_nursery() as nursery:
        await claim(hosts)
        await set_replication(hosts, "Protected")
        boot = hosts.set_status

        async def boot_with_stale_copy(node, **how):
            await boot(node, **how)
            if node == "w1":
                await set_replication(hosts, "Rebuilding", "w2 w1")
                nursery.start_soon(finish_rebuild)

        async def finish_rebuild():
            await hosts.until_step("waiting for replicated volumes")
            assert not hosts.cordoned()
            hosts.asked.append("protected")
            await set_replication(hosts, "Protected", "w2 w1")

        hosts.set_status = boot_with_stale_copy
        result = await hosts.cli("drain w1 w2 --reboot --timeout 30s")
        assert hosts.asked == [("reboot", "w1", "w1"), "protected", ("reboot", "w2", "w2")]
        assert "waiting until volume default/data is Protected, because it needs its copy on w2" in result.stderr


async def test_node_is_removed_without_force_only_if_the_other_copy_is_current(tmp_path):
    async with cluster(tmp_path) as hosts:
        await claim(hosts)
        await set_replication(hosts, "Rebuilding")
        refused = await hosts.cli("node remove w1")
        assert (refused.exit_code, hosts.cordoned()) == (4, [])
        assert "wait until they are Protected" in refused.stderr
        await set_replication(hosts, "Protected")
        assert (await hosts.cli("node remove w1")).stdout.endswith("node w1 removed\n")


async def test_fence_warns_that_it_does_not_promote_a_stale_copy(tmp_path):
    async with cluster(tmp_path) as hosts:
        await claim(hosts)
        await set_replication(hosts, "Waiting")
        await silence(hosts)
        assert "default/data keep waiting, because w1 has its only current" in (await hosts.cli("node fence w1")).stderr


async def test_only_administrators_can_control_hosts(tmp_path):
    async with cluster(tmp_path) as hosts:
        rbac = "/apis/rbac.authorization.k8s.io/v1"
        rules = [{"nonResourceURLs": ["*"], "verbs": ["*"]}]
        await hosts.api.request("POST", f"{rbac}/clusterroles", {"metadata": {"name": "paths"}, "rules": rules})
        binding = {"roleRef": {"kind": "ClusterRole", "name": "paths"}, "subjects": [{"kind": "User", "name": "jo"}]}
        await hosts.api.request("POST", f"{rbac}/clusterrolebindings", {"metadata": {"name": "paths"}, **binding})
        answer = await hosts.api.call("POST", "/orchestr8/v1/nodes/w1/reboot", {}, who=ClientCertificate("jo", ()))
        assert (answer.status, hosts.asked) == (403, [])
        assert "administrators may" in answer.value["message"]


@pytest.mark.parametrize(
    ("boot_id", "ready", "is_cordoned", "is_done"),
    [
        ("first", "True", True, False),
        ("second", "False", True, False),
        ("second", "True", True, True),
        ("first", "True", False, True),
    ],
)
async def test_node_is_uncordoned_only_once_rebooted_and_ready(tmp_path, boot_id, ready, is_cordoned, is_done):
    async with cluster(tmp_path) as hosts:
        change = {"metadata": {"annotations": {REBOOTS_FROM: "first"}}, "spec": {"unschedulable": is_cordoned}}
        await hosts.api.request("PATCH", f"{NODES}/w1", change, content_type=MERGE)
        await hosts.set_status("w1", boot_id=boot_id, ready=ready)
        writes = reboot.decide(hosts.api.store.view(), Key("Node", "", "w1"), None).writes
        assert [(each.obj.spec.unschedulable, each.obj.metadata.annotations) for each in writes] == [
            (None, {})
        ] * is_done


@pytest.mark.parametrize(
    ("others", "missing"),
    [("", []), ("+", []), ("++", []), ("+-", ["m1"]), ("+++-", []), ("++--", ["m2", "m3"])],
)
def test_a_reboot_waits_only_for_masters_that_the_quorum_needs(others, missing):
    masters = [master("own"), *(master(f"m{i}", connected=each == "+") for i, each in enumerate(others))]
    assert missing_for_quorum(masters[0], masters) == missing


def test_master_is_also_matched_to_a_node_by_address():
    masters = [{"name": "m1", "address": "[fd00::1]:7443"}]
    node = {"metadata": {"name": "w1"}, "status": {"addresses": [{"address": "fd00::1"}]}}
    assert master_on(node, masters) is masters[0]
    assert master_on({"metadata": {"name": "w1"}}, masters) is None


@pytest.mark.parametrize(("ready_at", "delay", "polls"), [(1.05, 0.1, 11), (300, 0.5, 650)])
def test_quick_start_is_noticed_soon_and_slow_start_is_polled_rarely(monkeypatch, ready_at, delay, polls):
    pauses = []
    clock = SimpleNamespace(monotonic_seconds=lambda: sum(pauses), sleep=pauses.append)
    monkeypatch.setattr(node_control, "command_deps", lambda: SimpleNamespace(clock=clock))
    node_control.wait_while(lambda: "starting" if sum(pauses) < ready_at else "", 600, "")
    assert ready_at <= sum(pauses) <= ready_at + delay and len(pauses) <= polls
