"""Answers DNS queries from the cluster zone. Pure; randomness is passed in.

A negative answer (no such name, or no record of the type) includes the zone's SOA record, so that resolvers cache it no
longer than any other answer (RFC 2308). A result of None means that the zone is not authoritative for the name and the
query must be forwarded upstream.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdata
import dns.rdataclass
import dns.rdatatype
import dns.rdtypes.ANY.CNAME
import dns.rdtypes.ANY.NS
import dns.rdtypes.ANY.PTR
import dns.rdtypes.ANY.SOA
import dns.rdtypes.ANY.TXT
import dns.rdtypes.IN.A
import dns.rdtypes.IN.AAAA
import dns.rdtypes.IN.SRV
import dns.reversename
import dns.rrset

from orchestr8.api.cluster.dns_settings import OWN_DOMAIN
from orchestr8.worker.dns.base import DockerClient
from orchestr8.worker.dns.zone import SrvTarget, Zone

TTL_SECONDS = 5  # how long a pod may keep trying an endpoint that is gone
PAYLOAD_BYTES = 1232  # fits on every link without fragmentation (DNS flag day 2020)
_CHAIN_MAX = 8
_IN = dns.rdataclass.IN

Shuffle = Callable[[list[Any]], None]  # shuffles in place
_ROOT = dns.name.root


class DnsQuestion:
    """A question in canonical form: ``name`` is in lower case and has no trailing dot."""

    __slots__ = ("name", "owner", "type")

    def __init__(self, owner: dns.name.Name, type_: dns.rdatatype.RdataType) -> None:
        self.owner = owner
        self.type = type_
        self.name = owner.canonicalize().to_text(omit_final_dot=True)


class DnsAnswer:
    """The records of an answer.

    ``external_name`` is set if a CNAME chain leaves the zone. The upstream answer for that name must then be appended.
    """

    __slots__ = ("additional", "answer", "authority", "external_name", "rcode")

    def __init__(self, rcode: dns.rcode.Rcode = dns.rcode.NOERROR) -> None:
        self.rcode = rcode
        self.answer: list[dns.rrset.RRset] = []
        self.authority: list[dns.rrset.RRset] = []
        self.additional: list[dns.rrset.RRset] = []
        self.external_name: dns.name.Name | None = None


def refusal(query: dns.message.Message) -> dns.rcode.Rcode | None:
    """Return the error code for an unsupported query, or None if it is supported."""
    if query.opcode() != 0:
        return dns.rcode.NOTIMP
    if len(query.question) != 1:
        return dns.rcode.FORMERR
    question = query.question[0]
    if question.rdclass != _IN or question.rdtype in (dns.rdatatype.AXFR, dns.rdatatype.IXFR):
        return dns.rcode.REFUSED
    if query.edns > 0:
        return dns.rcode.BADVERS
    return None


def from_zone(
    zone: Zone, ranges: Iterable[str], question: DnsQuestion, shuffle: Shuffle, client: DockerClient | None = None
) -> DnsAnswer | None:
    """Return the zone's answer, or None if the name or address does not belong to the cluster."""
    if question.name == OWN_DOMAIN or question.name.endswith(f".{OWN_DOMAIN}"):
        return _forward(zone, question, question.name, shuffle, client)
    if question.name.endswith((".in-addr.arpa", ".ip6.arpa")):
        return _reverse(zone, ranges, question)
    if client is not None and zone.records(name := f"{question.name}.{client.namespace}.svc.{OWN_DOMAIN}"):
        return _forward(zone, question, name, shuffle, client)
    return None


def reply(query: dns.message.Message, answer: DnsAnswer, *, authoritative: bool) -> dns.message.Message:
    """Build the reply. It has EDNS only if the query has."""
    message = dns.message.make_response(query, recursion_available=True, our_payload=PAYLOAD_BYTES)
    message.set_rcode(answer.rcode)
    if authoritative:
        message.flags |= dns.flags.AA
    message.answer, message.authority, message.additional = answer.answer, answer.authority, answer.additional
    return message


def refused(query: dns.message.Message, rcode: dns.rcode.Rcode) -> dns.message.Message:
    return reply(query, DnsAnswer(rcode), authoritative=False)


def to_wire(message: dns.message.Message, query: dns.message.Message, *, tcp: bool) -> bytes:
    """Encode a message within the client's size limit. If it is too large, omit the records and set TC."""
    size = 65535 if tcp else min(max(512, query.payload if query.edns >= 0 else 512), PAYLOAD_BYTES)
    try:
        return message.to_wire(max_size=size)
    except dns.exception.TooBig:
        pass
    short = refused(query, message.rcode())
    short.flags = message.flags | dns.flags.TC
    return short.to_wire(max_size=size)


# -- forward lookups --------------------------------------------------------------------------------------------


