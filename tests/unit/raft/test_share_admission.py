"""Tests that a namespace cannot fill the store for the others, and that it stays operable at its share."""

from __future__ import annotations

import json
from contextlib import ExitStack

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8 import limits
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.core.service_account import ServiceAccount
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.errors import from_code
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Request
from orchestr8.master.controllers.cluster.cluster_defaults import InitialObjects
from orchestr8.master.status.problems.store_usage import large_namespaces
from orchestr8.raft.share_admission import ShareAdmission
from orchestr8.store import shares
from orchestr8.store.command import Delete, Key, Put, Txn, encode_command
from orchestr8.store.index import Usage
from orchestr8.store.state import State
from tests.simulation.cluster.world import world_of
from tests.support.apiserver.local_api import ADMIN, Api
from tests.support.controllers.cluster import EPOCH, World

STORE_BYTES = 8 * limits.MIB
MERGE = "application/merge-patch+json"
DEPLOYMENTS, CONFIG_MAPS = "/apis/apps/v1/namespaces/default/deployments", "/api/v1/namespaces/default/configmaps"
SETTINGS = "/apis/orchestr8.io/v1/clustersettings"


@pytest.fixture(autouse=True)
def small_store(monkeypatch):
    monkeypatch.setattr(limits, "STORE_BYTES", STORE_BYTES)


def config_map(namespace, name, size):
    obj = ConfigMap(metadata=ObjectMeta(name=name, namespace=namespace), data={"a": "x" * size})
    return Put(Key("ConfigMap", namespace, name), codec.encode(obj))


def deployment(replicas, variable_bytes=0):
    container = {"name": "web", "image": "web:1", "env": [{"name": "A", "value": "x" * variable_bytes}]}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}


class Leader(World):
    """A state with the initial namespaces plus ``namespaces``, and the leader's check in front of it."""

    def __init__(self, *namespaces, is_upgrading=False):
        super().__init__()
        self.admission = ShareAdmission(self.state.view)
        for name in ("kube-system", *namespaces):
            self.put(Namespace(metadata=ObjectMeta(name=name)))
        if not is_upgrading:
            self.put(shares.new_baselines(self.view))

    def write(self, *writes, author="jo"):
        """Return the rejection's message, or "" if the writes were applied."""
        txn = Txn("", (), writes, author=author)
        with self.admission.admit(encode_command(txn)) as rejection:
            if rejection is None:
                self.apply(txn)
        return rejection.message if rejection else ""

    def fill(self, namespace, size=20_000):
        """Create objects until one is rejected, and return the fraction of the store that the namespace uses."""
        while not self.write(config_map(namespace, f"c{self.state.revision}", size)):
            pass
        return self.view.usage(namespace).bytes / STORE_BYTES

    def fill_unchecked(self, namespace, fraction):
        while self.view.usage(namespace).bytes < fraction * STORE_BYTES:
            self.apply(Txn("", (), (config_map(namespace, f"c{self.state.revision}", 20_000),)))

    def run_initial_controller(self):
        self.settle(InitialObjects.decide, Key("Namespace", "", ""))


