"""Track where each worker is connected, and open streams to it from any master.

A worker opens one connection to one master. Masters hold one link to each other. Over it each tells the others, once a
period and at once when a worker comes or goes, which workers it hears; over it a stream for a worker that is connected
elsewhere is relayed. There is one hop: the relaying end only looks among its own workers.
"""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Annotated, Any

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import Forbidden, Orchestr8Error, Unavailable
from orchestr8.master.nodes.heartbeats import Heartbeats
from orchestr8.master.protocols import PeerConnection
from orchestr8.pki.signers import NODE
from orchestr8.rpc.service import MASTERS, NODES, MessageStream, RpcPeer, RpcService
from orchestr8.wakeup import next_tick

_WORKER_STREAMS = (
    "pod.logs",
    "pod.log_lines",
    "pod.exec",
    "pod.attach",
    "pod.port_forward",
    "usage.history",
    "volume.usage",
    "volume.read",
    "volume.write",
    "volume.remove",
    "image.blob.put",
    "image.blob.get",
    "host.ping",
    "host.check",
    "host.control",
    "kubelet.get",
    "upgrade.host",
    "kubelet.forget_clients",
    "pki.certificate",
    "pki.trust",
)
_REDIAL_SECONDS_MAX = 5.0
_ASK_SECONDS = 2.0
_REPORT_TIMEOUT_SECONDS = limits.NODE_LEASE_SECONDS / 2

_log = structlog.get_logger("orchestr8.nodes")

Dial = Callable[[str], AbstractAsyncContextManager[PeerConnection]]


class ReportParams(msgspec.Struct, frozen=True):
    """Holds the params and the result of ``master.nodes``: the age in seconds of each worker's last heartbeat.

    A master's process numbers its reports and names itself by a random ``instance``: of two reports that overtake each
    other on the way the later one counts.
    """

    master: str
    instance: int
    number: int
    ages: Annotated[dict[str, float], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)]


class RelayParams(msgspec.Struct, frozen=True):
    """Holds the params of ``master.worker_stream``: the stream to open to a worker of that master."""

    node: str
    method: str
    params: Any = None


def node_name(peer: RpcPeer) -> str:
    """Return the node that a certificate speaks for. Raises Forbidden."""
    if NODES not in peer.roles or not peer.name.startswith(NODE):
        raise Forbidden(f"{peer.name or 'a peer without a certificate'} is no node: its certificate names none")
    return peer.name.removeprefix(NODE)


