"""Resolves wire-format queries: from the zone, then the cache, then the upstream servers.

``answer_now`` either responds immediately or returns a query that needs an upstream server. Many pods send identical
queries, so repeatable responses are cached as bytes, in which only the leading query ID differs.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import dns.exception
import dns.flags
import dns.message
import dns.rcode
import msgspec

from orchestr8 import limits
from orchestr8.worker.dns import answers
from orchestr8.worker.dns.answers import DnsAnswer, DnsQuestion
from orchestr8.worker.dns.base import DockerClient
from orchestr8.worker.dns.forward import DnsForwarder
from orchestr8.worker.dns.upstreams import Upstreams
from orchestr8.worker.dns.zone import Zone

_ENCODED_CACHE_SECONDS = 1.0  # upstream TTLs count down in whole seconds
_HEADER_BYTES = 12


class PendingQuery(msgspec.Struct, frozen=True, eq=False):
    """A query that needs an upstream server. ``partial_answer`` holds any CNAME that the zone supplied."""

    query: dns.message.Message
    question: DnsQuestion
    partial_answer: DnsAnswer | None
    tcp: bool


class _EncodedAnswer(msgspec.Struct, frozen=True):
    tail: bytes
    generation: int
    until: float


class Resolver:
    """The DNS resolver. ``use`` may change the upstreams and ranges at any time. ``seconds`` is a monotonic clock."""

    def __init__(self, zone: Zone, random: Random, seconds: Callable[[], float]) -> None:
        self.ranges: tuple[str, ...] = ()
        self.upstreams = Upstreams()
        self.forwarder = DnsForwarder(random, seconds)
        self._zone = zone
        self._random = random
        self._seconds = seconds
        self._encoded: dict[tuple[bool, bytes], _EncodedAnswer] = {}

    def use(self, upstreams: Upstreams, ranges: tuple[str, ...]) -> None:
        if (upstreams, ranges) != (self.upstreams, self.ranges):
            self.upstreams, self.ranges = upstreams, ranges
            self.forwarder.clear()
            self._encoded.clear()

    def answer_now(self, wire: bytes, *, tcp: bool, client: DockerClient | None = None) -> bytes | PendingQuery | None:
        """Return the response, a query to pass to ``answer_later``, or None if the message should be ignored."""
        key = (tcp, wire[2:]) if client is None else None  # the answers for a Docker client depend on the client
        encoded = None if key is None else self._encoded.get(key)
        if encoded is not None and encoded.generation == self._zone.generation and self._seconds() < encoded.until:
            return wire[:2] + encoded.tail
        # Ignore responses (QR bit set), or two servers could keep replying to each other.
        if len(wire) < _HEADER_BYTES or wire[2] & 0x80:
            return None
        try:
            query = dns.message.from_wire(wire)
        except (dns.exception.DNSException, ValueError):
            return wire[:2] + bytes((0x80 | wire[2] & 0x79, int(dns.rcode.FORMERR))) + bytes(8)
        error_code = answers.refusal(query)
        if error_code is not None:
            return answers.to_wire(answers.refused(query, error_code), query, tcp=tcp)
        question = DnsQuestion(query.question[0].name, query.question[0].rdtype)
        try:
            answer = answers.from_zone(self._zone, self.ranges, question, self._random.shuffle, client)
            if answer is not None and answer.external_name is None:
                return self._finish(query, answer, key, tcp=tcp, authoritative=True)
        except dns.exception.DNSException:  # a user's object contains an invalid name or address
            return answers.to_wire(answers.refused(query, dns.rcode.SERVFAIL), query, tcp=tcp)
        if answer is not None:
            return PendingQuery(query, question, answer, tcp)
        cached = self.forwarder.cached(question, _wants_dnssec(query))
        if cached is not None:
            return self._finish(query, cached, key, tcp=tcp, authoritative=False)
        return PendingQuery(query, question, None, tcp)

    async def answer_later(self, pending: PendingQuery) -> bytes:
        """Query the upstream servers and return the response."""
        query, partial, question = pending.query, pending.partial_answer, pending.question
        if partial is not None and partial.external_name is not None:
            question = DnsQuestion(partial.external_name, question.type)
        servers = self.upstreams.servers_for(question.name)
        upstream_answer = await self.forwarder.query(question, _wants_dnssec(query), servers)
        answer = DnsAnswer(dns.rcode.SERVFAIL) if upstream_answer is None else upstream_answer
        if partial is not None:
            answer = _joined(partial, answer)
        message = answers.reply(query, answer, authoritative=False)
        return answers.to_wire(message, query, tcp=pending.tcp)

    def _finish(
        self,
        query: dns.message.Message,
        answer: DnsAnswer,
        key: tuple[bool, bytes] | None,
        *,
        tcp: bool,
        authoritative: bool,
    ) -> bytes:
        done = answers.to_wire(answers.reply(query, answer, authoritative=authoritative), query, tcp=tcp)
        # Multiple addresses must be reshuffled each time.
        if key is not None and all(len(rrset) == 1 for rrset in answer.answer):
            if len(self._encoded) >= limits.DNS_READY_ANSWERS:
                self._encoded.clear()
            until = float("inf") if authoritative else self._seconds() + _ENCODED_CACHE_SECONDS
            self._encoded[key] = _EncodedAnswer(done[2:], self._zone.generation, until)
        return done


def _wants_dnssec(query: dns.message.Message) -> bool:
    return query.edns >= 0 and bool(query.ednsflags & dns.flags.DO)


def _joined(partial: DnsAnswer, rest: DnsAnswer) -> DnsAnswer:
    joined = DnsAnswer(rest.rcode)
    joined.answer = [*partial.answer, *rest.answer]
    joined.authority, joined.additional = rest.authority, rest.additional
    return joined
