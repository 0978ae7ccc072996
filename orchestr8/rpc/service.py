"""RPC services: which methods a process offers to which peers, and how their handlers are run.

A handler receives the peer, whose name and roles come from its certificate, and the caller's params (methods/).
The errors in errors.py are returned with their code, even if they come from the handler's own nursery. Any other
exception is a bug. It is logged, and the caller receives an internal error. Only a bug in a critical service propagates
and terminates the process.

Each handler runs in its own task, which is cancelled when the caller cancels or the connection closes.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

import msgspec
import trio

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import BadRequest, DeadlineExceeded, Forbidden, LocalProtocolError, NotFound, Orchestr8Error
from orchestr8.rpc.protocol import RpcProtocol

# The organisations (O=) in this cluster's certificates. The API server reads them as groups, as Kubernetes does.
MASTERS = "system:masters-internal"
NODES = "system:nodes"
PUBLIC = "public"  # in place of a role: no certificate is required
SERIAL_RANDOM_BITS = 96
_MAX_BACKDATED_SECONDS = 3_600


class PeerCertificate(msgspec.Struct, frozen=True, cache_hash=True):
    """The fields of a certificate that TLS has verified.

    ``issuer`` is the common name of its CA. Times are seconds since the Unix epoch. ``issued_at`` is 0 unless the
    serial number contains the issue time.
    """

    common_name: str
    organizations: tuple[str, ...] = ()
    issuer: str = ""
    not_before: float = 0.0
    not_after: float = 0.0
    issued_at: float = 0.0


def issue_time_in_serial(serial: int, not_before: float) -> float:
    """Return the issue time that precedes the random bits of a serial number, or 0 if the whole number is random."""
    issued_at = serial >> SERIAL_RANDOM_BITS
    return float(issued_at) if not_before <= issued_at <= not_before + _MAX_BACKDATED_SECONDS else 0.0


@dataclass(frozen=True, slots=True)
class RpcPeer:
    """The identity of the remote process. A peer without a certificate has no name and no roles."""

    name: str
    roles: frozenset[str]
    address: str
    certificate: PeerCertificate | None = field(default=None, compare=False)
    local_ip: str = field(default="", compare=False)  # the source address, if this process opened the connection

    @property
    def short_name(self) -> str:
        """Return ``w1`` for ``system:node:w1``: the name of the Node object, or of the master in [members]."""
        return self.name.rpartition(":")[2]


class MessageStream(Protocol):
    """The interface of one stream, as both its opener and its handler see it (streams.py)."""

    async def send(self, value: Any) -> None: ...
    def send_nowait(self, value: Any) -> bool: ...
    def handle_immediately(self, take: Callable[[Any], bool]) -> None: ...
    async def send_eof(self) -> None: ...
    async def receive(self) -> Any: ...
    def __aiter__(self) -> MessageStream: ...
    async def __anext__(self) -> Any: ...


CallHandler = Callable[[RpcPeer, Any], Awaitable[Any]]
StreamHandler = Callable[[RpcPeer, Any, MessageStream], Awaitable[None]]


class RpcBinding(NamedTuple):
    """A declared method with its handler."""

    name: str
    roles: frozenset[str]
    call: CallHandler | None = None
    stream: StreamHandler | None = None


class RpcService:
    """A set of methods and streams, by name. ``critical`` holds the names whose handlers the process cannot outlive."""

    def __init__(self, *bindings: RpcBinding) -> None:
        self.methods = {each.name: each.call for each in bindings if each.call}
        self.streams = {each.name: each.stream for each in bindings if each.stream}
        self._roles = {each.name: each.roles for each in bindings}
        self.critical: set[str] = set()

    def include(self, other: RpcService, *, critical: bool = False) -> None:
        """Add the methods and streams of ``other``, keeping their roles.

        Raises ValueError if a name is already registered.
        """
        duplicates = sorted(self._roles.keys() & other._roles.keys())
        if duplicates:
            raise ValueError(f"offered twice on one connection: {', '.join(duplicates)}")
        self.methods.update(other.methods)
        self.streams.update(other.streams)
        self._roles.update(other._roles)
        self.critical |= other._roles.keys() if critical else other.critical

    def allows(self, peer: RpcPeer, name: str) -> bool:
        roles = self._roles.get(name, ())
        return PUBLIC in roles or not peer.roles.isdisjoint(roles)


# -- running handlers -----------------------------------------------------------------------------------

# Cancelled handlers may still be cleaning up. At this many tasks, the reader waits until some have finished.
_TASKS = 2 * (limits.RPC_CALLS_IN_FLIGHT + limits.RPC_STREAMS_PER_CONNECTION)


class Handlers:
    """Starts, limits and cancels the handlers of one connection.

    ``done(id)`` is called when a handler has finished and its response is queued. For backpressure, no handler starts
    while at least ``unsent_bytes`` are waiting to be sent, so a peer that does not read its responses soon reaches its
    limit of calls in flight. ``sent`` wakes the handlers that are waiting to start.
    """

    def __init__(
        self,
        peer: RpcPeer,
        service: RpcService,
        wire: RpcProtocol,
        done: Callable[[int], None],
        unsent_bytes: int,
        sent: trio.lowlevel.ParkingLot,
    ) -> None:
        self._peer = peer
        self._service = service
        self._wire = wire
        self._done = done
        self._unsent_bytes = unsent_bytes
        self._sent = sent
        self._scopes: dict[int, trio.CancelScope] = {}
        self._ended = trio.lowlevel.ParkingLot()
        self._closed = False

    def start_call(self, nursery: trio.Nursery, number: int, method: str, params: Any, seconds: float) -> None:
        scope = self._scopes[number] = trio.CancelScope(deadline=trio.current_time() + seconds)
        nursery.start_soon(self._handle, number, scope, method, self._call, params, name=method)

    def start_stream(self, nursery: trio.Nursery, number: int, method: str, params: Any, stream: MessageStream) -> None:
        scope = self._scopes[number] = trio.CancelScope()
        nursery.start_soon(self._handle, number, scope, method, self._stream, params, stream, name=method)

    def cancel(self, number: int) -> None:
        self._scopes[number].cancel()

    def cancel_all(self) -> None:
        """Cancel every handler, because the connection has closed."""
        self._closed = True
        for scope in self._scopes.values():
            scope.cancel()

    async def wait_for_capacity(self) -> None:
        while len(self._scopes) >= _TASKS:
            await self._ended.park()

    async def _handle(
        self, number: int, scope: trio.CancelScope, method: str, work: Callable[..., Awaitable[Any]], *args: Any
    ) -> None:
        wire = self._wire
        try:
            while wire.outbox_bytes >= self._unsent_bytes and not self._closed:
                await self._sent.park()
            with scope, self._boundary(number, method):
                try:
                    wire.answer(number, await work(method, *args))
                except LocalProtocolError:
                    raise  # a bug: the result cannot be encoded, or the handler violated the protocol
                except (Orchestr8Error, msgspec.ValidationError) as error:
                    wire.fail(number, _to_rpc_error(error))
                except BaseExceptionGroup as group:
                    cancelled, failed = group.split(trio.Cancelled)
                    if failed is not None:
                        answer = _first_expected_error(failed)
                    if cancelled is not None:  # the caller has cancelled, or DeadlineExceeded is sent below
                        raise cancelled from None
                    wire.fail(number, answer)
            if scope.cancelled_caught and not self._closed:
                wire.fail(number, DeadlineExceeded("the caller's deadline has passed"))
        finally:
            del self._scopes[number]
            self._ended.unpark_all()
            self._done(number)

    def _boundary(self, number: int, method: str) -> contextlib.AbstractContextManager[object]:
        if method in self._service.critical:
            return contextlib.nullcontext()
        return ErrorBoundary(
            method, lambda message: self._wire.fail(number, Orchestr8Error(message)), peer=self._peer.name
        )

    async def _call(self, method: str, params: Any) -> Any:
        handler = self._service.methods.get(method)
        self._check_allowed(method, handler)
        assert handler is not None
        return await handler(self._peer, params)

    async def _stream(self, method: str, params: Any, stream: MessageStream) -> None:
        handler = self._service.streams.get(method)
        self._check_allowed(method, handler)
        assert handler is not None
        try:
            await handler(self._peer, params, stream)
        except trio.EndOfChannel:
            raise BadRequest(f"{method}: the stream ended before its handler had received all of its input") from None

    def _check_allowed(self, method: str, handler: Any) -> None:
        if not self._service.allows(self._peer, method):
            caller = self._peer.name or "a peer without a certificate"
            raise Forbidden(f"{caller} may not use {method}{'' if self._peer.roles else ': join the cluster first'}")
        if handler is None:
            raise NotFound(f"{method} is not supported here: the versions differ, or a call and a stream were confused")


def _to_rpc_error(error: Exception) -> Orchestr8Error:
    return error if isinstance(error, Orchestr8Error) else BadRequest(f"params: {error}")


def _first_expected_error(group: BaseExceptionGroup[BaseException]) -> Orchestr8Error:
    """Return the first error if all errors in the group are expected. Otherwise re-raise the group as a bug."""
    expected, unexpected = group.split((Orchestr8Error, msgspec.ValidationError))
    if unexpected is not None or expected is None or group.subgroup(LocalProtocolError) is not None:
        raise group
    first: BaseException = expected
    while isinstance(first, BaseExceptionGroup):
        first = first.exceptions[0]
    assert isinstance(first, Exception)
    return _to_rpc_error(first)
