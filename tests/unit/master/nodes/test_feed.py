"""Tests of the assignments feed: a worker receives only the objects that it needs and may read."""

from __future__ import annotations

import datetime as dt
from typing import Any

import msgspec
import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.api.cluster.node import Node, NodeAddress, NodeCondition, NodeSpec, NodeStatus
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.meta import LocalObjectReference, ObjectMeta, with_metadata
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.api.pods.container import ConfigMapEnvSource, EnvFromSource, EnvVarSource, SecretKeySelector
from orchestr8.api.pods.pod import Container, EnvVar, Pod, PodSpec, PodStatus, Volume
from orchestr8.api.pods.status import ContainerState, ContainerStateRunning, ContainerStatus
from orchestr8.api.pods.volumes import ConfigMapVolumeSource, SecretVolumeSource
from orchestr8.master.nodes import assignments
from orchestr8.master.nodes.assignments import NodeAssignments, affected_nodes, referenced_objects
from orchestr8.master.nodes.feed import Feed
from orchestr8.master.nodes.network_policies import PolicyPeerSets
from orchestr8.master.nodes.public_objects import PublicObjects, changed_pod_addresses, with_packs
from orchestr8.worker.agent.assignments import Assignments as AgentAssignments
from tests.support.nodes.fakes import FakeStore, Masters, key_of, masters
from tests.support.nodes.feed import Seen, Worker, fresh_state
from tests.support.nodes.service import register, status


def meta(name: str, namespace: str = "default") -> ObjectMeta:
    return ObjectMeta(name=name, namespace=namespace, uid=f"uid-{name}")


def pod(name: str, node: str | None = "w1", *, config: str = "", secret: str = "") -> Pod:
    container = Container(
        name="a",
        image="web",
        env_from=(EnvFromSource(config_map_ref=ConfigMapEnvSource(name=config)),) if config else (),
        env=(
            (EnvVar(name="S", value_from=EnvVarSource(secret_key_ref=SecretKeySelector(name=secret, key="k"))),)
            if secret
            else ()
        ),
    )
    return Pod(metadata=meta(name), spec=PodSpec(node_name=node, containers=(container,)), status=PodStatus())


def node(name: str, cidr: str = "10.244.1.0/24", ready: str = "True", **labels: str) -> Node:
    return Node(
        metadata=ObjectMeta(name=name, labels=labels),
        spec=NodeSpec(pod_cidr=cidr),
        status=NodeStatus(
            addresses=(NodeAddress(type="InternalIP", address="10.0.0.9"),),
            capacity={"cpu": "4"},
            conditions=(NodeCondition(type="Ready", status=ready), NodeCondition(type="DiskPressure", status="False")),
        ),
    )


async def listen(made: Masters, worker: Worker, name: str = "w1", master: str = "m1") -> None:
    async with made.worker(name, master) as connection:
        async with connection.stream("node.assignments", {"revision": 0}) as stream:
            async for message in stream:
                worker.take(message)


async def test_revision_of_a_message_omits_changes_that_are_not_marked_yet() -> None:
    store, feed = FakeStore(), Feed("w1", PolicyPeerSets())
    feed.full_state(store.view(), PublicObjects())
    store.put(marked := Service(metadata=meta("marked")))
    feed.mark(key_of(marked))
    marked_revision = store.revision
    store.put(Service(metadata=meta("later")))
    assert [each["revision"] for each in feed.changes(store.view(), marked_revision)] == [marked_revision]


def test_references_are_found_in_env_volumes_and_pull_secrets() -> None:
    spec = PodSpec(
        containers=pod("p", config="env", secret="key").spec.containers,
        init_containers=(
            Container(name="i", env_from=(EnvFromSource(config_map_ref=ConfigMapEnvSource(name="init")),)),
        ),
        volumes=(
            Volume(name="c", config_map=ConfigMapVolumeSource(name="mounted")),
            Volume(name="s", secret=SecretVolumeSource(secret_name="hidden")),
        ),
        image_pull_secrets=(LocalObjectReference(name="registry"),),
    )
    references = referenced_objects(Pod(metadata=meta("p"), spec=spec))
    assert sorted((kind, name) for kind, _, name in references) == [
        ("ConfigMap", "env"),
        ("ConfigMap", "init"),
        ("ConfigMap", "mounted"),
        ("Secret", "hidden"),
        ("Secret", "key"),
        ("Secret", "registry"),
    ]


