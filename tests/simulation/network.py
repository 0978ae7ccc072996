"""In-memory network of byte streams with delays, resets and partitions, driven by one seeded random generator.

``SimNetwork`` is the whole network. ``network.host(name, roles, address)`` returns one process's rpc.network.Network,
whose peer identity is (name, roles). It uses trio's clock, so delays take no real time under a MockClock. Like TCP, a
partition holds bytes back and delivers them after ``heal``, unless the connection was reset in the meantime. A
connection is reset by ``reset`` or by a partition that lasts ``silence_seconds``. ``cut(a, b)`` blocks both directions,
and ``cut_one_way(a, b)`` blocks only traffic from a to b. With ``reports_tcp``, streams count TCP segments.
"""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Iterable
from random import Random

import trio

from orchestr8.errors import Unavailable
from orchestr8.rpc.network import StreamHandler
from orchestr8.rpc.service import RpcPeer
from orchestr8.rpc.tcp_state import TcpState

_BUFFER_BYTES = 256 * 1024  # a sender blocks when this much is in flight


class SimNetwork:
    def __init__(
        self,
        random: Random,
        delay_seconds: tuple[float, float] = (0.0005, 0.002),
        dial_seconds: float = 3.0,
        silence_seconds: float = 15.0,
        reports_tcp: bool = False,
    ) -> None:
        """``delay_seconds`` bounds the one-way delay. Connecting across a partition hangs for ``dial_seconds``."""
        self.random = random
        self.delay_seconds = delay_seconds
        self.dial_seconds = dial_seconds
        self.silence_seconds = silence_seconds
        self.reports_tcp = reports_tcp
        self.stopped: set[str] = set()  # processes that read and send nothing, although their kernel acknowledges
        self._cut: dict[tuple[str, str], float] = {}  # direction -> time of the cut
        self._listeners: dict[str, tuple[SimHost, StreamHandler, trio.Nursery]] = {}
        self._streams: list[_Connection] = []
        self._ports = 40_000
        self._slow: dict[tuple[str, str], tuple[float, float]] = {}  # direction -> (end time, extra delay)
        self.trace = 0  # checksum of the time, direction and size of every send

    def host(self, name: str, roles: Iterable[str], address: str, identity: str = "") -> SimHost:
        """Return the network interface of one process.

        ``address`` is the ``host:port`` that it may listen on. Faults refer to it by ``name``. ``identity`` is the name
        in its certificate, if that is different.
        """
        return SimHost(self, name, frozenset(roles), address, identity or name)

    # -- faults ------------------------------------------------------------------------------------------------
    def cut_one_way(self, sender: str, receiver: str) -> None:
        self._cut.setdefault((sender, receiver), trio.current_time())

    def repair_one_way(self, sender: str, receiver: str) -> None:
        """Restore one direction and deliver the buffered bytes, or reset the connections if the cut was too long."""
        since = self._cut.pop((sender, receiver), None)
        if since is None:
            return
        broken = trio.current_time() - since >= self.silence_seconds
        for connection in list(self._streams):
            if set(connection.way) == {sender, receiver}:
                if broken:
                    connection.reset()
                connection.nudge()

    def slow(self, sender: str, receiver: str, extra_seconds: float, seconds: float) -> None:
        """Delay all traffic from ``sender`` to ``receiver`` by ``extra_seconds`` for the next ``seconds``."""
        self._slow[sender, receiver] = (trio.current_time() + seconds, extra_seconds)

    def cut(self, one: str, other: str) -> None:
        self.cut_one_way(one, other)
        self.cut_one_way(other, one)

    def isolate(self, name: str, others: Iterable[str]) -> None:
        for other in others:
            if other != name:
                self.cut(name, other)

    def heal(self) -> None:
        """Restore all links, and reset the connections that were cut for too long."""
        now = trio.current_time()
        for connection in list(self._streams):
            since = [self._cut[way] for way in (connection.way, connection.way[::-1]) if way in self._cut]
            if since and now - min(since) >= self.silence_seconds:
                connection.reset()
        self._cut.clear()
        self._slow.clear()
        for connection in self._streams:
            connection.nudge()

    def reset(self, one: str, other: str) -> None:
        """Reset every connection between the two hosts."""
        for connection in list(self._streams):
            if set(connection.way) == {one, other}:
                connection.reset()

    def kill(self, name: str) -> None:
        """Simulate the exit of process ``name``: reset its connections and close its listeners."""
        for connection in list(self._streams):
            if name in connection.way:
                connection.reset()
        for address, (host, _, _) in list(self._listeners.items()):
            if host.name == name:
                del self._listeners[address]

    def resume(self, name: str) -> None:
        self.stopped.discard(name)
        for connection in self._streams:
            connection.nudge()

    def passes(self, sender: str, receiver: str) -> bool:
        return (sender, receiver) not in self._cut

    # -- for hosts ---------------------------------------------------------------------------------------------
    async def dial(self, caller: SimHost, address: str) -> tuple[trio.abc.Stream, RpcPeer]:
        await trio.sleep(self.delay())
        listener = self._listeners.get(address)
        if listener is None:
            raise Unavailable(f"cannot reach {address}: connection refused")
        host, handler, nursery = listener
        if not (self.passes(caller.name, host.name) and self.passes(host.name, caller.name)):
            await trio.sleep(self.dial_seconds)
            raise Unavailable(f"no answer from {address}")
        self._ports += 1
        connection = _Connection(self, caller.name, host.name)
        self._streams.append(connection)
        nursery.start_soon(self._serve, connection, handler, caller.peer(f"{caller.name}:{self._ports}"))
        return connection.ends[0], host.peer(address)

    async def _serve(self, connection: _Connection, handler: StreamHandler, peer: RpcPeer) -> None:
        try:
            await handler(connection.ends[1], peer)
        finally:
            connection.reset()

    async def serve(self, host: SimHost, address: str, handler: StreamHandler, started: trio.TaskStatus[str]) -> None:
        if address in self._listeners:
            raise OSError(98, f"{address} is in use")
        async with trio.open_nursery() as nursery:
            mine = (host, handler, nursery)
            self._listeners[address] = mine
            started.started(address)
            try:
                await trio.sleep_forever()
            finally:
                if self._listeners.get(address) is mine:
                    del self._listeners[address]

    def delay(self, way: tuple[str, str] | None = None) -> float:
        until, extra = self._slow.get(way, (0.0, 0.0)) if way is not None else (0.0, 0.0)
        return self.random.uniform(*self.delay_seconds) + (extra if trio.current_time() < until else 0.0)

    def note(self, way: tuple[str, str], size_bytes: int) -> None:
        self.trace = zlib.crc32(f"{trio.current_time():.6f} {way[0]} {way[1]} {size_bytes}".encode(), self.trace)

    def forget(self, connection: _Connection) -> None:
        if connection in self._streams:
            self._streams.remove(connection)


