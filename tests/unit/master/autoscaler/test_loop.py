"""Tests of the autoscaler loop, which polls metrics only while an autoscaler exists."""

from __future__ import annotations

from collections.abc import Mapping

import trio

from orchestr8.api.core.events import Event
from orchestr8.api.workloads.autoscaling import HorizontalPodAutoscaler
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.access.identity import Identity
from orchestr8.master.autoscaler import decide
from orchestr8.master.autoscaler.loop import SYNC_PERIOD_SECONDS, run_autoscaler
from orchestr8.master.state.protocols import WritesDenied
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.store.command import Txn
from orchestr8.util.clock import Clock
from tests.support.autoscaler.adapters import QUEUE, registered, values
from tests.support.autoscaler.decide import Cluster
from tests.support.controllers.cluster import LocalStore
from tests.support.errors import Bug


async def no_adapter(api_service: str, path: str, identity: Identity) -> bytes:
    raise AssertionError("no metric here is an adapter's")


async def test_loop_scales_up_and_stops_polling_without_autoscalers(autojump_clock: object) -> None:
    cluster = Cluster(1.0, 1.0)
    store, asked = LocalStore(cluster.state), []

    async def usage() -> Mapping[str, NodeUsage]:
        asked.append(trio.current_time())
        return cluster.uses()

    async with trio.open_nursery() as nursery:
        clock = Clock(cluster.now.wall.timestamp() - trio.current_time())
        nursery.start_soon(run_autoscaler, store, store, clock, cluster.names, usage, no_adapter)
        await trio.sleep(1.5 * SYNC_PERIOD_SECONDS)
        assert cluster.get(Deployment, "web").spec.replicas == 4
        assert [event.reason for event in cluster.list(Event)] == ["SuccessfulRescale"]
        assert len(asked) == 1
        cluster.remove(cluster.get(HorizontalPodAutoscaler, "web"))
        await trio.sleep(2 * SYNC_PERIOD_SECONDS)
        assert len(asked) == 1
        nursery.cancel_scope.cancel()


async def test_adapters_get_the_autoscaler_identity_and_cannot_block_the_loop(autojump_clock: object) -> None:
    silent = {**QUEUE, "external": {**QUEUE["external"], "metric": {"name": "silent"}}}
    cluster = registered(Cluster(0.5, 0.5, metrics=[silent, QUEUE]))
    store, users = LocalStore(cluster.state), set()

    async def usage() -> Mapping[str, NodeUsage]:
        return {}

    async def get(api_service: str, path: str, identity: Identity) -> bytes:
        users.add(identity.user)
        if path.endswith("/silent"):
            await trio.sleep_forever()
        return values(queue="40")

    with trio.move_on_after(1.9 * SYNC_PERIOD_SECONDS):
        clock = Clock(cluster.now.wall.timestamp() - trio.current_time())
        await run_autoscaler(store, store, clock, cluster.names, usage, get)
    assert cluster.get(Deployment, "web").spec.replicas == 4
    assert users == {"system:serviceaccount:kube-system:horizontal-pod-autoscaler"}


async def test_exception_is_reported_on_the_autoscaler_and_retried(autojump_clock, monkeypatch, unexpected_errors):
    cluster, bug = Cluster(1.0, 1.0), Bug(monkeypatch, decide, "decide")
    store = LocalStore(cluster.state)

    async def usage() -> Mapping[str, NodeUsage]:
        return cluster.uses()

    async with trio.open_nursery() as nursery:
        clock = Clock(cluster.now.wall.timestamp() - trio.current_time())
        nursery.start_soon(run_autoscaler, store, store, clock, cluster.names, usage, no_adapter)
        await trio.sleep(1.5 * SYNC_PERIOD_SECONDS)
        assert [event.reason for event in cluster.list(Event)] == ["UnforeseenError"]
        bug.is_fixed = True
        await trio.sleep(SYNC_PERIOD_SECONDS)
        assert cluster.get(Deployment, "web").spec.replicas == 4
        nursery.cancel_scope.cancel()
    assert unexpected_errors.take() == ["an autoscaler"]


async def test_denied_scaling_is_reported_in_an_event(autojump_clock: object) -> None:
    cluster = Cluster(1.0, 1.0)
    store = LocalStore(cluster.state)

    async def usage() -> Mapping[str, NodeUsage]:
        return cluster.uses()

    async def deny(writer: str, txn: Txn) -> Txn:
        raise WritesDenied({txn.writes[0].key: f"not {writer}"})

    with trio.move_on_after(1.5 * SYNC_PERIOD_SECONDS):
        clock = Clock(cluster.now.wall.timestamp() - trio.current_time())
        await run_autoscaler(store, store, clock, cluster.names, usage, no_adapter, deny)
    assert cluster.get(Deployment, "web").spec.replicas == 2
    assert [(each.reason, each.message) for each in cluster.list(Event)] == [
        ("FailedRescale", "not horizontal-pod-autoscaler")
    ]
