"""Pods stop, and commands return, only after the nodes have confirmed their Service rules."""

from __future__ import annotations

import math

import pytest
import trio

from orchestr8 import limits
from orchestr8.api.machinery import selectors
from orchestr8.api.network.service import SERVICE_NAME, EndpointSlice
from orchestr8.master.nodes.service_rules import MASTER_RULES
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.methods.workers import RULES_LOADED
from orchestr8.util.listening_sockets import ListeningSocket
from orchestr8.worker.agent.pods import termination
from tests.simulation.cluster.checks import live_sandboxes
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy

SLOW_SECONDS = 3.0


def slow_down(worker, seconds=SLOW_SECONDS):
    load = worker.kernel.sync_services

    async def load_slowly(ports):
        await trio.sleep(seconds if ports != worker.kernel.ports else 0)
        await load(ports)

    worker.kernel.sync_services = load_slowly


def backends(worker):
    return {each.ip for port in worker.kernel.ports if port.name.startswith("default/shop/") for each in port.backends}


def ready_addresses(cluster):
    return {each.status.pod_ip for each in cluster.pods("shop-") if each.is_ready}


async def seconds_to_confirm(cluster):
    """Change an EndpointSlice, and return how long the wait for it takes on the first master."""
    (part,) = cluster.view.matching(EndpointSlice, "default", selectors.from_labels({SERVICE_NAME: "shop"}))
    await cluster.run(f"label service shop changed={part.metadata.resource_version} --overwrite")
    deps = cluster.world.api()[0]
    await cluster.wait_for("the slice changes", lambda: part not in deps.store.view().list(EndpointSlice, "default"))
    started = trio.current_time()
    await deps.wait_for_rules("default")
    return trio.current_time() - started


@pytest.mark.parametrize("load_seconds", [0, SLOW_SECONDS, math.inf])
async def test_deleted_pod_runs_until_no_node_routes_to_it(tmp_path, autojump_clock, load_seconds):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", "--port 80 --replicas 2"))
        await trio.sleep(1)
        pod, workers = cluster.pods("shop-")[0], dict(cluster.world.workers)
        own, (other,) = workers.pop(pod.spec.node_name), workers.values()
        assert pod.status.pod_ip in backends(other)
        slow_down(other, load_seconds)
        await cluster.run(f"delete pod {pod.metadata.name} --wait=false")
        started = trio.current_time()
        while pod.metadata.uid in {each.pod_uid for each in await live_sandboxes(own)}:  # noqa: ASYNC110
            await trio.sleep(0.05)
        expected = min(max(termination.SECONDS_MAX, load_seconds + 0.5), limits.RULES_SECONDS_MAX)
        assert trio.current_time() - started == pytest.approx(expected, abs=0.5)
        assert (pod.status.pod_ip in backends(other)) == (load_seconds == math.inf)


@pytest.mark.parametrize(
    ("options", "has_clients", "is_early"), [(VOLUME, False, True), (VOLUME, True, False), ("", False, False)]
)
async def test_idle_pod_stops_early_if_its_successor_waits(tmp_path, autojump_clock, options, has_clients, is_early):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", f"--port 80 {options}"))
        (pod,) = cluster.pods("shop-")
        own = cluster.world.workers[pod.spec.node_name]
        own.host.has_clients = has_clients
        await cluster.run(f"delete pod {pod.metadata.name} --wait=false")
        await trio.sleep(termination.SECONDS_MAX - 0.5)
        assert (pod.metadata.uid not in {each.pod_uid for each in await live_sandboxes(own)}) == is_early
        await trio.sleep(1.5)
        assert pod.metadata.uid not in {each.pod_uid for each in await live_sandboxes(own)}


@pytest.mark.parametrize(("stall_seconds", "expected"), [(12, 12), (math.inf, 15)])
async def test_deleted_pod_runs_until_its_server_has_accepted_every_connection(
    tmp_path, autojump_clock, stall_seconds, expected
):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", "--port 80"))
        (pod,) = cluster.pods("shop-")
        own = cluster.world.workers[pod.spec.node_name]
        await cluster.run(f"delete pod {pod.metadata.name} --wait=false")
        started = trio.current_time()
        own.host.sockets = lambda _: {ListeningSocket(80, has_backlog=trio.current_time() < started + stall_seconds)}
        while pod.metadata.uid in {each.pod_uid for each in await live_sandboxes(own)}:  # noqa: ASYNC110
            await trio.sleep(0.05)
        assert trio.current_time() - started == pytest.approx(expected, abs=0.5)


@pytest.mark.parametrize("command", ["deploy", "move"])
async def test_command_returns_after_a_slow_node_routes_to_the_new_pod(tmp_path, autojump_clock, command):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", f"--port 80 {VOLUME}"))
        (pod,), workers = cluster.pods("shop-"), cluster.world.workers
        (other,) = workers.keys() - {pod.spec.node_name}
        slow_down(workers[other])
        claim = next(each.persistent_volume_claim for each in pod.spec.volumes if each.persistent_volume_claim)
        move = f"volume move {claim.claim_name} --to {other} --stop-pods"
        await cluster.run(move if command == "move" else deploy(cluster, "v2"))
        assert backends(workers[other]) == ready_addresses(cluster) != {pod.status.pod_ip}


async def test_silent_node_costs_only_the_silence_timeout(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", "--port 80"))
        assert await seconds_to_confirm(cluster) < 0.3
        worker = cluster.world.workers["w2"]
        worker.starve()
        assert await seconds_to_confirm(cluster) == pytest.approx(limits.RULES_SILENCE_SECONDS, abs=0.1)


async def test_node_that_never_loads_its_rules_delays_only_the_first_wait(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", "--port 80"))
        await trio.sleep(1)
        slow_down(cluster.world.workers["w2"], math.inf)
        await cluster.run("scale deploy/shop --replicas 2")
        await cluster.wait_for("the pod is ready", lambda: len(ready_addresses(cluster)) == 2)
        assert await seconds_to_confirm(cluster) == pytest.approx(limits.RULES_SECONDS_MAX, abs=0.1)
        await trio.sleep(1)
        assert await seconds_to_confirm(cluster) == pytest.approx(limits.RULES_SILENCE_SECONDS, abs=0.1)


async def test_callers_share_their_questions_and_an_idle_cluster_asks_none(tmp_path, autojump_clock, monkeypatch):
    methods = []

    def record_methods(name):
        send = getattr(RpcConnection, name)

        def record(connection, method, *arguments, **options):
            methods.append(method)
            return send(connection, method, *arguments, **options)

        monkeypatch.setattr(RpcConnection, name, record)

    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", "--port 80"))
        await trio.sleep(1)
        record_methods("call")
        record_methods("stream")
        async with trio.open_nursery() as nursery:
            for _ in range(100):
                nursery.start_soon(cluster.world.api()[0].wait_for_rules, "default")
        await trio.sleep(1)
        assert methods.count(RULES_LOADED.name) == len(cluster.world.workers) and methods.count(MASTER_RULES.name) < 10
        methods.clear()
        await trio.sleep(30)
        assert methods and not {RULES_LOADED.name, MASTER_RULES.name} & set(methods)
