"""Tests of what keeps a master's load flat in a large cluster: shared packs, paced broadcasts and slower heartbeats."""

from __future__ import annotations

import random
import zlib
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeCondition, NodeSpec, NodeStatus
from orchestr8.api.core.configuration import Secret
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.errors import BadRequest
from orchestr8.master.nodes import assignments, public_objects
from orchestr8.master.nodes.heartbeats import Heartbeats, heartbeat_interval
from orchestr8.master.status.problems.address_ranges import pod_range_problems
from orchestr8.problems import FAILURE, WARNING
from orchestr8.rpc.methods.nodes import NODE_ASSIGNMENTS, AssignmentsParams
from orchestr8.rpc.packs import unpack
from orchestr8.worker.agent.assignments import Assignments, AssignmentStore
from orchestr8.worker.agent.node.loaded_rules import LoadedRules
from tests.support.nodes.fakes import FakeStore, key_of, masters
from tests.support.nodes.feed import fresh_state


def meta(name, value="", namespace="default"):
    return ObjectMeta(name=name, namespace=namespace, uid=name, annotations={"value": value})


def node(name, subnet=0, **labels):
    ready = NodeStatus(conditions=(NodeCondition(type="Ready", status="True"),))
    return Node(
        metadata=ObjectMeta(name=name, labels=labels), spec=NodeSpec(pod_cidr=f"10.70.{subnet}.0/24"), status=ready
    )


def endpoints(name, value=""):
    return EndpointSlice(metadata=meta(name, value), address_type="IPv4")


def pod(name, node_name):
    return Pod(metadata=meta(name), spec=PodSpec(node_name=node_name))


def settings(secret):
    spec = {"registries": [{"host": "example.org", "credentials": {"name": secret}}]}
    return codec.from_builtins("ClusterSettings", {"metadata": {"name": "cluster"}, "spec": spec})


class Worker:
    """Applies its messages with the agent's own code. ``states`` holds every set that took effect."""

    def __init__(self, name):
        self.name = name
        self.messages, self.states, self.seen = [], [], Assignments()
        self.paused_until = 0.0

    async def run(self, made):
        rules, params = LoadedRules(), AssignmentsParams()
        async with (
            made.worker(self.name, "m1", rules.service) as connection,
            NODE_ASSIGNMENTS.open(connection.stream, params) as stream,
        ):
            async for message in stream:
                await trio.sleep_until(self.paused_until)
                self.messages.append(message)
                self.seen = self.seen.accept(message)
                if self.seen.pending is None:
                    self.states.append(self.seen)
                    rules.record(self.seen.revision)


@asynccontextmanager
async def connected(count):
    async with masters("m1") as made, trio.open_nursery() as nursery:
        workers = [Worker(f"w{number}") for number in range(count)]
        made.store.put(*(node(each.name, disk="ssd") for each in workers))
        for worker in workers:
            nursery.start_soon(worker.run, made)
        await trio.sleep(5)
        yield made, workers, nursery
        nursery.cancel_scope.cancel()


def expected_objects(store, name):
    seen = Assignments()
    for message in fresh_state(name, store.view()):
        seen = seen.accept(message)
    return seen.objects


@pytest.mark.parametrize(("seed", "count"), [(1, 2), (2, 2), (3, 30), (4, 30)])
async def test_packs_add_up_to_the_full_state(autojump_clock, seed, count, monkeypatch):
    monkeypatch.setattr(assignments, "_PART_BYTES", 2_000)
    monkeypatch.setattr(public_objects, "_MESSAGE_COST", (400, 2))
    rng = random.Random(seed)
    async with connected(count) as (made, workers, nursery):
        made.store.put(*(Secret(metadata=meta(name, namespace="kube-system")) for name in "abc"))
        for step in range(120):
            name, value, host = rng.choice("abc"), str(step), f"w{rng.randrange(2)}"
            candidates = [Service(metadata=meta(name, value)), endpoints(name, value), pod(name, host), settings(name)]
            changed = rng.choice([*candidates, node(host, step, disk=name)])
            if rng.random() < 0.3 and made.store.view().stored(*key_of(changed)):
                made.store.delete(changed)
            else:
                made.store.put(changed)
            if step % 20 == 0:
                workers.append(Worker(host))
                nursery.start_soon(workers[-1].run, made)
            await trio.sleep(rng.choice([0, 0, 0.001, 0.03]))
        await trio.sleep(5)
        for worker in workers:
            assert worker.seen.objects == expected_objects(made.store, worker.name)
            own_nodes = filter(None, (state.node(worker.name) for state in worker.states))
            assert all("disk" in each.metadata.labels for each in own_nodes)


async def test_a_change_is_encoded_once_for_all_workers(autojump_clock, monkeypatch):
    packed = []
    monkeypatch.setattr(
        public_objects, "pack", lambda changes, pack=public_objects.pack: packed.append(changes) or pack(changes)
    )
    async with connected(40) as (made, workers, _):
        assert len(packed) <= 2  # the batch of Nodes and the full state
        packed.clear()
        made.store.put(endpoints("web"))
        await trio.sleep(1)
        assert len(packed) == 1
        assert all(worker.seen.slices() for worker in workers)


