"""RPC connections: the trio I/O layer around the state machine in protocol.py.

One task reads, one writes queued frames in batches, and one sends keepalives. Each call or stream that the peer opens
runs in its own task (service.py). Both sides run the same code, and either side can make calls and open streams.

A call has one of three outcomes, and callers can rely on the distinction: the handler's result or error, Unavailable if
no byte of the call has left this process, or OutcomeUnknown if the peer may have executed it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import outcome
import trio

from orchestr8 import limits
from orchestr8.errors import DeadlineExceeded, Orchestr8Error, OutcomeUnknown, RemoteProtocolError, Unavailable
from orchestr8.rpc import frame as frames
from orchestr8.rpc.network import Network
from orchestr8.rpc.protocol import RpcProtocol
from orchestr8.rpc.service import Handlers, RpcPeer, RpcService
from orchestr8.rpc.streams import Stream
from orchestr8.rpc.tcp_state import ReportsTcpState, TcpState
from orchestr8.rpc.tls import TlsStream
from orchestr8.util.wakeup import next_tick

_READ_BYTES = 64 * limits.KIB
_WRITE_BYTES = 32 * limits.KIB
_CLOSE_TIMEOUT_SECONDS = 1.0  # time allowed for sending the final frame and closing the transport


class RpcConnection:
    """A connection for making calls and opening streams to ``peer``. ``connect`` and ``server.serve`` create it."""

    def __init__(self, transport: trio.abc.Stream, peer: RpcPeer, service: RpcService, frame_bytes: int) -> None:
        self.peer = peer
        self._transport = transport
        self._tls = transport if isinstance(transport, TlsStream) else None
        self._tcp = transport if isinstance(transport, ReportsTcpState) else None
        self._protocol = RpcProtocol(frame_bytes)
        self._waiting: dict[int, trio.lowlevel.Task] = {}
        self._streams: dict[int, Stream] = {}
        self._work = trio.lowlevel.ParkingLot()  # the writer waits here for frames
        self._outbox_space = trio.lowlevel.ParkingLot()  # callers wait here for space in the outbox or for a free slot
        self._handlers = Handlers(
            peer, service, self._protocol, self._on_handler_done, 2 * frame_bytes, self._outbox_space
        )
        self._io: trio.CancelScope | None = None
        self._closed = trio.Event()
        self._reason: Orchestr8Error | None = None

    # -- calling ------------------------------------------------------------------------------------------

    async def call(self, method: str, params: Any = None) -> Any:
        """Call a method and return its result, or raise its error.

        The deadline is that of the caller's cancel scope, up to RPC_CALL_SECONDS_MAX, after which DeadlineExceeded is
        raised. Raises Unavailable if the connection closed before the call was sent, and OutcomeUnknown if it closed
        before the response arrived.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        seconds = trio.current_effective_deadline() - trio.current_time()
        if seconds <= limits.RPC_CALL_SECONDS_MAX:
            return await self._call(method, params, max(seconds, 0.0))
        with trio.move_on_after(limits.RPC_CALL_SECONDS_MAX):
            return await self._call(method, params, limits.RPC_CALL_SECONDS_MAX)
        raise DeadlineExceeded(f"{method}: no response from {self._peer_name} in {limits.RPC_CALL_SECONDS_MAX} s")

    async def _call(self, method: str, params: Any, seconds: float) -> Any:
        protocol = self._protocol
        self._check_open()
        while not protocol.may_call or protocol.outbox_bytes >= limits.RPC_OUTBOX_BYTES:
            await self._outbox_space.park()
            self._check_open()
        number = protocol.call(method, params, seconds)
        self._write_now()
        if self._reason is not None:
            raise self._lost_call_error(number, self._reason)
        self._waiting[number] = trio.lowlevel.current_task()

        def abort(_: Any) -> trio.lowlevel.Abort:
            del self._waiting[number]
            protocol.cancel(number)
            self._wake_writer()
            self._outbox_space.unpark_all()
            return trio.lowlevel.Abort.SUCCEEDED

        return await trio.lowlevel.wait_task_rescheduled(abort)

    @asynccontextmanager
    async def stream(self, method: str, params: Any = None) -> AsyncIterator[Stream]:
        """Open a stream for the duration of the block. On exit, the remote handler is cancelled if it is still
        running.
        """
        await trio.lowlevel.checkpoint()
        self._check_open()
        while not self._protocol.may_open or self._protocol.outbox_bytes >= limits.RPC_OUTBOX_BYTES:
            await self._outbox_space.park()
            self._check_open()
        number = self._protocol.open(method, params)
        stream = self._new_stream(number)
        self._wake_writer()
        try:
            yield stream
        finally:
            del self._streams[number]
            self._protocol.cancel(number)
            self._wake_writer()
            self._outbox_space.unpark_all()

    def ping(self) -> None:
        """Send a few bytes for the peer's kernel to acknowledge."""
        self._protocol.ping()
        self._write_now()

    def tcp_state(self) -> TcpState | None:
        """Return the kernel's counters of this connection, or None if it is closed or has none."""
        return self._tcp.tcp_state() if self._tcp is not None and self._reason is None else None

    async def wait_closed(self) -> None:
        await self._closed.wait()

    @property
    def closed_reason(self) -> Orchestr8Error | None:
        """Return the reason why the connection closed, or None while it is open."""
        return self._reason

    # -- reading and writing ------------------------------------------------------------------------------

    async def _run(self, handlers: trio.Nursery) -> None:
        """Run the reader, the writer and the keepalive until the connection closes."""
        async with trio.open_nursery() as nursery:
            self._io = nursery.cancel_scope
            nursery.start_soon(self._write)
            nursery.start_soon(self._keep_alive)
            try:
                await self._read(handlers)
            except RemoteProtocolError as error:
                await self._close_with_goodbye(error)
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                self._close(self._connection_lost_error(error))

    async def _read(self, handlers: trio.Nursery) -> None:
        while True:
            data = await self._transport.receive_some(_READ_BYTES)
            if not data:
                self._protocol.receive_end()
                self._close(Unavailable(f"{self._peer_name} has closed the connection"))
                return
            for event in self._protocol.receive(data):
                self._on_event(event, handlers)
            await self._handlers.wait_for_capacity()

    async def _write(self) -> None:
        try:
            while True:
                data = self._protocol.data_to_send()
                if data:
                    await self._send_in_chunks(data)
                    self._outbox_space.unpark_all()
                else:
                    await self._work.park()
                    if self._tls is not None:
                        await self._tls.send_all(b"")  # flush any bytes that _write_now left unsent
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._close(self._connection_lost_error(error))

    async def _send_in_chunks(self, data: bytes) -> None:
        """OpenSSL's buffer never shrinks, so it must not hold a whole message for each of a thousand connections."""
        size = _WRITE_BYTES if self._tls is not None else len(data)
        for start in range(0, len(data), size):
            await self._transport.send_all(data[start : start + size])

    async def _keep_alive(self) -> None:
        while True:
            await trio.sleep_until(next_tick(limits.RPC_KEEPALIVE_SECONDS))
            try:
                self._protocol.tick()
            except RemoteProtocolError as error:
                self._close(self._connection_lost_error(error))
            self._wake_writer()

    async def _close_with_goodbye(self, error: RemoteProtocolError) -> None:
        """Send the peer the protocol error that it caused, waiting only briefly, and close the connection."""
        self._protocol.goodbye(error)
        self._wake_writer()
        with trio.move_on_after(_CLOSE_TIMEOUT_SECONDS):
            while self._protocol.outbox_bytes:
                await self._outbox_space.park()
        self._close(error)

    def _close(self, reason: Orchestr8Error) -> None:
        """Mark the connection as closed and wake all tasks that are waiting on it."""
        if self._closed.is_set():
            return
        self._reason = reason
        self._closed.set()
        for number, task in self._waiting.items():
            trio.lowlevel.reschedule(task, outcome.Error(self._lost_call_error(number, reason)))
        self._waiting.clear()
        for stream in self._streams.values():
            stream.end(Unavailable(reason.message))
        self._handlers.cancel_all()
        self._outbox_space.unpark_all()
        if self._io is not None:
            self._io.cancel()

    def _lost_call_error(self, number: int, reason: Orchestr8Error) -> Orchestr8Error:
        if self._protocol.was_sent(number):
            return OutcomeUnknown(f"{reason.message}; the call may have been executed")
        return Unavailable(reason.message)

    def _connection_lost_error(self, error: Exception) -> Unavailable:
        return Unavailable(f"connection to {self._peer_name} lost: {error.__cause__ or error or 'reset'}")

    def _check_open(self) -> None:
        if self._reason is not None:
            raise Unavailable(self._reason.message)

    def _wake_writer(self) -> None:
        if self._work and self._protocol.outbox_bytes:
            self._work.unpark_all()

    def _write_now(self) -> None:
        """Write queued frames to the socket immediately, unless the writer task is already sending."""
        if not self._work or self._tls is None:
            self._wake_writer()
            return
        try:
            while data := self._protocol.data_to_send():
                if not self._tls.send_now(data):
                    self._work.unpark_all()
                    return
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            self._close(self._connection_lost_error(error))

    @property
    def _peer_name(self) -> str:
        return self.peer.name or self.peer.address

    # -- serving ------------------------------------------------------------------------------------------

    def _on_event(self, event: frames.Event, nursery: trio.Nursery) -> None:
        match event:
            case frames.ResultReceived(number, value):
                self._wake_caller(number, outcome.Value(value), None)
            case frames.ErrorReceived(number, error):
                self._wake_caller(number, outcome.Error(error), error)
            case frames.CallReceived(number, method, params, seconds):
                self._handlers.start_call(nursery, number, method, params, seconds)
            case frames.MessageReceived(number, value, size):
                self._streams[number].deliver(value, size)
            case frames.GrantReceived(number):
                self._streams[number].allow_sending()
            case frames.EofReceived(number):
                self._streams[number].end(None)
            case frames.StreamOpened(number, method, params):
                stream = self._new_stream(number)
                self._handlers.start_stream(nursery, number, method, params, stream)
            case frames.CancelReceived(number):
                self._handlers.cancel(number)
                if number in self._streams:
                    self._streams.pop(number).end(Unavailable(f"{self._peer_name} has cancelled this stream"))
            case frames.GoodbyeReceived(error):
                self._close(Unavailable(f"{self._peer_name} has closed the connection: {error.message}"))

    def _new_stream(self, number: int) -> Stream:
        stream = Stream(
            number, self._protocol, self._outbox_space, wake_writer=self._wake_writer, write_now=self._write_now
        )
        self._streams[number] = stream
        return stream

    def _on_handler_done(self, number: int) -> None:
        self._streams.pop(number, None)
        self._write_now()

    def _wake_caller(self, number: int, result: outcome.Outcome[Any], error: Orchestr8Error | None) -> None:
        self._outbox_space.unpark_all()
        task = self._waiting.pop(number, None)
        if task is not None:
            trio.lowlevel.reschedule(task, result)
        elif number in self._streams:
            self._streams[number].end(error)