class SimHost:
    """Simulated rpc.network.Network with a fixed peer identity."""

    def __init__(self, network: SimNetwork, name: str, roles: frozenset[str], address: str, identity: str) -> None:
        self.name = name
        self.identity = identity
        self.address = address
        self._network = network
        self._roles = roles

    def peer(self, address: str) -> RpcPeer:
        return RpcPeer(name=self.identity, roles=self._roles, address=address)

    async def dial(self, address: str) -> tuple[trio.abc.Stream, RpcPeer]:
        return await self._network.dial(self, address)

    async def serve(
        self, address: str, handler: StreamHandler, *, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
    ) -> None:
        await self._network.serve(self, address, handler, task_status)


class _Connection:
    def __init__(self, network: SimNetwork, dialer: str, listener: str) -> None:
        self.way = (dialer, listener)
        self._network = network
        there = _Pipe(network, dialer, listener)
        back = _Pipe(network, listener, dialer)
        self._pipes = (there, back)
        self.ends = (_End(network, self, back, there), _End(network, self, there, back))

    def reset(self) -> None:
        for pipe in self._pipes:
            pipe.broken = True
            pipe.nudge()
        self._network.forget(self)

    def nudge(self) -> None:
        for pipe in self._pipes:
            pipe.nudge()

    def closed(self) -> None:
        if all(pipe.ended for pipe in self._pipes):
            self._network.forget(self)


