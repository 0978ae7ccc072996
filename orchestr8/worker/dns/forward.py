"""Forwards queries to the upstream servers in order: over UDP, and over TCP if the response is truncated.

Identical concurrent queries are sent only once. An upstream server that forwards a query back to us therefore causes no
loop; the query just goes unanswered. A server that does not respond is tried last for a while.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable
from random import Random

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import trio

from orchestr8 import limits
from orchestr8.api.cluster.dns_settings import NameServer
from orchestr8.worker.dns.answers import PAYLOAD_BYTES, DnsAnswer, DnsQuestion
from orchestr8.worker.dns.cache import CacheKey, DnsCache, from_message

# After one of these response codes, another server may still have the answer.
_TRY_NEXT_RCODES = (dns.rcode.SERVFAIL, dns.rcode.REFUSED, dns.rcode.NOTIMP, dns.rcode.FORMERR)
_DATAGRAM_BYTES = 65_535


class _PendingQuestion:
    """A query in flight. ``answer`` is None until a server responds, and stays None if none does."""

    def __init__(self) -> None:
        self.done = trio.Event()
        self.answer: DnsAnswer | None = None


class DnsForwarder:
    """Forwards queries to the upstream servers and caches their answers."""

    def __init__(self, random: Random, seconds: Callable[[], float]) -> None:
        self.cache = DnsCache()
        self._random = random
        self._seconds = seconds
        self._pending: dict[CacheKey, _PendingQuestion] = {}
        self._deprioritised_until: dict[NameServer, float] = {}

    def clear(self) -> None:
        """Discard cached and in-flight answers after the upstream servers have changed."""
        self.cache, self._pending = DnsCache(), {}

    def cached(self, question: DnsQuestion, signed: bool) -> DnsAnswer | None:
        return self.cache.get(_cache_key(question, signed), self._seconds())

    async def query(self, question: DnsQuestion, signed: bool, servers: tuple[NameServer, ...]) -> DnsAnswer | None:
        """Return the answer, or None if no server responds. With ``signed``, request DNSSEC signatures too."""
        key = _cache_key(question, signed)
        cached = self.cache.get(key, self._seconds())
        if cached is not None:
            return cached
        sent = self._pending.get(key)
        if sent is not None:
            await sent.done.wait()
            return sent.answer
        pending, cache = self._pending, self.cache  # ``clear`` replaces both
        sent = pending[key] = _PendingQuestion()
        try:
            sent.answer = await self._query_servers(question, signed, servers, cache)
        finally:
            del pending[key]
            sent.done.set()
        return sent.answer

    async def _query_servers(
        self, question: DnsQuestion, signed: bool, servers: tuple[NameServer, ...], cache: DnsCache
    ) -> DnsAnswer | None:
        answer: DnsAnswer | None = None
        for server in sorted(servers, key=self._is_deprioritised):
            try:
                with trio.fail_after(limits.DNS_SERVER_SECONDS):
                    message, size = await self._query_server(question, signed, server)
            except (OSError, trio.TooSlowError, trio.BrokenResourceError, dns.exception.DNSException):
                self._deprioritised_until[server] = self._seconds() + limits.DNS_SERVER_REST_SECONDS
                continue
            self._deprioritised_until.pop(server, None)
            answer = from_message(message)
            if message.rcode() not in _TRY_NEXT_RCODES:
                cache.put(_cache_key(question, signed), answer, size, self._seconds())
                return answer
        return answer

    def _is_deprioritised(self, server: NameServer) -> bool:
        return self._deprioritised_until.get(server, 0.0) > self._seconds()

    async def _query_server(
        self, question: DnsQuestion, signed: bool, server: NameServer
    ) -> tuple[dns.message.Message, int]:
        query = dns.message.make_query(
            question.owner,
            question.type,
            use_edns=0,
            payload=PAYLOAD_BYTES,
            want_dnssec=signed,
            id=self._random.getrandbits(16),
        )
        message, size = await _over_udp(query, server)
        return await _over_tcp(query, server) if message.flags & dns.flags.TC else (message, size)


def _cache_key(question: DnsQuestion, signed: bool) -> CacheKey:
    return question.name, int(question.type), signed


async def _over_udp(query: dns.message.Message, server: NameServer) -> tuple[dns.message.Message, int]:
    """Send the query from a random port, ignoring datagrams that are not a response to it."""
    with trio.socket.socket(_family(server), socket.SOCK_DGRAM) as sock:
        await sock.connect(server)
        await sock.send(query.to_wire())
        while True:
            wire = await sock.recv(_DATAGRAM_BYTES)
            try:
                message = dns.message.from_wire(wire, ignore_trailing=True, raise_on_truncation=False)
            except dns.exception.DNSException:
                continue
            if query.is_response(message):
                return message, len(wire)


async def _over_tcp(query: dns.message.Message, server: NameServer) -> tuple[dns.message.Message, int]:
    with trio.socket.socket(_family(server), socket.SOCK_STREAM) as sock:
        await sock.connect(server)
        stream = trio.SocketStream(sock)
        wire = query.to_wire()
        await stream.send_all(struct.pack("!H", len(wire)) + wire)
        answer = await receive(stream)
        if answer is None:
            raise trio.BrokenResourceError("the server closed the connection")
        message = dns.message.from_wire(answer)
        if not query.is_response(message):
            raise dns.exception.FormError("the response does not match the query")
        return message, len(answer)


async def receive(stream: trio.abc.Stream) -> bytes | None:
    """Read one length-prefixed DNS message from a TCP stream, or return None at EOF."""
    data, size = b"", 2
    while len(data) < size:
        more = bytes(await stream.receive_some(size - len(data)))
        if not more:
            return None
        data += more
        if len(data) == 2:
            size = 2 + int(struct.unpack("!H", data)[0])
    return data[2:]


def _family(server: NameServer) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in server[0] else socket.AF_INET
