"""Track which master each worker is connected to, and open streams to a worker from any master.

A worker connects to one master, and every master keeps a link to each of the others. Masters use these links to report
their connected workers, once per period and immediately when a worker connects or disconnects, and to relay streams to
workers that are connected elsewhere. A stream is relayed at most once: the relaying master only considers its own
workers.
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
from orchestr8.backup.restic import group_messages as group_rpc
from orchestr8.backup.restic import image_messages as image_rpc
from orchestr8.backup.restic import messages as restic_rpc
from orchestr8.doctor.exchange import HOST_CHECK
from orchestr8.errors import Forbidden, Orchestr8Error, Unavailable
from orchestr8.master.nodes.heartbeats import Heartbeats
from orchestr8.master.state.protocols import PeerConnection
from orchestr8.pki.signers import NODE
from orchestr8.rpc.methods import Params, Response, RpcCall, RpcStream, TypedStream, sites, volumes, workers
from orchestr8.rpc.methods.nodes import RaftHistory
from orchestr8.rpc.service import MASTERS, NODES, MessageStream, RpcPeer, RpcService
from orchestr8.upgrade.inbox import UPGRADE_HOST
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import next_tick

_WORKER_STREAMS = {HOST_CHECK.name, UPGRADE_HOST.name} | {
    each.name
    for module in (workers, sites, volumes, restic_rpc, group_rpc, image_rpc)
    for each in vars(module).values()
    if isinstance(each, RpcStream)
}
# These serve a user's command, which would otherwise fail. The callers of other streams retry, or ask another node.
_PATIENT_STREAMS = {
    *(workers.IMAGE_BLOB_PUT.name, workers.IMAGE_CONTEXT_PUT.name, workers.IMAGE_BUILD.name),
    *(workers.POD_LOGS.name, workers.POD_EXEC.name, workers.POD_ATTACH.name),
}
_REDIAL_BACKOFF = Backoff(limits.HEARTBEAT_SECONDS, 5.0)
_CALL_TIMEOUT_SECONDS = 2.0
_REPORT_TIMEOUT_SECONDS = limits.NODE_LEASE_SECONDS / 2

_log = structlog.get_logger("orchestr8.nodes")

Dial = Callable[[str], AbstractAsyncContextManager[PeerConnection]]


class ReportParams(msgspec.Struct, frozen=True):
    """The age in seconds of each worker's last heartbeat.

    Each master process picks a random ``instance`` and numbers its reports, so that a report that arrives out of order
    can be discarded. ``silent`` names the nodes whose heartbeats have stopped, and ``skipping`` holds the seconds
    for which others will send none. A 0.3.0 master sends no ``history``.
    """

    master: str
    instance: int
    number: int
    ages: Annotated[dict[str, float], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)]
    silent: Annotated[tuple[str, ...], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)] = ()
    skipping: Annotated[dict[str, float], msgspec.Meta(max_length=limits.RPC_MAX_MAP_ITEMS)] = {}
    history: RaftHistory | None = None


class RelayParams(msgspec.Struct, frozen=True):
    """The stream to open to one of that master's workers."""

    node: str
    method: str
    params: Any = None


MASTER_NODES = RpcCall[ReportParams, ReportParams]("master.nodes", MASTERS)
MASTER_WORKER_STREAM = RpcStream[RelayParams, Any, Any]("master.worker_stream", MASTERS)


def node_name(peer: RpcPeer) -> str:
    """Return the node name in the peer's certificate. Raises Forbidden if there is none."""
    if NODES not in peer.roles or not peer.name.startswith(NODE):
        raise Forbidden(f"{peer.name or 'a peer without a certificate'} is not a node: a node certificate is required")
    return peer.name.removeprefix(NODE)


