"""Tests that costly pods block neither the event loop nor the pods of other namespaces."""

from __future__ import annotations

import threading

import trio

from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Toleration
from orchestr8.master.policy import cpu_shares
from orchestr8.master.scheduler import cycle, rounds
from orchestr8.util.clock import Clock
from tests.support.controllers.counting_clock import CountingClock
from tests.support.scheduler.cluster import node, pod
from tests.support.scheduler.loop import get, nodes_of, scheduler

MANY_TOLERATIONS = [Toleration(key=f"key-{i}") for i in range(1_000)]


async def wait_until_bound(store, name):
    with trio.fail_after(60):
        async with store.watch(store.revision) as changes:
            while not get(store, name).spec.node_name:
                await anext(changes)
    return get(store, name).spec.node_name


async def test_namespace_with_slow_pods_gets_only_its_share(autojump_clock, monkeypatch):
    clock, place = CountingClock(), cycle._Round.place

    def place_slowly(state, info, index):
        clock.worked_seconds += info.namespace == "slow"
        place(state, info, index)

    monkeypatch.setattr(cycle._Round, "place", place_slowly)
    slow = [with_metadata(pod(f"p{i}", age=60), namespace="slow") for i in range(20)]
    async with scheduler(node("a"), *slow, pod("web"), clock=clock) as store:
        await trio.sleep(0.1)
        assert get(store, "web").spec.node_name == "a"
        await trio.sleep(20)
        assert clock.worked_seconds == cpu_shares.BURST_SECONDS + 20 * cpu_shares.SHARE + 1
        await trio.sleep(60)
        assert all(nodes_of(store).values())


async def test_large_pod_is_placed_in_a_thread_and_avoids_a_node_that_is_cordoned_meanwhile(monkeypatch):
    threads = []

    def schedule(*arguments):
        threads.append(threading.current_thread())
        if len(threads) == 1:
            trio.from_thread.run_sync(store.put, node("a", cordoned=True), node("b"))
        return cycle.schedule(*arguments)

    monkeypatch.setattr(rounds, "schedule", schedule)
    async with scheduler(node("a"), pod("large", tolerations=MANY_TOLERATIONS), clock=Clock()) as store:
        assert await wait_until_bound(store, "large") == "b"
        assert threading.current_thread() not in threads
        store.put(pod("small"))
        await wait_until_bound(store, "small")
        assert threads[-1] is threading.current_thread()