async def test_a_pod_and_its_service_do_not_wait_for_the_broadcast(autojump_clock):
    async with connected(60) as (made, workers, _):
        made.store.put(endpoints("first"))
        await trio.sleep(0.001)
        waiting = next(worker for worker in workers if not worker.seen.slices())
        made.store.put(Service(metadata=meta("web")), pod("web", waiting.name))
        await trio.sleep(0.001)
        assert next(state for state in waiting.states if state.pods()).services()


async def test_revision_does_not_cover_endpoints_that_wait_for_the_broadcast(autojump_clock):
    async with connected(60) as (made, (worker, *_), _):
        made.store.put(endpoints("first"))
        await trio.sleep(0.001)
        sealed = made.store.revision
        made.store.put(endpoints("second"), pod("web", worker.name))
        await trio.sleep(0.001)
        assert (len(worker.seen.pods()), len(worker.seen.slices()), worker.seen.revision) == (1, 1, sealed)


async def test_wait_for_rules_outlasts_a_broadcast_that_is_longer_than_the_silence(autojump_clock):
    async with connected(150) as (made, workers, _):
        made.store.put(endpoints("web"))
        started = trio.current_time()
        await made.nodes["m1"].rules.wait_for_slices("default", silence_seconds=0.2)
        assert all(worker.seen.slices() for worker in workers)
        assert 0.2 < trio.current_time() - started < 1


async def test_stalled_worker_gets_the_full_state_instead_of_every_version(autojump_clock):
    rng = random.Random(0)
    async with connected(1) as (made, (worker,), _):
        worker.paused_until = trio.current_time() + 8
        for _ in range(500):
            made.store.put(endpoints("web", rng.randbytes(1_000).hex()))
            await trio.sleep(0.01)
        await trio.sleep(5)
        assert worker.seen.objects == expected_objects(made.store, worker.name)
        assert sum(len(each.get("packs", ())) for each in worker.messages) < 100


@pytest.mark.parametrize(
    "data", [b"junk", zlib.compress(b"\x81\xa1x\xc6\x00\x80\x00\x00" + bytes(8 * limits.MIB))], ids=["damaged", "large"]
)
def test_bad_pack_is_rejected(data):
    with pytest.raises(BadRequest, match="cannot read a pack"):
        unpack(data)


def test_heartbeats_slow_down_only_in_large_clusters():
    assert [heartbeat_interval(nodes) for nodes in (0, 50, 199, 200, 1_000, 5_000)] == [1, 1, 1, 2, 10, 10]


def test_skipped_heartbeats_count_as_received_on_every_master():
    first, second = (Heartbeats(name, ("m1", "m2"), 0) for name in ("m1", "m2"))
    first.connected("w1", 100)
    first.record_heartbeat("w1", 100, next_seconds=3_600)
    assert first.last_seen("w1") == 109
    for now in (101, 105, 112):
        second.merge_report("m1", first.report(now), now, skipping=first.skipping(now))
        assert second.last_seen("w1") == 109


def test_reported_age_excludes_the_heartbeats_that_a_node_may_skip():
    heartbeats = Heartbeats("m1", ("m1", "m2"), 0)
    heartbeats.connected("w1", 100)
    heartbeats.record_heartbeat("w1", 100, next_seconds=10)
    assert (heartbeats.report(105), heartbeats.report(112)) == ({"w1": 0}, {"w1": 3})


def test_restarted_master_gives_a_large_cluster_time_to_reconnect():
    heartbeats = Heartbeats("m1", ("m1",), 100, lambda: 1_000)
    heartbeats.record_heartbeat("back", 101)
    assert (heartbeats.last_seen("back"), heartbeats.last_seen("on its way")) == (101, 154)


@pytest.mark.parametrize(("nodes", "severities"), [(204, []), (205, [WARNING]), (256, [WARNING]), (257, [FAILURE])])
def test_status_names_a_wider_pod_range_before_the_default_runs_out(nodes, severities):
    store = FakeStore()
    store.put(*(node(f"w{number}") for number in range(nodes)))
    problems = list(pod_range_problems(store.view(), "10.70.0.0/16"))
    assert [each.severity for each in problems] == severities
    assert all("network.cluster_cidr" in each.remedy and "10.68.0.0/14" in each.remedy for each in problems)


async def test_worker_saves_a_large_state_promptly_only_for_its_own_changes(autojump_clock):
    def changes(obj):
        return {"revision": 1, "put": [{"kind": obj.kind, "data": codec.encode(obj)}]}

    host = AsyncMock()
    store, saves = AssignmentStore(host, Assignments()), []
    elsewhere = {"revision": 1, "packs": [public_objects.pack(changes(endpoints("web", "x" * 1_500_000)))]}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.save_changes)
        for message, seconds in ((elsewhere, 1), (elsewhere, 1), (changes(pod("web", "w1")), 1), (elsewhere, 5)):
            store.accept(message)
            await trio.sleep(seconds)
            saves.append(host.save_encrypted.await_count)
        nursery.cancel_scope.cancel()
    assert saves == [1, 1, 2, 3]