class WorkerSessions:
    """Holds the connections of workers and the links to other masters.

    ``dial(address)`` opens a connection to another master. ``members``: name to address, this one included.
    """

    def __init__(
        self, me: str, members: dict[str, str], dial: Dial, heartbeats: Heartbeats, chance: random.Random
    ) -> None:
        self._me = me
        self._members = members
        self._members_changed = trio.Event()
        self._dial = dial
        self._heartbeats = heartbeats
        self._chance = chance
        self._workers: dict[str, PeerConnection] = {}  # the one that streams take
        self._registered: set[str] = set()  # nodes that have registered over it
        self._connections: set[PeerConnection] = set()  # all of workers
        self._links: dict[str, PeerConnection] = {}
        self._changed = trio.Event()
        self._instance = chance.getrandbits(53)
        self._reports_made = 0
        self._newest: dict[str, tuple[int, int]] = {}  # of each other master: instance and number of its last report

    @asynccontextmanager
    async def open_stream(self, node: str, method: str, params: dict[str, Any]) -> AsyncIterator[MessageStream]:
        """Open a stream to ``node`` for the length of the block, whichever master it is connected to.

        Raises Unavailable when no master hears the node, and what the worker's handler raises.
        """
        worker = self._workers.get(node)
        if worker is not None:
            async with worker.stream(method, params) as stream:
                yield stream
            return
        master = self._heartbeats.master_of(node, trio.current_time())
        link = self._links.get(master) if master is not None else None
        if link is None:
            raise Unavailable(f"node {node} is not connected to any master: see orchestr8 get nodes, then try again")
        async with link.stream("master.worker_stream", {"node": node, "method": method, "params": params}) as stream:
            yield stream

    @asynccontextmanager
    async def open_master_stream(self, name: str, method: str, params: dict[str, Any]) -> AsyncIterator[MessageStream]:
        """Open a stream to another master for the length of the block. Raises Unavailable without a link to it."""
        link = self._links.get(name)
        if link is None:
            raise Unavailable(f"master {self._me} has no link to master {name}")
        async with link.stream(method, params) as stream:
            yield stream

    async def ask_masters(self, method: str, params: Any = None) -> list[Any]:
        """Return what the other masters answer to ``method``; those that are too slow or do not know it are left
        out."""
        answers: list[Any] = []

        async def ask(link: PeerConnection) -> None:
            try:
                answers.append(await link.call(method, params))
            except Orchestr8Error:
                return  # it is on its way out, or of an older version

        with trio.move_on_after(_ASK_SECONDS):
            async with trio.open_nursery() as nursery:
                for link in list(self._links.values()):
                    nursery.start_soon(ask, link)
        return answers

    async def on_connection(self, connection: PeerConnection) -> None:
        """Remember an accepted connection while it lives, if it is a worker's. Runs beside every connection."""
        try:
            node = node_name(connection.peer)
        except Forbidden:
            return  # another master, or a host that has come to join
        self._connections.add(connection)
        if node not in self._registered:
            self._use(node, connection)
        try:
            await connection.wait_closed()
        finally:
            self._connections.discard(connection)
            if self._workers.get(node) is connection:  # else it has opened a newer one already
                del self._workers[node]
                self._registered.discard(node)
                self._heartbeats.disconnected(node)
                self._report_now()
                _log.info("worker disconnected", node=node)

    def use_registered(self, node: str, peer: RpcPeer) -> None:
        """Use the connection over which the node has registered for streams from now on.

        A worker has others at times: to renew its certificate, or for heartbeats.
        """
        for connection in self._connections:
            if connection.peer is peer:
                self._registered.add(node)
                if self._workers.get(node) is not connection:
                    self._use(node, connection)

    def _use(self, node: str, connection: PeerConnection) -> None:
        self._workers[node] = connection
        self._heartbeats.connected(node, trio.current_time())
        self._report_now()
        _log.info("worker connected", node=node, address=connection.peer.address)

    def service(self) -> RpcService:
        """Return the service that other masters may call."""
        return RpcService({"master.nodes": self._take_report}, {"master.worker_stream": self._relay}, roles=(MASTERS,))

    async def run(self) -> None:
        """Keep the links to the other masters and report to them; never returns."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._tick)
            linked: dict[tuple[str, str], trio.CancelScope] = {}
            while True:
                self._members_changed = trio.Event()
                members = {item for item in self._members.items() if item[0] != self._me}
                for removed in linked.keys() - members:
                    linked.pop(removed).cancel()
                for item in sorted(members - linked.keys()):
                    linked[item] = trio.CancelScope()
                    nursery.start_soon(self._keep_link, *item, linked[item])
                await self._members_changed.wait()

    def set_members(self, members: dict[str, str]) -> None:
        """Set the masters after one has come, gone or moved."""
        self._members = members
        self._members_changed.set()

    # -- links ----------------------------------------------------------------------------------------

    async def _tick(self) -> None:
        while True:
            self._heartbeats.tick(trio.current_time())
            await trio.sleep_until(next_tick(limits.HEARTBEAT_SECONDS))

    async def _keep_link(self, name: str, address: str, scope: trio.CancelScope) -> None:
        """Keep the link while the master is a member at this address. Trouble with one master is expected and
        retried here."""
        with scope:
            await self._link_for_ever(name, address)

    async def _link_for_ever(self, name: str, address: str) -> None:
        failures = 0
        while True:
            try:
                async with self._dial(address) as link:
                    self._links[name] = link
                    failures = 0
                    _log.info("linked to master", master=name)
                    try:
                        await self._report(name, link)
                    finally:
                        if self._links.get(name) is link:  # else it has moved, and there is a newer one
                            del self._links[name]
            except Orchestr8Error as error:
                if not failures:
                    _log.info("no link to master", master=name, code=error.code, error=error.message)
            failures += 1
            longest = min(limits.HEARTBEAT_SECONDS * 2 ** min(failures - 1, 8), _REDIAL_SECONDS_MAX)
            await trio.sleep(longest * self._chance.uniform(0.5, 1.0))

    async def _report(self, name: str, link: PeerConnection) -> None:
        """Exchange reports until the link breaks.

        An answer is a report, too, so of two masters only one asks every period: the one whose name comes first. The
        other reports when something changed, or when it was not asked. It also looks whether its own link still
        stands, since the reports of the first come over another.
        """
        is_asking = self._me < name
        while True:
            changed = self._changed
            with trio.move_on_after(_REPORT_TIMEOUT_SECONDS) as timeout:
                answer = msgspec.convert(await link.call("master.nodes", self._own_report()), ReportParams)
            if timeout.cancelled_caught:
                raise Unavailable(f"master {name} does not answer")
            self._merge_report(answer)
            with trio.move_on_at(next_tick(limits.HEARTBEAT_SECONDS)):
                await changed.wait()
            while not (is_asking or changed.is_set() or link.closed_reason) and self._heartbeats.is_linked(
                name, trio.current_time()
            ):
                with trio.move_on_at(next_tick(limits.HEARTBEAT_SECONDS)):
                    await changed.wait()

    def _report_now(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    # -- what other masters ask -----------------------------------------------------------------------

    def check_master(self, peer: RpcPeer) -> None:
        """Raise Forbidden unless the peer is a master of this cluster."""
        if peer.short_name not in self._members:
            raise Forbidden(f"{peer.name} is no master of this cluster (any more)")

    async def _take_report(self, peer: RpcPeer, params: Any) -> dict[str, Any]:
        self.check_master(peer)
        self._merge_report(msgspec.convert(params, ReportParams))
        return self._own_report()

    def _own_report(self) -> dict[str, Any]:
        self._reports_made += 1
        ages = self._heartbeats.report(trio.current_time())
        return {"master": self._me, "instance": self._instance, "number": self._reports_made, "ages": ages}

    def _merge_report(self, report: ReportParams) -> None:
        instance, number = self._newest.get(report.master, (0, 0))
        if report.instance == instance and report.number < number:
            return
        self._newest[report.master] = (report.instance, report.number)
        self._heartbeats.merge_report(report.master, report.ages, trio.current_time())

    async def _relay(self, peer: RpcPeer, params: Any, stream: MessageStream) -> None:
        self.check_master(peer)
        request = msgspec.convert(params, RelayParams)
        if request.method not in _WORKER_STREAMS:
            raise Forbidden(f"{request.method} is not a stream that masters relay")
        worker = self._workers.get(request.node)
        if worker is None:
            raise Unavailable(f"node {request.node} is no longer connected to master {self._me}: try again")
        async with worker.stream(request.method, request.params) as to_worker:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_forward, stream, to_worker)
                async for message in to_worker:
                    await stream.send(message)
                nursery.cancel_scope.cancel()


async def _forward(source: MessageStream, sink: MessageStream) -> None:
    """Forward messages until the source ends its half.

    What it ends with (an error, a cut) ends the relay from the other direction.
    """
    try:
        async for message in source:
            await sink.send(message)
        await sink.send_eof()
    except trio.BrokenResourceError:
        return  # the worker has ended the stream; its last messages are on their way back
