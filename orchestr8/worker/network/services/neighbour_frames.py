"""Builds and parses address resolution frames: ARP for IPv4, neighbour discovery for IPv6. Pure.

Sources: RFC 826 and 5227 (ARP, announcements, probes), RFC 4861 sections 4.3, 4.4 and 7.2 (neighbour discovery).
"""

from __future__ import annotations

import ipaddress
import struct
from ipaddress import IPv4Address, IPv6Address

import msgspec

ETH_ARP = 0x0806
ETH_IPV6 = 0x86DD
_ARP = struct.Struct("!HHBBH6s4s6s4s")
_ARP_HEAD = (1, 0x0800, 6, 4)  # Ethernet, IPv4
_REQUEST, _REPLY = 1, 2
_BROADCAST, _NO_MAC = b"\xff" * 6, b"\0" * 6
_ICMPV6, _SOLICITATION, _ADVERTISEMENT = 58, 135, 136
_ALL_NODES = IPv6Address("ff02::1")
_TARGET_MAC = 2
_OVERRIDE, _SOLICITED = 0x20000000, 0x40000000


class NeighbourMessage(msgspec.Struct, frozen=True):
    """A parsed ARP or neighbour discovery message from the host at ``mac`` and ``ip``.

    ``solicited_ip`` is the address that the host wants to resolve; ``ip`` is empty in a probe. ``advertised_ip`` is an
    address that the host claims.
    """

    mac: bytes
    ip: str = ""
    solicited_ip: str = ""
    advertised_ip: str = ""


def advertisements(address: str, mac: bytes) -> tuple[bytes, ...]:
    """Return the frames that announce that ``address`` is now at ``mac``.

    Gratuitous ARP has two forms, and some hosts honour only one.
    """
    if ":" in address:
        return (_advertisement(IPv6Address(address), mac, _ALL_NODES, _multicast_mac(_ALL_NODES), _OVERRIDE),)
    packed = IPv4Address(address).packed
    return tuple(
        _ethernet(_BROADCAST, mac, ETH_ARP) + _ARP.pack(*_ARP_HEAD, operation, mac, packed, target, packed)
        for operation, target in ((_REQUEST, _NO_MAC), (_REPLY, mac))
    )


def probe(address: str, mac: bytes) -> bytes:
    """Return a probe for ``address``. It has no sender address, so it updates no neighbour table."""
    if ":" in address:
        target = IPv6Address(address)
        group = solicited_node(target)
        body = struct.pack("!BBHI16s", _SOLICITATION, 0, 0, 0, target.packed)
        return _ipv6(mac, _multicast_mac(group), IPv6Address("::"), group, body)
    arp = _ARP.pack(*_ARP_HEAD, _REQUEST, mac, b"\0" * 4, _NO_MAC, IPv4Address(address).packed)
    return _ethernet(_BROADCAST, mac, ETH_ARP) + arp


def reply(request: NeighbourMessage, mac: bytes) -> bytes:
    """Return the reply stating that the solicited address is at ``mac``."""
    if ":" in request.solicited_ip:
        address = IPv6Address(request.solicited_ip)
        if not request.ip:
            return _advertisement(address, mac, _ALL_NODES, _multicast_mac(_ALL_NODES), _OVERRIDE)
        return _advertisement(address, mac, IPv6Address(request.ip), request.mac, _OVERRIDE | _SOLICITED)
    requester = IPv4Address(request.ip or 0).packed
    arp = _ARP.pack(*_ARP_HEAD, _REPLY, mac, IPv4Address(request.solicited_ip).packed, request.mac, requester)
    return _ethernet(request.mac, mac, ETH_ARP) + arp


def parse(frame: bytes) -> NeighbourMessage | None:
    """Parse a frame, or return None if it is not an address resolution message."""
    if len(frame) < 14:
        return None
    kind = int.from_bytes(frame[12:14], "big")
    if kind == ETH_ARP:
        return _parse_arp(frame[14:])
    return _parse_ndp(frame[6:12], frame[14:]) if kind == ETH_IPV6 else None


def solicited_node(address: IPv6Address) -> IPv6Address:
    """Return the solicited-node multicast group of an address (RFC 4291, section 2.7.1)."""
    return IPv6Address(int(IPv6Address("ff02::1:ff00:0")) | (int(address) & 0xFFFFFF))


def solicited_mac(address: str) -> bytes:
    """Return the MAC of an address's solicited-node multicast group."""
    return _multicast_mac(solicited_node(IPv6Address(address)))


def _parse_arp(body: bytes) -> NeighbourMessage | None:
    if len(body) < _ARP.size:
        return None
    *head, operation, mac, sender, _, target = _ARP.unpack_from(body)
    if tuple(head) != _ARP_HEAD:
        return None
    ip = "" if sender == b"\0" * 4 else str(IPv4Address(sender))
    if operation == _REQUEST and sender != target:
        return NeighbourMessage(mac, ip, solicited_ip=str(IPv4Address(target)), advertised_ip=ip)
    return NeighbourMessage(mac, ip, advertised_ip=ip) if ip else None


def _parse_ndp(mac: bytes, packet: bytes) -> NeighbourMessage | None:
    if len(packet) < 64 or packet[6] != _ICMPV6 or packet[7] != 255:
        return None
    source, target = ipaddress.IPv6Address(packet[8:24]), str(IPv6Address(packet[48:64]))
    if packet[40] == _SOLICITATION:
        return NeighbourMessage(mac, "" if source.is_unspecified else str(source), solicited_ip=target)
    return NeighbourMessage(mac, str(source), advertised_ip=target) if packet[40] == _ADVERTISEMENT else None


def _advertisement(address: IPv6Address, mac: bytes, to: IPv6Address, to_mac: bytes, flags: int) -> bytes:
    """Build a neighbour advertisement. Its source is the address itself, even though no interface has it."""
    body = struct.pack("!BBHI16sBB6s", _ADVERTISEMENT, 0, 0, flags, address.packed, _TARGET_MAC, 1, mac)
    return _ipv6(mac, to_mac, address, to, body)


def _ipv6(mac: bytes, to_mac: bytes, source: IPv6Address, to: IPv6Address, body: bytes) -> bytes:
    pseudo = source.packed + to.packed + struct.pack("!IHBB", len(body), 0, 0, _ICMPV6)
    body = body[:2] + struct.pack("!H", internet_checksum(pseudo + body)) + body[4:]
    head = struct.pack("!IHBB", 6 << 28, len(body), _ICMPV6, 255)
    return _ethernet(to_mac, mac, ETH_IPV6) + head + source.packed + to.packed + body


def internet_checksum(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071)."""
    padded = data + bytes(len(data) % 2)
    total: int = sum(struct.unpack(f"!{len(padded) // 2}H", padded))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def _ethernet(to: bytes, mac: bytes, kind: int) -> bytes:
    return to + mac + kind.to_bytes(2, "big")


def _multicast_mac(group: IPv6Address) -> bytes:
    return b"\x33\x33" + group.packed[-4:]