class WorkerSessions:
    """Connections from workers and links to the other masters.

    ``dial(address)`` connects to another master. ``members`` maps the name of every master, including this one, to its
    address.
    """

    def __init__(
        self,
        me: str,
        members: dict[str, str],
        history: Callable[[], RaftHistory],
        dial: Dial,
        heartbeats: Heartbeats,
        rng: random.Random,
    ) -> None:
        self._me = me
        self._members = members
        self._members_changed = trio.Event()
        self._history = history
        self._dial = dial
        self._heartbeats = heartbeats
        self._rng = rng
        self._workers: dict[str, PeerConnection] = {}  # each worker's connection that is used for streams
        self._registered: set[str] = set()  # nodes that have registered over that connection
        self._connections: set[PeerConnection] = set()  # all worker connections
        self._links: dict[str, PeerConnection] = {}
        self._changed = trio.Event()
        self._instance = rng.getrandbits(53)
        self._report_count = 0
        self._newest: dict[str, tuple[int, int]] = {}  # instance and number of each other master's last report

    @asynccontextmanager
    async def open_stream(self, node: str, method: str, params: Any) -> AsyncIterator[MessageStream]:
        """Open a stream to ``node`` for the duration of the block, through whichever master it is connected to.

        Raises Unavailable if the node is not connected to any master. Errors from the worker's handler propagate.
        """
        if method in _PATIENT_STREAMS:
            await self._wait_for_reconnection(node)
        worker = self._workers.get(node)
        if worker is not None:
            async with worker.stream(method, params) as stream:
                yield stream
            return
        if (link := self._link_towards(node)) is None:
            raise Unavailable(
                f"node {node} is not connected to any master: its host may be down or overloaded; "
                "run `systemctl status orchestr8-worker` there, then try again"
            )
        async with MASTER_WORKER_STREAM.open(link.stream, RelayParams(node, method, params)) as relayed:
            yield relayed.raw

    def _link_towards(self, node: str) -> PeerConnection | None:
        master = self._heartbeats.master_of(node, trio.current_time())
        return self._links.get(master) if master is not None else None

    async def _wait_for_reconnection(self, node: str) -> None:
        """Wait for a recently seen worker, because a busy one drops its session after a single late heartbeat."""
        with trio.move_on_at(self._heartbeats.last_seen(node) + limits.NODE_RECONNECT_SECONDS):
            while node not in self._workers and self._link_towards(node) is None:
                with trio.move_on_at(next_tick(limits.HEARTBEAT_SECONDS)):  # it may connect to another master
                    await self._changed.wait()

    @asynccontextmanager
    async def open_master_stream(self, name: str, method: str, params: Any) -> AsyncIterator[MessageStream]:
        """Open a stream to another master for the duration of the block. Raises Unavailable if it is not connected."""
        link = self._links.get(name)
        if link is None:
            raise Unavailable(f"master {self._me} is not connected to master {name}")
        async with link.stream(method, params) as stream:
            yield stream

    def own_workers(self) -> list[str]:
        """Return the nodes that are connected to this master."""
        return list(self._workers)

    async def ask_masters(self, method: RpcCall[Params, Response], params: Params) -> list[Response]:
        """Call ``method`` on the other masters and return their responses, skipping those that time out or fail."""
        responses: list[Response] = []

        async def call_master(link: PeerConnection) -> None:
            try:
                responses.append(await method.call(link, params))
            except Orchestr8Error:
                return  # the master is shutting down

        with trio.move_on_after(_CALL_TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                for link in list(self._links.values()):
                    nursery.start_soon(call_master, link)
        return responses

    async def on_connection(self, connection: PeerConnection) -> None:
        """Track an accepted connection until it closes, if it is from a worker. Called for every connection."""
        try:
            node = node_name(connection.peer)
        except Forbidden:
            return  # another master, or a host that is joining
        self._connections.add(connection)
        if node not in self._registered:
            self._use(node, connection)
        try:
            await connection.wait_closed()
        finally:
            self._connections.discard(connection)
            if self._workers.get(node) is connection:  # otherwise the worker has already reconnected
                del self._workers[node]
                self._registered.discard(node)
                self._heartbeats.disconnected(node)
                self._report_now()
                _log.info("worker disconnected", node=node)

    def use_registered(self, node: str, peer: RpcPeer) -> None:
        """Use the connection over which the node registered for future streams.

        A worker sometimes has additional connections, for certificate renewal or for heartbeats.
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
        return RpcService(MASTER_NODES.handled_by(self._handle_report), MASTER_WORKER_STREAM.handled_by(self._relay))

    async def run(self) -> None:
        """Maintain the links to the other masters and send them reports. Never returns."""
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
                    nursery.start_soon(self._maintain_link, *item, linked[item])
                await self._members_changed.wait()

    def set_members(self, members: dict[str, str]) -> None:
        """Update the masters after a membership change."""
        self._members = members
        self._members_changed.set()

    # -- links ----------------------------------------------------------------------------------------

    async def _tick(self) -> None:
        while True:
            self._heartbeats.tick(trio.current_time())
            await trio.sleep_until(next_tick(limits.HEARTBEAT_SECONDS))

    async def _maintain_link(self, name: str, address: str, scope: trio.CancelScope) -> None:
        """Maintain the link while the master is a member at this address. Failures are expected and retried."""
        with scope:
            await self._reconnect_forever(name, address)

    async def _reconnect_forever(self, name: str, address: str) -> None:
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
                        if self._links.get(name) is link:  # otherwise the master has moved and a newer link exists
                            del self._links[name]
            except Orchestr8Error as error:
                if not failures:
                    _log.info("no link to master", master=name, code=error.code, error=error.message)
            failures += 1
            await trio.sleep(_REDIAL_BACKOFF.after(failures) * self._rng.uniform(0.5, 1.0))

    async def _report(self, name: str, link: PeerConnection) -> None:
        """Exchange reports until the link breaks.

        The response is also a report, so only one master of each pair polls every period: the one whose name sorts
        first. The other sends a report when something changes or when the polls stop. It also checks that its own link
        is still open, because the polls arrive over a different connection.
        """
        is_poller = self._me < name
        while True:
            changed = self._changed
            with trio.move_on_after(_REPORT_TIMEOUT_SECONDS) as timeout:
                response = await MASTER_NODES.call(link, self._own_report())
            if timeout.cancelled_caught:
                raise Unavailable(f"master {name} is not responding")
            self._merge_report(response)
            with trio.move_on_at(next_tick(limits.HEARTBEAT_SECONDS)):
                await changed.wait()
            while not (is_poller or changed.is_set() or link.closed_reason) and self._heartbeats.is_linked(
                name, trio.current_time()
            ):
                with trio.move_on_at(next_tick(limits.HEARTBEAT_SECONDS)):
                    await changed.wait()

    def _report_now(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    # -- requests from other masters ------------------------------------------------------------------

    def check_master(self, peer: RpcPeer) -> None:
        """Raise Forbidden unless the peer is a master of this cluster."""
        if peer.short_name not in self._members:
            raise Forbidden(f"{peer.name} is not (or is no longer) a master of this cluster")

    async def _handle_report(self, peer: RpcPeer, params: ReportParams) -> ReportParams:
        self.check_master(peer)
        self._merge_report(params)
        return self._own_report()

    def _own_report(self) -> ReportParams:
        self._report_count += 1
        now = trio.current_time()
        ages, silent = self._heartbeats.report(now), tuple(self._heartbeats.silent_nodes(now))
        skipping = self._heartbeats.skipping(now)
        return ReportParams(self._me, self._instance, self._report_count, ages, silent, skipping, self._history())

    def _merge_report(self, report: ReportParams) -> None:
        if report.history not in (None, self._history()):  # its workers must not get this cluster's requests
            raise Forbidden(f"{report.master} and {self._me} belong to different copies of the cluster")
        instance, number = self._newest.get(report.master, (0, 0))
        if report.instance == instance and report.number < number:
            return
        self._newest[report.master] = (report.instance, report.number)
        self._heartbeats.merge_report(report.master, report.ages, trio.current_time(), report.silent, report.skipping)

    async def _relay(self, peer: RpcPeer, request: RelayParams, stream: TypedStream[Any, Any]) -> None:
        self.check_master(peer)
        if request.method not in _WORKER_STREAMS:
            raise Forbidden(f"{request.method} is not a stream that masters relay")
        worker = self._workers.get(request.node)
        if worker is None:
            raise Unavailable(f"node {request.node} is no longer connected to master {self._me}: try again")
        async with worker.stream(request.method, request.params) as to_worker:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_forward, stream.raw, to_worker)
                async for message in to_worker:
                    await stream.raw.send(message)
                nursery.cancel_scope.cancel()


async def _forward(source: MessageStream, sink: MessageStream) -> None:
    """Forward messages until the source closes its side.

    If the source fails or disconnects, the opposite direction terminates the relay.
    """
    try:
        async for message in source:
            await sink.send(message)
        await sink.send_eof()
    except trio.BrokenResourceError:
        return  # the worker closed the stream; its last messages are still being relayed
