"""Serves the cluster DNS over UDP and TCP on the gateway address of this node's pods.

Only this host and its own pods are served. The address has link scope, so no router forwards traffic for it, and
queries from another host on the same segment are rejected by source address. The sockets are bound before the address
exists.
"""

from __future__ import annotations

import contextlib
import ipaddress
import socket
import struct
from collections.abc import Awaitable, Callable
from random import Random

import trio

from orchestr8 import limits
from orchestr8.api.cluster.dns_settings import DnsSettings
from orchestr8.error_boundary import ErrorBoundary, run_with_restarts
from orchestr8.logs import get_logger
from orchestr8.supervise import KeptSockets
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.dns.base import ADDRESS, PORT, DnsData, DockerClient
from orchestr8.worker.dns.forward import receive
from orchestr8.worker.dns.resolver import PendingQuery, Resolver
from orchestr8.worker.dns.upstreams import Upstreams, upstreams
from orchestr8.worker.dns.zone import Zone

_RESOLV_CONF_SECONDS = 10.0
_BIND_RETRY_SECONDS = 2.0
_BACKLOG = 128
_QUERY_BYTES = 4_096
_SOCKET_NAMES = {socket.SOCK_DGRAM: "dns-udp", socket.SOCK_STREAM: "dns-tcp"}
_CONNECTION_ERRORS = (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError)
_IP_FREEBIND = 15  # ip(7); Python has no constant for it