async def test_full_state_contains_only_objects_that_the_node_may_see(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(
            node("w1", disk="ssd"),
            node("w2", disk="hdd"),
            pod("mine", config="c1", secret="s1"),
            pod("other", "w2", config="c2", secret="s2"),
            pod("unbound", None),
            *(ConfigMap(metadata=meta(name)) for name in ("c1", "c2", "c3")),
            *(Secret(metadata=meta(name)) for name in ("s1", "s2")),
            Service(metadata=meta("svc")),
            EndpointSlice(metadata=meta("slice"), address_type="IPv4"),
        )
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        names = ["c1", "mine", "s1", "slice", "svc", "w1", "w1", "w2", "w2"]  # each node also has its pod addresses
        assert sorted(name for _, _, name in worker.objects) == names
        assert worker.revision == made.store.revision
        seen = worker.objects[("Node", "", "w1")]
        assert seen["spec"] == {"podCIDR": "10.244.1.0/24"}
        assert seen["status"]["addresses"] == [{"type": "InternalIP", "address": "10.0.0.9"}]
        assert seen["status"]["conditions"] == [{"type": "Ready", "status": "True"}]
        assert "capacity" not in seen["status"]
        # its own labels, which it needs to admit pods that set nodeName
        assert seen["metadata"]["labels"] == {"disk": "ssd"}
        assert "labels" not in worker.objects[("Node", "", "w2")]["metadata"]
        nursery.cancel_scope.cancel()


async def test_incremental_updates_follow_the_full_state(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        made.store.put(Secret(metadata=meta("s1")), pod("mine", secret="s1"), Service(metadata=meta("svc")), node("w2"))
        await trio.sleep(1)
        assert sorted(name for _, _, name in worker.objects) == ["mine", "s1", "svc", "w2", "w2"]
        made.store.delete(pod("mine"))
        made.store.delete(Service(metadata=meta("svc")))
        await trio.sleep(1)
        # the Secret is removed with the last pod that uses it
        assert sorted(name for _, _, name in worker.objects) == ["w2", "w2"]
        nursery.cancel_scope.cancel()


async def test_every_node_learns_when_a_pod_restarts_or_ends(autojump_clock):
    def running(name, ip, *starts, phase="Running"):
        times = (dt.datetime.fromtimestamp(each, dt.UTC) for each in starts)
        states = (ContainerState(running=ContainerStateRunning(started_at=each)) for each in times)
        containers = tuple(ContainerStatus(state=each) for each in states)
        reported = PodStatus(phase=phase, pod_ip=ip, container_statuses=containers)
        return msgspec.structs.replace(pod(name, "w2"), status=reported)

    async def listed():
        await trio.sleep(1)
        return worker.objects["PodAddresses", "", "w2"].get("started", {})

    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(node("w2"), running("db", "10.244.1.5", 100, 150), running("job", "10.244.1.6", 120))
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        assert await listed() == {"10.244.1.5": 100, "10.244.1.6": 120}
        made.store.put(running("db", "10.244.1.5", 200, 150), running("job", "10.244.1.6", phase="Succeeded"))
        assert await listed() == {"10.244.1.5": 150}
        made.store.delete(pod("db"))
        assert await listed() == {}
        nursery.cancel_scope.cancel()


async def test_referenced_object_is_sent_when_created_or_changed(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(pod("mine", config="c1"))
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        for value in ("1", "2"):
            made.store.put(ConfigMap(metadata=meta("c1"), data={"a": value}))
            await trio.sleep(1)
            assert worker.objects[("ConfigMap", "default", "c1")]["data"] == {"a": value}
        nursery.cancel_scope.cancel()


async def test_dependencies_are_sent_before_the_pod(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(ConfigMap(metadata=meta("c1")))
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        made.store.put(pod("mine", config="c1"))
        await trio.sleep(1)
        assert [each["kind"] for each in worker.messages[-1]["put"]] == ["ConfigMap", "Pod"]
        nursery.cancel_scope.cancel()


async def test_own_status_reports_are_not_echoed_to_the_node(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as connection:
        await register(connection)
        made.store.put(pod("mine"))
        worker = Worker()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listen, made, worker)
            await trio.sleep(1)
            message_count = len(worker.messages)
            for phase in ("Pending", "Running"):
                await connection.call("node.status", {"pods": [status("mine", phase=phase)]})
            await trio.sleep(1)
            assert len(worker.messages) == message_count
            nursery.cancel_scope.cancel()


async def test_pod_status_written_by_others_is_sent_to_the_node(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as connection:
        await register(connection)
        made.store.put(pod("mine"))
        worker = Worker()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listen, made, worker)
            await trio.sleep(1)
            await connection.call("node.status", {"pods": [status("mine", phase="Running")]})
            made.store.put(msgspec.structs.replace(pod("mine"), status=PodStatus(phase="Failed")))
            await trio.sleep(1)
            assert worker.objects[("Pod", "default", "mine")]["status"]["phase"] == "Failed"
            nursery.cancel_scope.cancel()


async def test_invisible_node_changes_send_no_update(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(node("w2"))
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        message_count = len(worker.messages)
        made.store.put(node("w2", disk="ssd"))
        await trio.sleep(1)
        assert len(worker.messages) == message_count
        made.store.put(node("w2", ready="False"))
        await trio.sleep(1)
        assert worker.objects[("Node", "", "w2")]["status"]["conditions"] == [{"type": "Ready", "status": "False"}]
        nursery.cancel_scope.cancel()


async def test_deletion_grace_period_is_sent(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(pod("mine"))
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        made.store.put(with_metadata(pod("mine"), deletion_grace_period_seconds=30))
        await trio.sleep(1)
        assert worker.objects[("Pod", "default", "mine")]["metadata"]["deletionGracePeriodSeconds"] == 30
        nursery.cancel_scope.cancel()


async def test_large_state_is_sent_in_parts(monkeypatch: pytest.MonkeyPatch, autojump_clock: trio.abc.Clock) -> None:
    monkeypatch.setattr(assignments, "_PART_BYTES", 1_000)
    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(*(pod(f"p{i}") for i in range(30)))
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        assert len(worker.messages) > 2
        assert [message.get("more", False) for message in worker.messages] == [True] * (len(worker.messages) - 1) + [
            False
        ]
        assert len(worker.names("Pod")) == 30
        assert [message.get("full", False) for message in worker.messages] == [True] + [False] * (
            len(worker.messages) - 1
        )
        assert _as_the_agent_sees(worker.messages) == [f"p{i}" for i in sorted(range(30), key=str)]
        nursery.cancel_scope.cancel()


def _as_the_agent_sees(messages: list[dict[str, Any]]) -> list[str]:
    """Return the pod names that the agent's own code derives from ``messages``."""
    seen = AgentAssignments()
    for message in messages:
        seen = seen.accept(message)
    return sorted(each.metadata.name for each in seen.pods().values())


async def test_slow_worker_skips_versions_and_converges(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made:
        made.store.put(pod("mine", config="c1"))
        worker = Worker()
        async with made.worker("w1", "m1") as connection:
            async with connection.stream("node.assignments", {"revision": 0}) as stream:
                worker.take(await stream.receive())
                for i in range(1_000):
                    made.store.put(ConfigMap(metadata=meta("c1"), data={"i": str(i)}))
                    await trio.sleep(0.001)
                with trio.move_on_after(5):
                    async for message in stream:
                        worker.take(message)
        assert worker.objects[("ConfigMap", "default", "c1")]["data"] == {"i": "999"}
        assert len(worker.messages) < 200


async def test_full_state_is_resent_after_the_watch_expires(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        worker = Worker()
        nursery.start_soon(listen, made, worker)
        await trio.sleep(1)
        for i in range(17_000):  # more changes than the history keeps, without yielding to the event loop
            made.store.put(ConfigMap(metadata=meta(f"c{i % 50}")))
        made.store.put(pod("mine"))
        await trio.sleep(1)
        assert worker.messages[-1]["full"]
        assert worker.names("Pod") == ["mine"]
        nursery.cancel_scope.cancel()


async def test_all_workers_share_one_store_watch(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, trio.open_nursery() as nursery:
        for i in range(20):
            nursery.start_soon(listen, made, Worker(), f"w{i}")
        await trio.sleep(1)
        assert made.store.watchers == 1
        nursery.cancel_scope.cancel()


# -- incremental updates must always add up to the full state -------------------------------------------------

names = st.sampled_from(["a", "b"])
objects = st.one_of(
    st.builds(
        pod, names, st.sampled_from(["w1", "w1", "w2", None]), config=st.sampled_from(["", "a", "b"]), secret=names
    ),
    st.builds(lambda name, value: ConfigMap(metadata=meta(name), data={"v": value}), names, names),
    st.builds(lambda name: Secret(metadata=meta(name)), names),
    st.builds(lambda name: Service(metadata=meta(name)), names),
    st.builds(node, st.sampled_from(["w1", "w2"]), st.sampled_from(["10.244.1.0/24", "10.244.2.0/24"]), disk=names),
)
steps = st.lists(st.tuples(st.sampled_from(["put", "put", "delete", "tell"]), objects), min_size=15, max_size=60)


@pytest.mark.slow
@settings(max_examples=120, deadline=None)
@given(steps)
def test_changes_always_add_up_to_the_full_set(script: list[tuple[str, Any]]) -> None:
    store = FakeStore()
    assigned, worker, sent_revision = NodeAssignments("w1"), Worker(), 0
    for message in assigned.full_state(store.view()):
        worker.take(message)
    for verb, obj in [*script, ("tell", None)]:
        if verb == "put":
            store.put(obj)
        elif verb == "delete" and store.view().stored(*key_of(obj)) is not None:
            store.delete(obj)
        elif verb == "tell":
            dirty, public = [], PublicObjects()
            for change in store.state.since(sent_revision):
                for key in changed_pod_addresses(change):
                    public.mark(key, change.revision)
                everybody, nodes = affected_nodes(change)
                if everybody or "w1" in nodes or assigned.is_needed(change.key):
                    dirty.append(change.key)
            sent_revision = store.revision
            own = assigned.changes(store.view(), dirty)
            for message in with_packs(public.seal(store.view()).packs, own, sent_revision):
                worker.take(message)
    fresh = Worker()
    for message in fresh_state("w1", store.view()):
        fresh.take(message)
    assert _without_revision(worker.objects) == _without_revision(fresh.objects)


def _without_revision(objects: Seen) -> Seen:
    """Drop resourceVersion, which is stale on a worker after writes that are not sent to it (its own status)."""
    return {
        key: {**body, "metadata": {k: v for k, v in body["metadata"].items() if k != "resourceVersion"}}
        for key, body in objects.items()
    }


async def test_partitioned_master_does_not_send_stale_state(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made:
        made.store.put(node("w1"), pod("a"))
        made.store.cut_off = True
        worker = Worker()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(listen, made, worker)
            await trio.sleep(60)
            assert not worker.objects, "pods would be stopped for what was right long ago"
            made.store.cut_off = False
            made.store.put(pod("b"))
            await trio.sleep(1)
            assert worker.objects
            nursery.cancel_scope.cancel()
