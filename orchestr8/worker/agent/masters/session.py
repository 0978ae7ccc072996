"""The agent's session with one master at a time: registration, heartbeats, status reports and assignments.

Any master will do. When a session ends for any reason, the next master (link.py) is tried after a short random pause,
and after a longer one once all have been tried. A master that has lost contact with the others rejects heartbeats, and
the worker moves on. If every reachable master rejects them, there is no quorum. The worker then stays connected to one,
so that logs and exec keep working, and checks every two seconds whether another has regained quorum.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from random import Random
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.errors import NotFound, Orchestr8Error, Superseded, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.methods import nodes as node_rpc
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import RpcService
from orchestr8.rpc.tcp_state import has_exchanged
from orchestr8.util.retries import Backoff
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.masters.heartbeat_thread import Heartbeat
from orchestr8.worker.agent.masters.history import FollowedHistory
from orchestr8.worker.agent.masters.link import MASTERS_FILE, MasterLink

_CALL_SECONDS = 10.0
_HEARTBEAT_TIMEOUT_SECONDS = 3.0
_STALL_SECONDS = 0.5  # a timeout that fires this late shows that the worker itself was stalled
_QUEUED_SECONDS = 20.0  # for a heartbeat behind a stream's whole window, at 0.5 Mbit/s
_BULK_SEGMENTS = 30  # more than a few seconds of heartbeats and status reports
_BACKOFF = Backoff(0.1, 2.0)  # short enough to reach recovering masters well before they consider this node lost
_STABLE_SESSION_SECONDS = 5.0
_PROBE_SECONDS = 2.0
_PATIENCE_INTERVALS = 2

Deliver = Callable[[node_rpc.AssignmentsMessage], None]
Registered = Callable[[node_rpc.NodeRegistration], None]


class Session:
    """Maintains a session with one of the masters.

    ``node()`` builds the Node object to register, and ``on_registered`` receives the response. ``deliver`` receives
    each assignments message. ``on_session`` is called when a session starts. For ``on_heartbeat``, see
    heartbeat_thread.py.
    """

    def __init__(
        self,
        context: AgentContext,
        link: MasterLink,
        network: Network,
        service: RpcService,
        random: Random,
        *,
        node: Callable[[], Node],
        on_registered: Registered,
        deliver: Deliver,
        on_session: Callable[[], None] = lambda: None,
        on_heartbeat: Callable[[Heartbeat | None], None] = lambda beat: None,
    ) -> None:
        self._context = context
        self._network = network
        self._service = service
        self._node = node
        self._on_registered = on_registered
        self._deliver = deliver
        self._on_session = on_session
        self._on_heartbeat = on_heartbeat
        self._link = link
        self._book = link.book
        self._history = FollowedHistory(context.host, network)
        self._random = random
        self._failed_masters: set[str] = set()  # masters tried since the last successful heartbeat
        self._addresses_changed = Wakeup()
        self._in_touch = trio.Event()  # set while this session's master acknowledges heartbeats
        self._status_scope = trio.CancelScope()
        self._sequence = 0
        self._allowed_seconds = limits.HEARTBEAT_SECONDS  # the masters' interval between heartbeats

    @property
    def _interval_seconds(self) -> float:
        return limits.HEARTBEAT_SECONDS if self._link.announces_addresses else self._allowed_seconds

    @property
    def _patience_seconds(self) -> float:
        """Return the time that a large cluster adds to timeouts, and over which its nodes spread their reconnections.

        Otherwise a busy master would lose its sessions, and the new handshakes would keep it too busy to recover.
        """
        return _PATIENCE_INTERVALS * (self._interval_seconds - limits.HEARTBEAT_SECONDS)

    async def run(self) -> None:
        """Run one session after another until cancelled."""
        await self._history.load()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._history.keep_saved)
            nursery.start_soon(self._save_addresses)
            await self._cycle_masters()

    async def _cycle_masters(self) -> None:
        """Try the masters in turn. Back off only after all have failed, because the next one may be healthy."""
        tried, pause_seconds = 0, _BACKOFF.first_seconds
        context = self._context
        while True:
            address, started_at = self._book.current, context.clock.monotonic_seconds()
            why = await self._run_session(address)
            lived_seconds = context.clock.monotonic_seconds() - started_at
            get_logger().info("master session ended", master=address, why=why, seconds=round(lived_seconds))
            if self._book.current == address:
                self._failed_masters.add(address)
                self._book.move_current_last()
            tried += 1
            if lived_seconds > _STABLE_SESSION_SECONDS:
                tried, pause_seconds = 0, _BACKOFF.first_seconds
            elif tried % (len(self._book.others) + 1) == 0:
                pause_seconds = _BACKOFF.following(pause_seconds)  # all were tried
                await trio.sleep(self._random.uniform(0.5, 1.0) * pause_seconds)
                if self._patience_seconds:
                    await trio.sleep(self._random.uniform(0, self._patience_seconds))
                continue
            await trio.sleep(self._random.uniform(0.5, 1.0) * _BACKOFF.first_seconds)

    async def _run_session(self, address: str) -> str:
        """Run one session and return why it ended."""
        reasons: list[str] = []
        self._link.reconnect_due = trio.Event()

        async def run_part(name: str, function: Callable[..., Any], *arguments: Any) -> None:
            try:
                await function(*arguments)
                reasons.append(f"{name} ended")
            except Orchestr8Error as error:
                reasons.append(f"{name}: {error.message}")
            except trio.TooSlowError:
                reasons.append(f"{name}: timed out")
            except trio.BrokenResourceError as error:
                reasons.append(f"{name}: {error}")
            nursery.cancel_scope.cancel()

        try:
            async with connect(self._network, address, self._service) as connection:
                with trio.fail_after(_CALL_SECONDS + self._patience_seconds):
                    history = await self._register(connection)
                self._context.outbox.resend_all()
                get_logger().info("master session started", master=address)
                self._link.connection = connection
                self._on_session()
                self._in_touch = trio.Event()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(run_part, "connection", connection.wait_closed)
                    nursery.start_soon(run_part, "use of the old node IP", self._link.reconnect_due.wait)
                    nursery.start_soon(run_part, "heartbeat", self._send_heartbeats, connection)
                    nursery.start_soon(run_part, "assignments", self._receive_assignments, connection, history)
                    nursery.start_soon(run_part, "status", self._send_statuses, connection)
        except Superseded as error:
            reasons.append(error.message)
            if await self._history.reconsider(address, self._book.others):
                return await self._run_session(address)
        except Orchestr8Error as error:
            reasons.append(error.message)
        except trio.TooSlowError:
            reasons.append("registration timed out")
        finally:
            self._link.connection = None
            self._on_heartbeat(None)
        return reasons[0] if reasons else "closed"

    async def _register(self, connection: RpcConnection) -> node_rpc.RaftHistory | None:
        params = node_rpc.RegisterParams(codec.encode(self._node()), connection.peer.local_ip, self._history.current)
        response = await node_rpc.NODE_REGISTER.call(connection, params)
        self._update_addresses(response)
        self._allowed_seconds = response.heartbeat_seconds
        self._on_registered(response)
        return response.history

    def _update_addresses(self, response: node_rpc.NodeRegistration | node_rpc.HeartbeatResult) -> None:
        """Update the list of master addresses from a response."""
        if self._book.update(response.masters):
            self._addresses_changed.set()

    async def _save_addresses(self) -> None:
        while True:
            await self._addresses_changed.wait()
            try:
                await self._context.host.save(MASTERS_FILE, self._book.dump())
            except VolumeFailed as error:
                get_logger().error("failed to save the master addresses", why=error.message)

    async def _send_heartbeats(self, connection: RpcConnection) -> None:
        while True:
            started_at, due = self._context.clock.monotonic_seconds(), next_tick(limits.HEARTBEAT_SECONDS)
            announced_seconds = self._interval_seconds
            try:
                response = await self._send_heartbeat_in_time(connection)
                self._update_addresses(response)
                self._history.note_outlasted(response.outlasted_epoch)
                self._link.answered(started_at)
                self._failed_masters.clear()
                self._in_touch.set()
                await self._skip_heartbeats(response, due, announced_seconds)
                continue
            except NotFound:
                with trio.fail_after(_CALL_SECONDS):
                    await self._register(connection)
                self._context.outbox.resend_all()
            except Unavailable:
                if not self._failed_masters.issuperset(self._book.others):
                    raise  # another master may have quorum
                if self._in_touch.is_set():
                    self._in_touch = trio.Event()
                    self._status_scope.cancel()
                await self._check_other_masters()
            await trio.sleep_until(due)

    async def _skip_heartbeats(self, response: node_rpc.HeartbeatResult, first_due: float, seconds: float) -> None:
        """Wait for the interval that the last heartbeat announced, and then adopt the one in its response."""
        for period in range(max(1, int(seconds / limits.HEARTBEAT_SECONDS))):
            # In every period, or the thread would take the event loop for stalled.
            self._on_heartbeat(Heartbeat(self._book.current, self._context.facts.boot_id, self._sequence))
            await trio.sleep_until(first_due + period * limits.HEARTBEAT_SECONDS)
            if self._link.announces_addresses:
                break
        self._allowed_seconds = response.interval_seconds
        self._context.outbox.patience_seconds = self._patience_seconds

    async def _send_heartbeat_in_time(self, connection: RpcConnection) -> node_rpc.HeartbeatResult:
        """Raise trio.TooSlowError if the master does not respond, unless a stall or a transfer explains that.

        A new session costs a handshake and a report of every pod, which an overloaded host can least afford. It also
        ends every stream, so a volume could never be copied over a link on which heartbeats queue behind its data.
        With a single master, a new session would reach the same busy process, so any sign of life keeps this one.
        """
        deadline = trio.current_time() + _HEARTBEAT_TIMEOUT_SECONDS + self._patience_seconds
        before = connection.tcp_state()
        with trio.move_on_at(deadline):
            return await self._send_heartbeat(connection)
        segments = 1 if len(self._book.reported) == 1 else _BULK_SEGMENTS
        is_excused = has_exchanged(segments, before, connection.tcp_state())
        if not is_excused and trio.current_time() < deadline + _STALL_SECONDS:
            raise trio.TooSlowError
        with trio.fail_after(_QUEUED_SECONDS if is_excused else _HEARTBEAT_TIMEOUT_SECONDS):
            return await self._send_heartbeat(connection)

    async def leave(self) -> None:
        """Notify the masters that this worker is only restarting and that the node is healthy."""
        connection = self._link.connection
        if connection is not None:
            with trio.move_on_after(_HEARTBEAT_TIMEOUT_SECONDS), contextlib.suppress(Orchestr8Error):
                await self._send_heartbeat(connection, leaving=True)

    async def _send_heartbeat(self, connection: RpcConnection, *, leaving: bool = False) -> node_rpc.HeartbeatResult:
        self._sequence += 1
        params = node_rpc.HeartbeatParams(self._context.facts.boot_id, self._sequence, leaving, self._interval_seconds)
        return await node_rpc.NODE_HEARTBEAT.call(connection, params)

    async def _check_other_masters(self) -> None:
        """Probe all other masters concurrently. If one has quorum, raise Unavailable to end this session."""
        in_touch: list[str] = []

        async def probe(address: str) -> None:
            try:
                async with connect(self._network, address, self._service) as connection:
                    with contextlib.suppress(NotFound):  # it has quorum, but this node must register first
                        await self._send_heartbeat(connection)
            except Orchestr8Error:
                return
            in_touch.append(address)
            nursery.cancel_scope.cancel()

        with trio.move_on_after(_PROBE_SECONDS):
            async with trio.open_nursery() as nursery:
                for address in self._book.others:
                    nursery.start_soon(probe, address)
        if in_touch:
            self._book.prefer(in_touch[0])
            raise Unavailable(f"{in_touch[0]} has regained quorum")

    async def _send_statuses(self, connection: RpcConnection) -> None:
        """Send statuses only while the master has quorum. Otherwise it cannot store them and the calls time out."""
        while True:
            await self._in_touch.wait()
            with trio.CancelScope() as self._status_scope:
                await self._context.outbox.send(connection)
            self._context.outbox.resend_all()

    async def _receive_assignments(self, connection: RpcConnection, history: node_rpc.RaftHistory | None) -> None:
        params = node_rpc.AssignmentsParams(self._context.assignments().revision)
        self._link.assignments_are_current(False)
        async with node_rpc.NODE_ASSIGNMENTS.open(connection.stream, params) as stream:
            async for message in stream:
                self._history.follow(history)
                self._deliver(message)
                self._link.assignments_are_current(not message.get("more"))