class DnsServer:
    """The implementation of NodeDns (base.py).

    ``sockets`` keeps the sockets open, and queries queued, across a worker restart. Tests override ``address`` and
    ``port``.
    """

    def __init__(
        self, random: Random, sockets: KeptSockets | None = None, *, address: str = ADDRESS, port: int = PORT
    ) -> None:
        self._kept_sockets = sockets if sockets is not None else KeptSockets()
        self._own_address = (address, port)
        self._zone = Zone()
        self._resolver = Resolver(self._zone, random, trio.current_time)
        self._settings = DnsSettings()
        self._resolv_conf = ""
        self._ranges: tuple[str, ...] = ()
        self._clients: tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, ...] = ()
        self._docker_client: Callable[[str], DockerClient | None] = lambda _: None
        self._in_flight = trio.CapacityLimiter(limits.DNS_IN_FLIGHT)
        self._connections = trio.CapacityLimiter(limits.DNS_TCP_CONNECTIONS)

    def update(self, data: DnsData) -> None:
        self._zone.update(data.objects)
        self._clients = tuple(map(ipaddress.ip_network, data.clients))
        self._settings, self._ranges = data.settings, data.ranges
        self._docker_client = data.docker_client
        self._update_upstreams()

    async def run(self, resolv_conf: Callable[[], Awaitable[str]]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_with_restarts, "reading resolv.conf", self._poll_resolv_conf, resolv_conf)
            await self._serve()

    @property
    def upstreams(self) -> Upstreams:
        return self._resolver.upstreams

    def _update_upstreams(self) -> None:
        self._resolver.use(upstreams(self._settings, self._resolv_conf, (self._own_address,)), self._ranges)

    async def _poll_resolv_conf(self, resolv_conf: Callable[[], Awaitable[str]]) -> None:
        """Re-read the node's resolv.conf periodically. It can change, for example with the node's address."""
        while True:
            self._resolv_conf = await resolv_conf()
            self._update_upstreams()
            await trio.sleep_until(next_tick(_RESOLV_CONF_SECONDS))

    async def _serve(self) -> None:
        with await self._bind(socket.SOCK_DGRAM) as udp, await self._bind(socket.SOCK_STREAM) as tcp:
            get_logger().info("serving cluster DNS", address=self._own_address[0], port=self._own_address[1])
            async with trio.open_nursery() as nursery:
                nursery.start_soon(run_with_restarts, "the DNS server", self._serve_udp, udp, nursery)
                nursery.start_soon(run_with_restarts, "the DNS server", self._serve_tcp, tcp, nursery)

    async def _bind(self, kind: socket.SocketKind) -> trio.socket.SocketType:
        """Return a bound socket. While another program is using the port, log an error and retry."""
        name = _SOCKET_NAMES[kind]
        stored = self._kept_sockets.take(name)
        if stored is not None and stored.getsockname() == self._own_address:
            return trio.socket.from_stdlib_socket(stored)
        if stored is not None:
            stored.close()
        while True:
            sock = trio.socket.socket(socket.AF_INET, kind)
            try:
                sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
                if kind is socket.SOCK_STREAM:
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                await sock.bind(self._own_address)
                if kind is socket.SOCK_STREAM:
                    sock.listen(_BACKLOG)  # systemd closes stored sockets that are not listening or connected
                self._kept_sockets.keep(name, sock.fileno())
                return sock
            except OSError as error:
                sock.close()
                where = f"{self._own_address[0]}:{self._own_address[1]}"
                get_logger().error(
                    "pods cannot resolve names: another program is using the DNS port",
                    address=where,
                    why=error.strerror,
                )
                await trio.sleep(_BIND_RETRY_SECONDS)

    def is_allowed(self, address: str) -> bool:
        """Return whether the client is this host or one of this node's pods."""
        client = ipaddress.ip_address(address)
        return client.is_loopback or address == ADDRESS or any(client in network for network in self._clients)

    # -- UDP ----------------------------------------------------------------------------------------------------

    async def _serve_udp(self, sock: trio.socket.SocketType, nursery: trio.Nursery) -> None:
        while True:
            wire, client = await sock.recvfrom(_QUERY_BYTES)
            if not self.is_allowed(client[0]):
                continue
            with ErrorBoundary("a DNS query", client=client[0]):
                answer = self._resolver.answer_now(wire, tcp=False, client=self._docker_client(client[0]))
                if isinstance(answer, bytes):
                    await _send(sock, answer, client)
                elif answer is not None and self._in_flight.available_tokens:
                    self._in_flight.acquire_on_behalf_of_nowait(answer)
                    nursery.start_soon(self._wait_and_send, sock, answer, client)

    async def _wait_and_send(
        self, sock: trio.socket.SocketType, waiting: PendingQuery, client: tuple[object, ...]
    ) -> None:
        try:
            with ErrorBoundary("a DNS query", client=client[0]):
                await _send(sock, await self._resolver.answer_later(waiting), client)
        finally:
            self._in_flight.release_on_behalf_of(waiting)

    # -- TCP ----------------------------------------------------------------------------------------------------

    async def _serve_tcp(self, sock: trio.socket.SocketType, nursery: trio.Nursery) -> None:
        while True:
            try:
                connection, client = await sock.accept()
            except OSError as error:  # the client has disconnected, or we have too many open files
                get_logger().warning("failed to accept a DNS connection", why=error.strerror)
                await trio.sleep(0.1)
                continue
            if self.is_allowed(client[0]) and self._connections.available_tokens:
                self._connections.acquire_on_behalf_of_nowait(connection)
                nursery.start_soon(self._serve_connection, connection, client[0])
            else:
                connection.close()

    async def _serve_connection(self, connection: trio.socket.SocketType, address: str) -> None:
        """Answer queries in sequence until the client disconnects or is idle for too long."""
        stream = trio.SocketStream(connection)
        try:
            with ErrorBoundary("a DNS query", client=address), contextlib.suppress(*_CONNECTION_ERRORS):
                async with stream:
                    while await self._answer_one(stream, address):
                        pass
        finally:
            self._connections.release_on_behalf_of(connection)

    async def _answer_one(self, stream: trio.SocketStream, address: str) -> bool:
        with trio.fail_after(limits.DNS_TCP_IDLE_SECONDS):
            wire = await receive(stream)
            client = self._docker_client(address)
            answer = None if wire is None else self._resolver.answer_now(wire, tcp=True, client=client)
            if isinstance(answer, PendingQuery):
                answer = await self._resolver.answer_later(answer)
            if answer is not None:
                await stream.send_all(struct.pack("!H", len(answer)) + answer)
        return answer is not None


async def _send(sock: trio.socket.SocketType, wire: bytes, client: tuple[object, ...]) -> None:
    """Send a response. Errors are ignored, because the client will retry if it still needs the answer."""
    try:
        await sock.sendto(wire, client)
    except OSError as error:
        get_logger().debug("failed to send a DNS response", client=str(client[0]), why=error.strerror)
