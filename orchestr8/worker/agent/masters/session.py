"""Holds one session with one master at a time: registers, sends heartbeats and statuses, receives assignments.

Any master will do. When the session ends, for whatever reason, another master is tried after a short, random pause, and
after a longer one when all were tried; link.py knows which there are. A master that has lost the others turns
heartbeats away, and is left. When all that answer do so, there is no quorum: then the worker stays with one of them, so
that logs can be read and commands run through it, and looks every other second whether another one is in touch again.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from random import Random
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.api import codec
from orchestr8.api.cluster.node import Node
from orchestr8.errors import NotFound, Orchestr8Error, Unavailable
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection, connect
from orchestr8.rpc.network import Network
from orchestr8.rpc.service import RpcService
from orchestr8.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.masters.heartbeat_thread import Heartbeat
from orchestr8.worker.agent.masters.link import MASTERS_FILE, MasterLink

_CALL_SECONDS = 10.0
_HEARTBEAT_ANSWER_SECONDS = 3.0
_PAUSE_SECONDS_FIRST = 0.1
_PAUSE_SECONDS_MAX = 2.0  # masters that come back hear from this node well before they count it as silent
_LIVED_SECONDS = 5.0
_LOOK_SECONDS = 2.0

Deliver = Callable[[Mapping[str, Any]], None]
Registered = Callable[[Mapping[str, Any]], None]


class Session:
    """Keeps a session with one of the masters.

    ``node()`` makes the Node object to register; ``on_registered`` gets the answer, ``deliver`` each message of
    assignments; ``on_session`` is called when a session begins; ``on_heartbeat``: see heartbeat_thread.py.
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
        self._random = random
        self._in_vain: set[str] = set()  # masters that were tried since one was last in touch
        self._addresses_changed = Wakeup()
        self._in_touch = trio.Event()  # the master of this session answers heartbeats
        self._status_scope = trio.CancelScope()
        self._sequence = 0

    async def run(self) -> None:
        """Keep up sessions for ever, one after the other."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._save_addresses)
            await self._try_all()

    async def _try_all(self) -> None:
        """Try the masters in turn. The next one is tried at once, and a longer pause is made only when all were tried:
        of several one may be well."""
        tried, pause_seconds = 0, _PAUSE_SECONDS_FIRST
        context = self._context
        while True:
            address, began = self._book.current, context.clock.monotonic_seconds()
            why = await self._hold_session(address)
            lived_seconds = context.clock.monotonic_seconds() - began
            get_logger().info("the session with a master ended", master=address, why=why, seconds=round(lived_seconds))
            if self._book.current == address:
                self._in_vain.add(address)
                self._book.move_current_last()
            tried += 1
            if lived_seconds > _LIVED_SECONDS:
                tried, pause_seconds = 0, _PAUSE_SECONDS_FIRST
            elif tried % (len(self._book.others) + 1) == 0:
                pause_seconds = min(2 * pause_seconds, _PAUSE_SECONDS_MAX)  # all were tried
                await trio.sleep(self._random.uniform(0.5, 1.0) * pause_seconds)
                continue
            await trio.sleep(self._random.uniform(0.5, 1.0) * _PAUSE_SECONDS_FIRST)

    async def _hold_session(self, address: str) -> str:
        """Hold one session. Return why it ended."""
        ends: list[str] = []
        self._link.reconnect_due = trio.Event()

        async def part(name: str, function: Callable[..., Any], *arguments: Any) -> None:
            try:
                await function(*arguments)
                ends.append(f"{name} ended")
            except Orchestr8Error as error:
                ends.append(f"{name}: {error.message}")
            except trio.TooSlowError:
                ends.append(f"{name}: no answer in time")
            except trio.BrokenResourceError as error:
                ends.append(f"{name}: {error}")
            nursery.cancel_scope.cancel()

        try:
            async with connect(self._network, address, self._service) as connection:
                with trio.fail_after(_CALL_SECONDS):
                    await self._register(connection)
                self._context.outbox.resend_all()
                get_logger().info("a session with a master began", master=address)
                self._link.connection = connection
                self._on_session()
                self._in_touch = trio.Event()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(part, "connection", connection.wait_closed)
                    nursery.start_soon(part, "the old address", self._link.reconnect_due.wait)
                    nursery.start_soon(part, "heartbeat", self._heartbeats, connection)
                    nursery.start_soon(part, "assignments", self._assignments, connection)
                    nursery.start_soon(part, "status", self._statuses, connection)
        except Orchestr8Error as error:
            ends.append(error.message)
        except trio.TooSlowError:
            ends.append("no answer to the registration")
        finally:
            self._link.connection = None
            self._on_heartbeat(None)
        return ends[0] if ends else "closed"

    async def _register(self, connection: RpcConnection) -> None:
        answer = await connection.call("node.register", {"node": codec.encode(self._node())})
        self._update_addresses(answer)
        self._on_registered(answer)

    def _update_addresses(self, answer: Mapping[str, Any]) -> None:
        """Take the addresses of all masters from an answer."""
        if self._book.update(answer.get("masters")):
            self._addresses_changed.set()

    async def _save_addresses(self) -> None:
        while True:
            await self._addresses_changed.wait()
            try:
                await self._context.host.save(MASTERS_FILE, self._book.dump())
            except VolumeFailed as error:
                get_logger().error("the addresses of the masters cannot be saved", why=error.message)

    async def _heartbeats(self, connection: RpcConnection) -> None:
        while True:
            began, due = self._context.clock.monotonic_seconds(), next_tick(limits.HEARTBEAT_SECONDS)
            try:
                with trio.fail_after(_HEARTBEAT_ANSWER_SECONDS):
                    answer = await self._send_heartbeat(connection)
                self._update_addresses(answer)
                self._link.answered(began)
                if answer.get("apart"):
                    self._on_heartbeat(Heartbeat(self._book.current, self._context.facts.boot_id, self._sequence))
                self._in_vain.clear()
                self._in_touch.set()
            except NotFound:
                with trio.fail_after(_CALL_SECONDS):
                    await self._register(connection)
                self._context.outbox.resend_all()
            except Unavailable:
                if not self._in_vain.issuperset(self._book.others):
                    raise  # another master may be in touch
                if self._in_touch.is_set():
                    self._in_touch = trio.Event()
                    self._status_scope.cancel()
                await self._check_other_masters()
            await trio.sleep_until(due)

    async def leave(self) -> None:
        """Tell the masters that this worker is started again and that nothing has happened to the node."""
        connection = self._link.connection
        if connection is not None:
            with trio.move_on_after(_HEARTBEAT_ANSWER_SECONDS), contextlib.suppress(Orchestr8Error):
                await self._send_heartbeat(connection, leaving=True)

    async def _send_heartbeat(self, connection: RpcConnection, *, leaving: bool = False) -> Mapping[str, Any]:
        self._sequence += 1
        params = {"boot_id": self._context.facts.boot_id, "sequence": self._sequence, "leaving": leaving}
        answer: Mapping[str, Any] = await connection.call("node.heartbeat", params)
        return answer

    async def _check_other_masters(self) -> None:
        """Ask all other masters at once. Raises Unavailable, which ends this session, when one of them is in touch."""
        in_touch: list[str] = []

        async def ask(address: str) -> None:
            try:
                async with connect(self._network, address, self._service) as connection:
                    with contextlib.suppress(NotFound):  # it is in touch, and asks us to register
                        await self._send_heartbeat(connection)
            except Orchestr8Error:
                return
            in_touch.append(address)
            nursery.cancel_scope.cancel()

        with trio.move_on_after(_LOOK_SECONDS):
            async with trio.open_nursery() as nursery:
                for address in self._book.others:
                    nursery.start_soon(ask, address)
        if in_touch:
            self._book.prefer(in_touch[0])
            raise Unavailable(f"{in_touch[0]} is in touch with the other masters again")

    async def _statuses(self, connection: RpcConnection) -> None:
        """Send statuses while the master is in touch with the others: else it could not write them and would answer too
        late."""
        while True:
            await self._in_touch.wait()
            with trio.CancelScope() as self._status_scope:
                await self._context.outbox.send(connection)
            self._context.outbox.resend_all()

    async def _assignments(self, connection: RpcConnection) -> None:
        params = {"revision": self._context.assignments().revision}
        self._link.assignments_are_current(False)
        async with connection.stream("node.assignments", params) as stream:
            async for message in stream:
                self._deliver(message)
                self._link.assignments_are_current(not message.get("more"))