class _Pipe:
    """One direction of a connection."""

    def __init__(self, network: SimNetwork, sender: str, receiver: str) -> None:
        self._network = network
        self._way = (sender, receiver)
        self._chunks: deque[tuple[float, bytes]] = deque()  # (arrival time, data); empty data means EOF
        self._bytes = 0
        self._arrival = 0.0
        self._changed = trio.lowlevel.ParkingLot()
        self._acks: deque[float] = deque()  # arrival times of the acknowledgements in flight
        self._acknowledged = 0
        self.sent = 0
        self.delivered = 0
        self.broken = False
        self.ended = False  # the sender has closed
        self.closed = False  # the receiver has closed

    def nudge(self) -> None:
        self._changed.unpark_all()

    async def send(self, data: bytes) -> None:
        await trio.lowlevel.checkpoint()
        while self._bytes >= _BUFFER_BYTES and not self.broken:
            await self._changed.park()
        if self.broken or self.ended:
            raise trio.BrokenResourceError("connection reset")
        self._put(data)

    def end(self) -> None:
        if not self.ended and not self.broken:
            self._put(b"")
        self.ended = True

    def _put(self, data: bytes) -> None:
        self._network.note(self._way, len(data))
        self._arrival = max(self._arrival, trio.current_time() + self._network.delay(self._way))
        self._chunks.append((self._arrival, data))
        self._bytes += len(data)
        self.sent += 1
        if self._network.passes(*self._way):
            self.delivered += 1
            if self._network.passes(*self._way[::-1]):
                self.count_acknowledgements()
                self._acks.append(2 * self._arrival - trio.current_time())
        self.nudge()

    def count_acknowledgements(self) -> int:
        while self._acks and self._acks[0] <= trio.current_time():
            self._acks.popleft()
            self._acknowledged += 1
        return self._acknowledged

    async def receive(self) -> bytes:
        await trio.lowlevel.checkpoint()
        while True:
            if self.closed:
                raise trio.ClosedResourceError
            if self.broken:
                raise trio.BrokenResourceError("connection reset")
            is_stopped = not self._network.stopped.isdisjoint(self._way)
            if not self._chunks or is_stopped or not self._network.passes(*self._way):
                await self._changed.park()
            elif self._chunks[0][0] > trio.current_time():
                with trio.move_on_at(self._chunks[0][0]):
                    await self._changed.park()
            else:
                data = self._chunks[0][1]
                if data:  # keep the EOF marker, so that later calls see it too
                    self._chunks.popleft()
                    self._bytes -= len(data)
                    self.nudge()
                return data


class _End(trio.abc.Stream):
    def __init__(self, network: SimNetwork, connection: _Connection, inbound: _Pipe, outbound: _Pipe) -> None:
        self._network = network
        self._connection = connection
        self._inbound = inbound
        self._outbound = outbound
        self._closed = False

    def tcp_state(self) -> TcpState | None:
        if not self._network.reports_tcp:
            return None
        received = self._inbound.delivered + self._outbound.count_acknowledgements()
        return TcpState(self._outbound.sent, received, 2 * self._network.delay_seconds[0])

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        if self._closed:
            raise trio.ClosedResourceError
        await self._outbound.send(bytes(data))

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        return await self._inbound.receive()

    async def aclose(self) -> None:
        self._closed = True
        self._outbound.end()
        self._inbound.closed = True
        self._inbound.nudge()
        self._connection.closed()
        await trio.lowlevel.checkpoint()