@asynccontextmanager
async def open_connection(
    transport: trio.abc.Stream, peer: RpcPeer, service: RpcService, frame_bytes: int = limits.RPC_FRAME_BYTES
) -> AsyncIterator[RpcConnection]:
    """Run a connection over ``transport`` for the duration of the block, then close it.

    A single exception from the block is raised as itself, not wrapped in a group. If the block is cancelled and raises
    an Orchestr8Error at the same time, only the cancellation is raised, because no caller would catch the error inside
    a group.
    """
    connection = RpcConnection(transport, peer, service, frame_bytes)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(connection._run, nursery)
            try:
                yield connection
            finally:
                connection._close(Unavailable("the connection was closed locally"))
                nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        if len(group.exceptions) == 1:
            raise group.exceptions[0] from group.exceptions[0].__cause__
        cancelled, rest = group.split(trio.Cancelled)
        if cancelled is not None and rest is not None and rest.split(Orchestr8Error)[1] is None:
            raise cancelled from None
        raise
    finally:
        with trio.CancelScope(shield=True, deadline=trio.current_time() + _CLOSE_TIMEOUT_SECONDS):
            await transport.aclose()


@asynccontextmanager
async def connect(network: Network, address: str, service: RpcService | None = None) -> AsyncIterator[RpcConnection]:
    """Connect to ``host:port`` for the duration of the block. The peer may call the methods of ``service``.

    Raises Unavailable if the address is unreachable, and Unauthenticated if the peer does not belong to this cluster.
    The connection is not reopened after it closes: calls then raise Unavailable and ``wait_closed`` returns.
    """
    transport, peer = await network.dial(address)
    async with open_connection(transport, peer, service or RpcService()) as connection:
        yield connection
