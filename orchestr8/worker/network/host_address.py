"""Find out under which of its addresses other nodes reach this host, and notice when that changes (DHCP).

``choose_node_ip`` decides. It keeps the previous address as long as the link where it was first found has it. Otherwise
it takes the present address of that link, and otherwise the address on the route to the masters. So a second link takes
over when the first fails, and gives way when the first is back. Source of the notifications: rtnetlink(7).
"""

from __future__ import annotations

import contextlib
import ipaddress
import socket
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import trio

from orchestr8.logs import get_logger
from orchestr8.worker.network import families
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.commands import CommandRunner, parse_ip_json

# Reserved for documentation (RFC 5737, RFC 3849): routed like the internet, but nobody's. No packet is sent there.
TEST_NET_IP = "192.0.2.1"
TEST_NET_IP_V6 = "2001:db8::1"
_LOOPBACK = "127.0.0.1"
_CONTAINER_LINKS = ("lo", "o8", "podman", "cni", "veth", "docker", "br-", "virbr", "lxc", "lxdbr", "flannel", "kube")
_LOOK_SECONDS = 10.0  # how often to look without a notification, as for the node's network
_CHANGED = (20, 21)  # RTM_NEWADDR, RTM_DELADDR
_GROUPS = 0x10 | 0x100  # RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR
_HEADER, _ADDRESS = struct.Struct("=IHHII"), struct.Struct("=BBBBI")

Link = Mapping[str, Any]  # as ``ip -j addr`` prints it


def route_target(master: str) -> str:
    """Return the address whose route shows this host's own address: that of a master.

    Where the master is given by name, or is this host itself, return an address on the internet instead: a name may
    lead anywhere by the time it is resolved.
    """
    try:
        address = ipaddress.ip_address(master)
    except ValueError:
        return TEST_NET_IP
    return TEST_NET_IP if address.is_loopback else str(address)


def link_with_address(ip: str, links: Iterable[Link]) -> Link | None:
    """Return the link that has the address, or None. Loopback does not count, as others cannot reach it."""
    return next((link for link in links if _is_real(link) and ip in _addresses(link)), None)


def choose_node_ip(ip: str, first_link: str, links: Sequence[Link], route_source: str) -> str:
    """Return the host's address, or "" if it has none at the moment.

    ``first_link`` is the name of the link where the address was first found, or "". ``route_source`` is the host's
    address on the route to the masters, or "" without such a route.
    """
    link = link_with_address(ip, links)
    if link is not None and link["ifname"] == first_link:
        return ip
    candidates = (address for each in links if each.get("ifname") == first_link for address in stable_addresses(each))
    ordered = sorted(candidates, key=lambda address: families.is_v6(address) != families.is_v6(ip))
    return (ordered[0] if ordered else "") or (ip if link is not None else route_source)


class NodeIpFinder:
    """Follow the host's address and remember the link where it was first found."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._first_link = ""

    async def find(self, ip: str, towards: str, links: Sequence[Link]) -> str:
        """Return ``ip``, or the address that has taken its place. Raise NetworkFailed while there is none."""
        route_source = "" if link_with_address(ip, links) is not None else await self._route_source(towards, links)
        address = choose_node_ip(ip, self._first_link, links, route_source)
        link = link_with_address(address, links)
        if link is None:
            was = f" (it was {ip})" if ip and ip != _LOOPBACK else ""
            raise NetworkFailed(f"this host has no address at the moment under which others reach it{was}")
        self._first_link = self._first_link or str(link["ifname"])
        return address

    async def _route_source(self, towards: str, links: Sequence[Link]) -> str:
        """Return the source address of the route to ``towards``, or "" without such a route."""
        targets = (TEST_NET_IP, TEST_NET_IP_V6) if towards == TEST_NET_IP else (towards,)
        for target in targets:
            try:
                routes = parse_ip_json(await self._commands.ip_listing("route", "get", target))
            except NetworkFailed:
                continue
            if routes and link_with_address(str(routes[0].get("prefsrc", "")), links) is not None:
                return str(routes[0]["prefsrc"])
        if towards != TEST_NET_IP:
            return ""
        usual = [address for link in links if _is_usual(link) for address in stable_addresses(link)]
        return next(iter(sorted(usual, key=families.is_v6)), "")


async def initial_node_ip(preferred: str, towards: str) -> str:
    """Return the address to start with: ``preferred`` if the host has it, else one that it has, else 127.0.0.1."""
    commands = CommandRunner()
    try:
        return await NodeIpFinder(commands).find(preferred, towards, await list_links(commands))
    except NetworkFailed as error:
        get_logger().warning("the worker starts without an address", why=error.message)
        return _LOOPBACK


async def wait_for_new_node_ip(before: str) -> str:
    """Wait until the host has another address than ``before``, and return it."""
    commands, changed = CommandRunner(), trio.Event()
    finder, current = NodeIpFinder(commands), before
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_addresses, lambda: changed.set())
        while current == before:
            with contextlib.suppress(NetworkFailed):  # the host has no address between the old one and the new one
                current = await finder.find(before, TEST_NET_IP, await list_links(commands))
            with trio.move_on_after(_LOOK_SECONDS if current == before else 0):
                await changed.wait()
            changed = trio.Event()
        nursery.cancel_scope.cancel()
    return current


async def list_links(commands: CommandRunner) -> list[dict[str, Any]]:
    """Return every link of this host with its addresses."""
    return parse_ip_json(await commands.ip_listing("addr", "show"))


async def watch_addresses(news: Callable[[], None]) -> None:
    """Call ``news`` whenever the host gets or loses an address that others could use, for ever."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as kernel:
        kernel.bind((0, _GROUPS))
        while True:
            await trio.lowlevel.wait_readable(kernel)
            try:
                message = kernel.recv(1 << 16)
            except BlockingIOError:
                continue
            except OSError:  # the kernel's buffer for us overflowed, so something has changed
                news()
                continue
            if any(parse_address_changes(message)):
                news()


def parse_address_changes(data: bytes) -> Iterator[bool]:
    """Tell for each message of the kernel whether it is about such an address (whose scope is global)."""
    while len(data) >= _HEADER.size + _ADDRESS.size:
        size, kind, *_ = _HEADER.unpack_from(data)
        _, _, _, scope, _ = _ADDRESS.unpack_from(data, _HEADER.size)
        yield kind in _CHANGED and scope == 0
        if size < _HEADER.size:
            return
        data = data[(size + 3) & ~3 :]


def _is_real(link: Link) -> bool:
    return link.get("ifname") != "lo"


def _is_usual(link: Link) -> bool:
    """Tell whether the link is neither loopback nor made for containers."""
    return not str(link.get("ifname", "lo")).startswith(_CONTAINER_LINKS)


def _addresses(link: Link) -> list[str]:
    return [str(each.get("local")) for each in link.get("addr_info", ())]


def stable_addresses(link: Link) -> list[str]:
    """Return the link's global addresses, without those that the host changes for privacy."""
    return [
        str(each["local"])
        for each in link.get("addr_info", ())
        if each.get("scope") == "global" and not each.get("temporary") and not each.get("deprecated")
    ]