def _forward(zone: Zone, question: DnsQuestion, name: str, shuffle: Shuffle, client: DockerClient | None) -> DnsAnswer:
    result, owner = DnsAnswer(), question.owner
    for _ in range(_CHAIN_MAX):
        records = zone.records(name, client)
        if records is None:
            result.rcode = dns.rcode.NXDOMAIN
            break
        if name == OWN_DOMAIN and question.type in (dns.rdatatype.SOA, dns.rdatatype.ANY):
            result.answer.append(soa(zone, _absolute(OWN_DOMAIN)))
        for type_, data in records.items():
            if question.type in (dns.rdatatype.from_text(type_), dns.rdatatype.ANY) or type_ == "CNAME":
                result.answer.append(_rrset(owner, type_, data, shuffle))
        alias = records.get("CNAME", ())
        if not alias or question.type in (dns.rdatatype.CNAME, dns.rdatatype.ANY):
            break
        name = str(alias[0])
        owner = _absolute(name)
        if name != OWN_DOMAIN and not name.endswith(f".{OWN_DOMAIN}"):
            result.external_name = owner
            break
    if result.rcode or not result.answer:
        result.authority.append(soa(zone, _absolute(OWN_DOMAIN)))
    result.additional += _addresses_of_targets(zone, result.answer, shuffle)
    return result


def _addresses_of_targets(zone: Zone, answer: list[dns.rrset.RRset], shuffle: Shuffle) -> Iterator[dns.rrset.RRset]:
    targets = dict.fromkeys(each.target for rrset in answer if rrset.rdtype == dns.rdatatype.SRV for each in rrset)
    for target in targets:
        records = zone.records(target.to_text(omit_final_dot=True)) or {}
        for type_ in ("A", "AAAA"):
            if type_ in records:
                yield _rrset(target, type_, records[type_], shuffle)


# -- reverse lookups --------------------------------------------------------------------------------------------


def _reverse(zone: Zone, ranges: Iterable[str], question: DnsQuestion) -> DnsAnswer | None:
    try:
        address = ipaddress.ip_address(dns.reversename.to_address(question.owner))
    except (dns.exception.DNSException, ValueError):
        return None  # a partial address, for which this zone is not authoritative
    names = zone.ptr_names(str(address))
    inside = [network for network in map(ipaddress.ip_network, ranges) if address in network]
    if not names and not inside:
        return None
    result = DnsAnswer()
    if names and question.type in (dns.rdatatype.PTR, dns.rdatatype.ANY):
        result.answer.append(_rrset(question.owner, "PTR", names, None))
    else:
        result.rcode = dns.rcode.NOERROR if names else dns.rcode.NXDOMAIN
        result.authority.append(soa(zone, _apex(question.owner, inside[0] if inside else None)))
    return result


def _apex(owner: dns.name.Name, network: ipaddress.IPv4Network | ipaddress.IPv6Network | None) -> dns.name.Name:
    """Return the reverse zone of a network: the labels that all of its addresses share."""
    if network is None:
        return owner.parent()
    shared = network.prefixlen // (8 if network.version == 4 else 4)
    return dns.name.Name(owner.labels[-(shared + 3) :])  # 3 for in-addr, arpa and the root


# -- records --------------------------------------------------------------------------------------------------


def soa(zone: Zone, owner: dns.name.Name) -> dns.rrset.RRset:
    """Return the SOA record. Its last field is the TTL of negative answers."""
    mname, rname = _absolute(f"ns.dns.{OWN_DOMAIN}"), _absolute(f"hostmaster.{OWN_DOMAIN}")
    serial = zone.generation % 2**32
    data = dns.rdtypes.ANY.SOA.SOA(_IN, dns.rdatatype.SOA, mname, rname, serial, 7200, 1800, 86400, TTL_SECONDS)
    return dns.rrset.from_rdata(owner, TTL_SECONDS, data)


def _rrset(
    owner: dns.name.Name, type_: str, data: Iterable[str | SrvTarget], shuffle: Shuffle | None
) -> dns.rrset.RRset:
    """Build a record set. Multiple addresses are shuffled, because most clients use the first."""
    items = [_rdata(type_, item) for item in data]
    if shuffle is not None and len(items) > 1:
        shuffle(items)
    return dns.rrset.from_rdata_list(owner, TTL_SECONDS, items)


def _rdata(type_: str, data: str | SrvTarget) -> dns.rdata.Rdata:
    rdtype = dns.rdatatype.from_text(type_)
    if isinstance(data, SrvTarget):
        return dns.rdtypes.IN.SRV.SRV(_IN, rdtype, 0, data.weight, data.port, _absolute(data.host))
    match type_:
        case "A":
            return dns.rdtypes.IN.A.A(_IN, rdtype, data)
        case "AAAA":
            return dns.rdtypes.IN.AAAA.AAAA(_IN, rdtype, data)
        case "CNAME":
            return dns.rdtypes.ANY.CNAME.CNAME(_IN, rdtype, _absolute(data))
        case "PTR":
            return dns.rdtypes.ANY.PTR.PTR(_IN, rdtype, _absolute(data))
        case "NS":
            return dns.rdtypes.ANY.NS.NS(_IN, rdtype, _absolute(data))
        case "TXT":
            return dns.rdtypes.ANY.TXT.TXT(_IN, rdtype, (data.encode(),))
    raise AssertionError(f"the zone has no records of type {type_}")


def _absolute(name: str) -> dns.name.Name:
    return dns.name.from_text(name, _ROOT)
