"""Tests of opening streams to a worker from any master, and of sharing heartbeats between masters."""

from __future__ import annotations

from typing import Any

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.errors import Forbidden, NotFound, Unavailable
from orchestr8.master.nodes.service import MASTER_USAGE
from orchestr8.rpc.connection import connect
from orchestr8.rpc.service import MessageStream, RpcPeer
from tests.support.nodes.fakes import Masters, master_peer, masters
from tests.support.nodes.service import register
from tests.support.nodes.sessions import settled, worker_service

THREE = ("m1", "m2", "m3")


@pytest.mark.parametrize("asked", THREE)
async def test_logs_can_be_read_through_any_master(asked: str, autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made, made.worker("w1", "m2", worker_service()):
        await settled(made)
        async with made.nodes[asked].workers.open_stream("w1", "pod.logs", {"uid": "u1"}) as stream:
            assert [line async for line in stream] == [b"line 0\n", b"line 1\n", b"line 2\n"]


@pytest.mark.parametrize("asked", ["m2", "m3"])
async def test_exec_is_bidirectional_and_returns_the_exit_code(asked: str, autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made, made.worker("w1", "m2", worker_service()):
        await settled(made)
        async with made.nodes[asked].workers.open_stream("w1", "pod.exec", {"uid": "u1"}) as stream:
            await stream.send({"channel": "stdin", "data": b"hello"})
            assert (await stream.receive())["data"] == b"HELLO"
            await stream.send_eof()
            assert [message async for message in stream] == [{"exit_code": 7}]


@pytest.mark.parametrize("asked", ["m2", "m3"])
async def test_worker_error_reaches_the_caller(asked: str, autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made, made.worker("w1", "m2", worker_service()):
        await settled(made)
        async with made.nodes[asked].workers.open_stream("w1", "pod.logs", {"uid": "other"}) as stream:
            with pytest.raises(NotFound, match="no pod other"):
                await stream.receive()


@pytest.mark.parametrize("asked", ["m2", "m3"])
async def test_closing_a_stream_cancels_it_on_the_worker(asked: str, autojump_clock: trio.abc.Clock) -> None:
    ended = trio.Event()

    async def follow(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        try:
            await stream.send(b"first")
            await trio.sleep_forever()
        finally:
            ended.set()

    async with masters(*THREE) as made, made.worker("w1", "m2", worker_service(**{"pod.logs": follow})):
        await settled(made)
        async with made.nodes[asked].workers.open_stream("w1", "pod.logs", {}) as stream:
            assert await stream.receive() == b"first"
        await ended.wait()


async def test_slow_reader_applies_backpressure_to_the_worker(autojump_clock: trio.abc.Clock) -> None:
    sent = 0

    async def flood(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        nonlocal sent
        while True:
            await stream.send(b"x")
            sent += 1

    async with masters(*THREE) as made, made.worker("w1", "m2", worker_service(**{"pod.logs": flood})):
        await settled(made)
        async with made.nodes["m3"].workers.open_stream("w1", "pod.logs", {}) as stream:
            await stream.receive()
            await trio.sleep(5)
            assert sent < 4 * 64


async def test_stream_to_a_disconnected_worker_fails_as_unavailable(autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made:
        await settled(made)
        with pytest.raises(Unavailable, match="node w9 is not connected"):
            async with made.nodes["m1"].workers.open_stream("w9", "pod.logs", {}):
                raise AssertionError("opened")


@pytest.mark.parametrize("asked", THREE)
@pytest.mark.parametrize(
    "method", ["image.blob.put", "image.context.put", "image.build", "pod.logs", "pod.exec", "pod.attach"]
)
async def test_a_command_waits_for_a_worker_that_is_reconnecting(asked, method, autojump_clock) -> None:
    async def greet(peer, params, stream) -> None:
        await stream.send(b"back")

    async def reconnect() -> None:
        await trio.sleep(6)
        async with made.worker("w1", "m2", worker_service(**{method: greet})):
            await trio.sleep_forever()

    async with masters(*THREE) as made, trio.open_nursery() as nursery:
        async with made.worker("w1", "m1"):
            await settled(made)
        await trio.sleep(1)
        nursery.start_soon(reconnect)
        async with made.nodes[asked].workers.open_stream("w1", method, {}) as stream:
            assert await stream.receive() == b"back"
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("method", "silent_seconds", "waited_seconds"),
    [("pod.exec", 4, 11), ("pod.exec", 60, 0), ("pod.port_forward", 4, 0), ("host.ping", 4, 0)],
)
async def test_only_commands_wait_and_only_for_a_recently_seen_worker(
    method, silent_seconds, waited_seconds, autojump_clock
) -> None:
    """A webhook's connection must not wait, because another pod can serve it."""
    async with masters(*THREE) as made:
        await settled(made)
        async with made.worker("w1", "m2") as worker:
            await register(worker)
            await trio.sleep(0.01)
        await trio.sleep(silent_seconds)
        started = trio.current_time()
        with pytest.raises(Unavailable, match="node w1 is not connected"):
            async with made.nodes["m1"].workers.open_stream("w1", method, {}):
                raise AssertionError("opened")
        assert trio.current_time() - started == pytest.approx(waited_seconds, abs=0.1)


async def test_stream_fails_as_unavailable_when_the_worker_disconnects(autojump_clock: trio.abc.Clock) -> None:
    async def follow(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        await stream.send(b"first")
        await trio.sleep_forever()

    async with masters(*THREE) as made:
        async with trio.open_nursery() as nursery:
            gone = trio.CancelScope()

            async def worker() -> None:
                with gone:
                    async with made.worker("w1", "m2", worker_service(**{"pod.logs": follow})):
                        await trio.sleep_forever()

            nursery.start_soon(worker)
            await settled(made)
            async with made.nodes["m1"].workers.open_stream("w1", "pod.logs", {}) as stream:
                await stream.receive()
                gone.cancel()
                with pytest.raises(Unavailable):
                    await stream.receive()


async def test_masters_relay_only_allowed_methods(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1") as made, connect(made.network.of(master_peer("m2")), "m1:7443") as other:
        params = {"node": "w1", "method": "node.shutdown", "params": {}}
        async with other.stream("master.worker_stream", params) as stream:
            with pytest.raises(Forbidden):
                await stream.receive()


async def test_a_newer_connection_of_a_worker_replaces_the_older(autojump_clock: trio.abc.Clock) -> None:
    async def older(peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        await stream.send(b"from the older")

    async with masters("m1") as made:
        async with made.worker("w1", "m1", worker_service(**{"pod.logs": older})):
            workers = made.nodes["m1"].workers
            async with made.worker("w1", "m1", worker_service()):
                await trio.sleep(1)
                async with workers.open_stream("w1", "pod.logs", {"uid": "u1"}) as stream:
                    assert await stream.receive() == b"line 0\n"
            await trio.sleep(1)
            # The newer connection is closed, and the master does not fall back to the older one.
            with pytest.raises(Unavailable):
                async with workers.open_stream("w1", "pod.logs", {}):
                    raise AssertionError("opened")


async def test_every_master_knows_when_each_worker_was_last_seen(autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made, made.worker("w1", "m2") as worker:
        await settled(made)
        await register(worker)
        await worker.call("node.heartbeat", {"boot_id": "b", "sequence": 1})
        beaten = trio.current_time()
        await trio.sleep(4)
        for name in THREE:
            assert abs(made.nodes[name].heartbeats.last_seen("w1") - beaten) < 0.01


async def test_a_restarted_master_learns_of_a_node_that_was_lost_before(autojump_clock: trio.abc.Clock) -> None:
    """Otherwise, as the leader, it would wait minutes for the node to boot, as it does after a blackout."""
    async with trio.open_nursery() as nursery:
        made = Masters(nursery, *THREE)
        running = {name: await made.start_one(name) for name in THREE}

        async def restart(*names: str) -> None:
            for name in names:
                running[name].cancel()
            await trio.testing.wait_all_tasks_blocked()
            running.update({name: await made.start_one(name) for name in names})
            await trio.sleep(limits.NODE_LEASE_SECONDS)

        async with made.worker("w1", "m3") as worker:
            await settled(made)
            await register(worker)
        await restart("m3")
        assert made.nodes["m3"].heartbeats.has_heard("w1")
        await restart(*THREE)
        assert not any(each.heartbeats.has_heard("w1") for each in made.nodes.values())
        nursery.cancel_scope.cancel()


async def test_second_connection_does_not_disturb_the_worker_session(autojump_clock: trio.abc.Clock) -> None:
    """A worker opens a second connection to renew its certificate."""
    async with masters(*THREE) as made, made.worker("w1", "m2", worker_service()) as worker:
        await settled(made)
        await register(worker)
        workers = made.nodes["m1"].workers
        async with made.worker("w1", "m2"):
            await trio.sleep(1)
            async with workers.open_stream("w1", "pod.logs", {"uid": "u1"}) as stream:
                assert await stream.receive() == b"line 0\n"
        await worker.call("node.heartbeat", {"boot_id": "b", "sequence": 1})
        beaten = trio.current_time()
        await trio.sleep(2)
        assert abs(made.nodes["m1"].heartbeats.last_seen("w1") - beaten) < 0.01
        async with workers.open_stream("w1", "pod.logs", {"uid": "u1"}) as stream:
            assert await stream.receive() == b"line 0\n"


async def test_a_worker_is_found_at_once_after_it_moved_to_another_master(autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made:
        async with made.worker("w1", "m1", worker_service()):
            await settled(made)
        async with made.worker("w1", "m2", worker_service()):
            await trio.sleep(0.01)
            async with made.nodes["m3"].workers.open_stream("w1", "pod.logs", {"uid": "u1"}) as stream:
                assert await stream.receive() == b"line 0\n"


async def test_partitioned_master_redirects_its_workers(autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made, made.worker("w1", "m2") as worker:
        await settled(made)
        await register(worker)
        await made.network.cut_off(("m2", "m1:7443"), ("m2", "m3:7443"), ("m1", "m2:7443"), ("m3", "m2:7443"))
        await trio.sleep(4)
        with pytest.raises(Unavailable, match="connect to another"):
            await worker.call("node.heartbeat", {"boot_id": "b", "sequence": 9})


async def test_links_between_masters_reconnect_automatically(autojump_clock: trio.abc.Clock) -> None:
    async with masters(*THREE) as made, made.worker("w1", "m2") as worker:
        await settled(made)
        await register(worker)
        await made.network.cut_off(("m2", "m1:7443"), ("m2", "m3:7443"))
        await trio.sleep(60)
        made.network.cut.clear()
        await trio.sleep(10)
        await worker.call("node.heartbeat", {"boot_id": "b", "sequence": 9})
        beaten = trio.current_time()
        await trio.sleep(2)
        assert abs(made.nodes["m1"].heartbeats.last_seen("w1") - beaten) < 0.01


async def test_idle_broken_link_is_reconnected(
    autojump_clock: trio.abc.Clock,
) -> None:
    async with masters(*THREE) as made:
        await settled(made)
        await made.network.cut_off(("m2", "m1:7443"))  # m1 keeps sending requests over its own link
        made.network.cut.clear()
        await trio.sleep(10)
        assert len(await made.nodes["m2"].workers.ask_masters(MASTER_USAGE, None)) == 2


async def test_membership_changes_update_master_links_and_workers(autojump_clock: trio.abc.Clock) -> None:
    async with masters("m1", "m2", "m3") as made, made.worker("w1", "m1") as worker:
        await register(worker)
        await settled(made)
        await made.network.cut_off(("m1", "m2:7443"), ("m2", "m1:7443"))
        made.network.handlers["m2:8443"] = made.network.handlers["m2:7443"]
        now = {"m1": "m1:7443", "m2": "m2:8443"}
        for name in ("m1", "m2"):
            made.nodes[name].set_members(now, voters=now)
        made.network.cut.discard(("m2", "m1:7443"))
        await trio.sleep(8)
        answer = await worker.call("node.heartbeat", {"boot_id": "b", "sequence": 1})
        assert answer["masters"] == ["m1:7443", "m2:8443"]
        assert made.nodes["m1"].heartbeats.is_linked("m2", trio.current_time()), "m1 dials where m2 is now"
        assert not made.nodes["m1"].heartbeats.is_linked("m3", trio.current_time()), "m3 was removed"
