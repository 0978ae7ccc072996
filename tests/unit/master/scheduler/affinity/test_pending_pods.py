"""Tests that a pod blocked by affinity rules is scheduled as soon as other pods satisfy them."""

from __future__ import annotations

import trio

from tests.support.scheduler.affinity.pods import HOST, asking, to
from tests.support.scheduler.cluster import node
from tests.support.scheduler.loop import get, nodes_of, scheduled, scheduler


async def test_pending_pod_is_scheduled_once_its_affinity_target_is(autojump_clock: trio.abc.Clock) -> None:
    nodes = [node(name, labels={HOST: name}) for name in ("a", "b", "c")]
    async with scheduler(*nodes, asking("web", near=[to(HOST, "db")], age=9)) as store:
        await trio.sleep(1)
        assert "didn't match pod affinity rules" in (scheduled(store, "web").message or "")
        store.put(asking("cache", labels={"app": "cache"}, near=[to(HOST)]), asking("db", labels={"app": "db"}))
        await trio.sleep(1)
        assert get(store, "db").spec.node_name is not None
        assert len(set(nodes_of(store).values())) == 1


async def test_pending_pod_is_scheduled_when_the_conflicting_pod_is_relabelled(autojump_clock: trio.abc.Clock) -> None:
    async with scheduler(node("a", labels={HOST: "a"}), asking("old", on="a")) as store:
        store.put(asking("new", apart=[to(HOST)]))
        await trio.sleep(1)
        assert "anti-affinity" in (scheduled(store, "new").message or "")
        store.put(asking("old", on="a", labels={"app": "set aside"}))
        await trio.sleep(1)
        assert get(store, "new").spec.node_name == "a"
