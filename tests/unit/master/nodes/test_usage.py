"""Tests that every master can read a node's recent usage, whichever master the node is connected to."""

from __future__ import annotations

from typing import Any

import pytest
import trio

from orchestr8 import limits
from orchestr8.rpc.service import RpcPeer
from tests.support.nodes.fakes import masters

THREE = ("m1", "m2", "m3")


def use(at: float, memory_bytes: int = 100) -> dict[str, Any]:
    pods = [["u1", [["main", 5, 6]]]]
    return {"at": at, "window_seconds": 10.0, "cpu_nanocores": 1, "memory_bytes": memory_bytes, "pods": pods}


@pytest.mark.parametrize("asked", THREE)
async def test_every_master_returns_the_usage_of_every_node(asked: str, autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made, made.worker("w1", "m2") as w1, made.worker("w2", "m3") as w2:
        await trio.sleep(3)
        await w1.call("node.usage", use(1.0))
        await w2.call("node.usage", use(1.0, memory_bytes=7))
        usage_by_node = await made.nodes[asked].usage()
        assert {node: each.memory_bytes for node, each in usage_by_node.items()} == {"w1": 100, "w2": 7}
        assert usage_by_node["w1"].pods[0].containers[0].memory_bytes == 6


async def test_newest_report_wins_after_a_node_changes_its_master(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1", "m2") as made:
        await trio.sleep(3)
        for master, at, amount in (("m2", 1.0, 10), ("m1", 11.0, 20)):
            async with made.worker("w1", master) as worker:
                await worker.call("node.usage", use(at, amount))
        for node in made.nodes.values():
            assert (await node.usage())["w1"].memory_bytes == 20


async def test_usage_of_a_silent_node_expires(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, made.worker("w1", "m1") as worker:
        await worker.call("node.usage", use(1.0))
        await trio.sleep(limits.USAGE_KEPT_SECONDS + 1)
        assert await made.nodes["m1"].usage() == {}


async def test_unresponsive_master_does_not_block_the_usage_query(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1", "m2") as made, made.worker("w1", "m1") as worker:
        await trio.sleep(3)
        await worker.call("node.usage", use(1.0))

        async def hang(peer: RpcPeer, params: Any) -> Any:
            await trio.sleep_forever()

        made.nodes["m2"].service.methods["master.usage"] = hang
        with trio.fail_after(5):
            assert set(await made.nodes["m1"].usage()) == {"w1"}
