"""Tests of the thread that sends heartbeats, for a limited time, while a worker's event loop is blocked."""

from __future__ import annotations

import queue
import threading
from collections.abc import Iterator
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.rpc.connection import RpcConnection
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.server import serve
from orchestr8.rpc.service import RpcPeer
from orchestr8.worker.agent.masters.heartbeat_thread import Heartbeat, HeartbeatThread
from tests.support.agent.world import world
from tests.support.pki.identities import identity, today
from tests.support.rpc.services import untyped_service

PERIOD_SECONDS = 0.1  # the loop counts as stuck after thirty periods
AUTHORITY = ca.create(today())


class Master:
    """A master that runs in its own thread, because the test plays the blocked event loop."""

    def __init__(self) -> None:
        self.received: queue.Queue[Any] = queue.Queue()
        self.address: queue.Queue[str] = queue.Queue()
        self.left: queue.Queue[str] = queue.Queue()
        self._stop: Any = None
        self._thread = threading.Thread(target=trio.run, args=(self._run,))

    async def _run(self) -> None:
        mine = identity(AUTHORITY, certificates.master("m1", ["127.0.0.1"]))
        network = TlsNetwork(client=tls_contexts.rpc_client(mine.ca_pem, mine), server=tls_contexts.rpc_server(mine))

        async def heartbeat(peer: RpcPeer, params: Any) -> dict[str, Any]:
            self.received.put((peer.short_name, params))
            return {"masters": []}

        async def beside(connection: RpcConnection) -> None:
            await connection.wait_closed()
            self.left.put(connection.peer.short_name)

        token, scope = trio.lowlevel.current_trio_token(), trio.CancelScope()
        self._stop = lambda: token.run_sync_soon(scope.cancel)
        with scope:
            async with trio.open_nursery() as nursery:
                service = untyped_service({"node.heartbeat": heartbeat})
                self.address.put(await nursery.start(serve, network, "127.0.0.1:0", service, beside))

    def __enter__(self) -> Master:
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop()
        self._thread.join()


@pytest.fixture
def master() -> Iterator[Master]:
    with Master() as made:
        yield made


def test_thread_sends_heartbeats_while_the_loop_is_blocked(master: Master) -> None:
    node = identity(AUTHORITY, certificates.node("w1"))
    beat = Heartbeat(master.address.get(timeout=10), "boot", 7)
    with HeartbeatThread(TlsNetwork(client=tls_contexts.rpc_client(node.ca_pem, node)), PERIOD_SECONDS) as thread:
        thread.sent(beat)
        for _ in range(3):
            assert master.received.get(timeout=10) == ("w1", {"boot_id": "boot", "sequence": 7})
        thread.sent(None)
        assert master.left.get(timeout=10) == "w1"


def test_thread_stops_heartbeats_when_the_loop_stays_stuck(master: Master) -> None:
    node = identity(AUTHORITY, certificates.node("w1"))
    beat = Heartbeat(master.address.get(timeout=10), "boot", 7)
    with HeartbeatThread(TlsNetwork(client=tls_contexts.rpc_client(node.ca_pem, node)), PERIOD_SECONDS) as thread:
        thread.sent(beat)
        assert master.received.get(timeout=10)
        assert master.left.get(timeout=10) == "w1"


async def test_thread_is_given_the_master_and_the_boot_id(autojump_clock: MockClock) -> None:
    async with world(masters=("m1",)) as w:
        await w.cluster.until(lambda: w.last_beat is not None)
        assert w.last_beat is not None and (w.last_beat.master, w.last_beat.boot_id) == ("m1:7443", w.host.boot_id)