def test_each_namespace_leaves_room_for_the_next_and_only_the_system_uses_the_reserve():
    leader = Leader("a", "b", "c")
    assert [round(leader.fill(name), 2) for name in "abc"] == [0.8, 0.12, 0.02]
    assert leader.write(config_map("a", "more", 20_000)) == (
        "namespace a would exceed its share of the store (6.4 MiB of 5.4 MiB used): delete or shrink objects, or an "
        "administrator can raise spec.store.namespaceSharePercent with: orchestr8 edit clustersettings cluster"
    )
    assert leader.write(config_map("kube-system", "large", STORE_BYTES // 16)) == ""


def test_the_number_of_objects_is_shared_too(monkeypatch):
    monkeypatch.setattr(limits, "STORE_OBJECTS", 163)
    leader = Leader("a")
    leader.fill("a", size=1)
    assert "(126 of 126 objects used)" in leader.write(config_map("a", "more", 1))
    assert leader.write(config_map("default", "first", 1)) == ""


def test_a_cluster_without_added_namespaces_is_limited_only_when_the_store_is_nearly_full():
    assert 0.9 < Leader().fill("default") < 15 / 16


@pytest.mark.parametrize(("percent", "fraction"), [(10, 0.09), (100, 0.94)])
def test_the_setting_changes_the_share(percent, fraction):
    leader, spec = Leader("a"), {"store": {"namespaceSharePercent": percent}}
    leader.put(codec.from_builtins("ClusterSettings", {"metadata": {"name": "cluster"}, "spec": spec}))
    assert round(leader.fill("a"), 2) == fraction


def test_writes_that_are_not_applied_yet_count():
    leader = Leader("a")
    commands = [encode_command(Txn("", (), (config_map("a", f"c{n}", 10**6),))) for n in range(8)]
    with ExitStack() as pending:
        rejected = [pending.enter_context(leader.admission.admit(each)) is not None for each in commands]
    assert rejected == [False] * 6 + [True] * 2
    assert leader.write(config_map("a", "later", 10**6)) == ""


def test_growing_an_object_in_small_steps_cannot_take_the_room_of_the_others():
    leader = Leader("a")
    leader.write(config_map("a", "growing", 1))
    leader.fill("a")
    steps = [leader.write(config_map("a", "growing", 10_000 * step)) == "" for step in range(1, 100)]
    assert steps[0] and not steps[-1]
    assert leader.fill("default") > 0.05


def test_an_upgraded_namespace_above_its_share_can_replace_objects_but_not_grow_without_end():
    leader = Leader("a", "b", is_upgrading=True)
    leader.fill_unchecked("a", 0.55)
    leader.fill_unchecked("b", 0.37)
    assert shares.used_fraction(leader.view, "a") > 1
    assert leader.write(config_map("a", "under-an-older-leader", 20_000)) == ""
    leader.run_initial_controller()
    assert leader.write(config_map("a", "new", 20_000)) == leader.write(config_map("b", "new", 20_000)) == ""
    leader.fill("a")
    leader.fill("b")
    assert leader.view.total_usage.bytes < STORE_BYTES * 31 / 32
    assert leader.write(Delete(leader.view.stored_list("ConfigMap", "b")[0].key)) == ""
    assert leader.write(config_map("b", "replacement", 20_000)) == ""


def test_a_baseline_is_granted_once_and_not_to_a_later_namespace_of_the_same_name():
    leader = Leader("a", is_upgrading=True)
    leader.fill_unchecked("a", 0.85)
    leader.run_initial_controller()
    record = leader.view.stored(*shares.BASELINES)
    leader.fill("a")
    leader.run_initial_controller()
    assert leader.view.stored(*shares.BASELINES) == record and list(record.obj.data) == ["a"]
    with_baseline = shares.share_of(leader.view, "a").limit.bytes
    leader.put(Namespace(metadata=ObjectMeta(name="a")))
    assert shares.share_of(leader.view, "a").limit.bytes < 0.8 * STORE_BYTES < with_baseline


def test_a_full_namespace_does_not_keep_new_namespaces_from_getting_their_service_accounts():
    leader = Leader("a")
    leader.run_initial_controller()
    leader.remove(leader.get(ServiceAccount, "default", "a"))
    leader.fill_unchecked("a", 0.85)
    leader.put(Namespace(metadata=ObjectMeta(name="b")))
    leader.run_initial_controller()
    assert [leader.get(ServiceAccount, "default", name) is None for name in "ab"] == [True, False]


def test_status_names_the_namespace_before_it_reaches_its_share_and_when_the_store_is_full():
    leader = Leader("a", "b")
    leader.fill_unchecked("a", 0.6)
    assert list(large_namespaces(leader.view, EPOCH)) == []
    leader.fill_unchecked("a", 0.7)
    (problem,) = large_namespaces(leader.view, EPOCH)
    assert problem.subject.namespace == "a" and "88% of its share" in problem.cause and "ConfigMap" in problem.cause
    leader.fill_unchecked("kube-system", 0.25)
    leader.fill_unchecked("b", 0.005)
    assert [(each.subject.namespace, each.cause.split(",")[0]) for each in large_namespaces(leader.view, EPOCH)] == [
        ("a", "the namespace uses 70% of the store"),
        ("kube-system", "the namespace uses 25% of the store"),
    ]


@settings(max_examples=50, deadline=None, derandomize=True)
@given(st.lists(st.tuples(st.sampled_from("ab"), st.sampled_from("xyz"), st.none() | st.integers(0, 99)), max_size=20))
def test_usage_equals_a_recount_in_the_state_and_in_its_copies(edits):
    world = World()
    for namespace, name, size in edits:
        if size is not None:
            world.apply(Txn("", (), (config_map(namespace, name, size),)))
        elif world.view.stored("ConfigMap", namespace, name):
            world.apply(Txn("", (), (Delete(Key("ConfigMap", namespace, name)),)))
    for view in (world.view, State.load(world.state.dump()).view(), State.copy_of(world.view, 0).view()):
        for namespace in "ab":
            stored = view.stored_list("ConfigMap", namespace)
            recount = Usage(len(stored), sum(len(each.json) for each in stored))
            assert view.usage(namespace) == recount and (namespace in view.used_namespaces()) == bool(stored)
            assert view.usage_by_kind(namespace) == ({"ConfigMap": recount} if stored else {})


async def test_a_namespace_far_above_its_share_can_still_be_cleaned_up():
    api = Api()
    admission = ShareAdmission(api.store.view)

    def refuse(txn):
        with admission.admit(encode_command(txn)) as rejection:
            return rejection and from_code(rejection.error, rejection.message)

    async def patch(path, body, manager):
        return (await api.call("PATCH", f"{path}?fieldManager={manager}", body, content_type=MERGE)).status

    api.store.put(shares.new_baselines(api.store.view()))
    api.store.refuse, web = refuse, f"{DEPLOYMENTS}/web"
    await api.request("POST", DEPLOYMENTS, deployment(5))
    await api.request("POST", CONFIG_MAPS, {"metadata": {"name": "kept", "finalizers": ["a.example/b"]}})
    for number in range(8):
        api.store.commit(Txn("", (), (config_map("default", f"c{number}", 10**6),)))
    for dry_run in ("", "?dryRun=All"):
        refused = await api.call("POST", CONFIG_MAPS + dry_run, {"metadata": {"name": "new"}})
        assert refused.status == 403 and "spec.store.namespaceSharePercent" in refused.value["message"]
    note = {"metadata": {"annotations": {"a": "b" * 50}}}
    assert await patch(web, note, "annotator") == 403
    assert await patch(web, note | {"spec": {"replicas": 4}}, "annotator") == 403
    assert await patch(f"{web}/status", {"status": {"replicas": 5}}, "operator") == 200
    assert await patch(f"{web}/scale", {"spec": {"replicas": 3}}, "scaler") == 200
    assert await patch(web, {"spec": {"replicas": 0}}, "editor") == 200
    assert await patch(f"{CONFIG_MAPS}/c0", {"data": {"a": "x" * 900_000}}, "editor") == 200
    assert "deletionTimestamp" in (await api.request("DELETE", f"{CONFIG_MAPS}/kept"))["metadata"]
    await api.request("DELETE", f"{web}?propagationPolicy=Foreground")
    await api.request("DELETE", f"{CONFIG_MAPS}/c1")


@pytest.mark.parametrize("percent", [0, 101])
async def test_an_invalid_percentage_is_rejected(percent):
    body = {"metadata": {"name": "cluster"}, "spec": {"store": {"namespaceSharePercent": percent}}}
    refused = await Api().call("POST", SETTINGS, body)
    assert refused.status == 422 and "must be between 1 and 100" in refused.value["message"]


@pytest.mark.slow
async def test_a_thousand_large_replicas_stop_at_the_share_and_status_says_why(autojump_clock):
    async def until(holds):
        with trio.fail_after(120):
            while not holds():  # noqa: ASYNC110 - virtual
                await trio.sleep(1)

    async def send(deps, method, path, body):
        headers = {"content-type": MERGE if method == "PATCH" else "application/json"}
        request = Request(method, path, headers=headers, body=json.dumps(body).encode(), certificate=ADMIN)
        return (await ApiHandler(deps).handle(request)).status

    async with world_of(seed=1, masters=3, workers=0) as world:
        await until(lambda: len(world.api()) == 3 and all(not deps.ready_fn() for deps in world.api()))
        first, view = world.api()[0], world.stores()[0].view
        assert await send(first, "POST", "/api/v1/namespaces", {"metadata": {"name": "other"}}) == 201
        assert await send(first, "POST", DEPLOYMENTS, deployment(1_000, 140_000)) == 201
        await until(lambda: any(each.status.conditions for each in view().list(ReplicaSet)))
        await trio.sleep(60)
        assert 0.75 < view().usage("default").bytes / STORE_BYTES < 0.81
        for number, deps in enumerate(world.api()):
            data = {"metadata": {"name": f"c{number}"}, "data": {"a": "x" * 200_000}}
            assert await send(deps, "POST", "/api/v1/namespaces/other/configmaps", data) == 201
            assert await send(deps, "PATCH", f"{CONFIG_MAPS}/kube-root-ca.crt", {"data": data["data"]}) == 403
        problems = {each["reason"]: each for each in (await first.status_fn())["problems"]}
        assert problems["NamespaceFillsStore"]["subject"]["namespace"] == "default"
        assert "of kind Pod" in problems["NamespaceFillsStore"]["cause"]
        assert problems["FailedCreate"]["hurts"] == "deployment default/web"
        assert "share of the store" in problems["FailedCreate"]["cause"]
        assert await send(first, "PATCH", f"{DEPLOYMENTS}/web", {"spec": {"replicas": 0}}) == 200
        await until(lambda: not view().list(Pod))
        assert await send(first, "POST", CONFIG_MAPS, data) == 201


def test_labels_count_by_their_weight_even_in_an_update_of_the_same_size():
    leader = Leader("a")
    assert leader.write(config_map("a", "padded", 60_000)) == ""
    leader.fill("a")
    labels = {f"k{i}": "" for i in range(5_000)}
    json = codec.encode(ConfigMap(metadata=ObjectMeta(name="padded", namespace="a", labels=labels)))
    assert len(json) < 60_000
    assert "would exceed its share" in leader.write(Put(Key("ConfigMap", "a", "padded"), json))
