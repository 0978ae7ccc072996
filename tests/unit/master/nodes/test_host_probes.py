"""Tests of how the leader and other nodes probe the host of a silent node."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
import trio.testing

from orchestr8.master.controllers.node.failure_detector import is_dead
from orchestr8.master.nodes.host_probes import HostProber
from orchestr8.rpc.service import MASTERS, MessageStream, RpcPeer, RpcService
from tests.support.network.sites import site_node
from tests.support.nodes.fakes import Masters, masters
from tests.support.rpc.services import untyped_service

FAILS = None  # a worker that responds with an error


@asynccontextmanager
async def opinion_of(
    made: Masters, mine: bool, others: dict[str, bool | None], nat: dict[str, str] | None = None
) -> AsyncIterator[HostProber]:
    """Run the prober on the leader m1 while w1 is silent.

    ``mine`` is the result of m1's own ping. ``others`` maps each node connected to m2 to the result of its ping.
    ``nat`` has the outside addresses of the nodes behind NAT.
    """

    def sees(answers: bool) -> RpcService:
        async def ping(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
            assert params == {"node": "w1"}
            await stream.send({"answers": answers})

        return untyped_service(streams={"host.ping": ping}, roles=(MASTERS,))

    async def ping(ip: str) -> bool:
        assert ip == "10.0.0.1"
        await trio.sleep(1)
        return mine

    for name, ip in {"w1": "10.0.0.1", **dict.fromkeys(others, "10.0.0.9")}.items():
        made.store.put(site_node(name, ip, (nat or {}).get(name, "")))
    async with trio.open_nursery() as nursery:
        leader = made.nodes["m1"]
        for name, answers in others.items():
            nursery.start_soon(_live, made, name, RpcService() if answers is FAILS else sees(answers))
        await trio.sleep(3)
        opinion = HostProber(made.store, leader.heartbeats, leader.workers, ping, random.Random(1))
        nursery.start_soon(opinion.run)
        yield opinion
        nursery.cancel_scope.cancel()


async def _live(made: Masters, name: str, service: RpcService) -> None:
    async with made.worker(name, "m2", service) as worker:
        while True:
            await worker.call("node.heartbeat", {"boot_id": "b", "sequence": 1})
            await trio.sleep(1)


@pytest.mark.parametrize(
    ("mine", "others", "dead"),
    [
        (False, {"w2": False, "w3": False}, True),
        (False, {"w2": True, "w3": False}, False),
        (False, {"w2": FAILS, "w3": FAILS}, True),
        (True, {"w2": FAILS, "w3": False}, False),
        (False, {}, True),
    ],
)
async def test_silent_host_is_dead_only_when_every_probe_fails(
    mine: bool, others: dict[str, bool | None], dead: bool, autojump_clock: trio.abc.Clock
) -> None:
    async with masters("m1", "m2") as made:
        started = trio.current_time()
        async with opinion_of(made, mine, others) as opinion:
            await trio.sleep(7.9)  # the lease plus the eviction timeout
            assert is_dead(opinion.evidence("w1"), started, trio.current_time()) == dead
            assert not any(opinion.evidence(name).unanswered_at > 0 for name in others), (
                "nobody looks for those that are well"
            )


@pytest.mark.parametrize("has_neighbour", [True, False])
async def test_only_its_own_site_judges_a_host_behind_nat(has_neighbour: bool, autojump_clock: trio.abc.Clock) -> None:
    """In the networks of the master and of w3, a stranger answers at w1's address."""
    nat = {"w1": "198.51.100.1", "w2": "198.51.100.1", "w3": "198.51.100.3"}
    async with masters("m1", "m2") as made:
        started = trio.current_time()
        async with opinion_of(made, True, {"w2": False, "w3": True} if has_neighbour else {"w3": True}, nat) as opinion:
            await trio.sleep(7.9)
            assert is_dead(opinion.evidence("w1"), started, trio.current_time())
            assert (opinion.evidence("w1").site_lost_at > started) != has_neighbour


async def test_probe_does_not_fail_because_the_leader_was_stalled(autojump_clock: trio.testing.MockClock) -> None:
    async def ping(ip: str) -> bool:
        if not pinged.is_set():
            autojump_clock.jump(10)
        await trio.sleep(0.5)
        pinged.set()
        return True

    pinged = trio.Event()
    async with masters("m1") as made, trio.open_nursery() as nursery:
        made.store.put(site_node("w1", "10.0.0.1", ""))
        prober = HostProber(made.store, made.nodes["m1"].heartbeats, made.nodes["m1"].workers, ping, random.Random(1))
        nursery.start_soon(prober.run)
        with trio.fail_after(15):
            await pinged.wait()
        assert prober.evidence("w1").unanswered_at < 0
        nursery.cancel_scope.cancel()
