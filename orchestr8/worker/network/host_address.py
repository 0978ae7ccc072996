"""Determines the address at which other nodes reach this host, and detects when it changes (DHCP).

``choose_node_ip`` keeps the previous address while the interface where it was first found still has it. Otherwise it
uses that interface's current address, and failing that the source address of the route to the masters. A second
interface therefore takes over when the first fails, and hands back when the first recovers. Source for the
notifications: rtnetlink(7).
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

# Reserved for documentation (RFC 5737, RFC 3849). Used only to look up the default route; no packet is sent.
TEST_NET_IP = "192.0.2.1"
TEST_NET_IP_V6 = "2001:db8::1"
_LOOPBACK = "127.0.0.1"
_CONTAINER_LINKS = ("lo", "o8", "podman", "cni", "veth", "docker", "br-", "virbr", "lxc", "lxdbr", "flannel", "kube")
_POLL_SECONDS = 10.0  # poll interval in the absence of notifications, as for the node's network
_CHANGED = (20, 21)  # RTM_NEWADDR, RTM_DELADDR
_GROUPS = 0x10 | 0x100  # RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR
_HEADER, _ADDRESS = struct.Struct("=IHHII"), struct.Struct("=BBBBI")

Link = Mapping[str, Any]  # as ``ip -j addr`` prints it


def route_target(master: str) -> str:
    """Return the address whose route determines this host's own address: normally the master's.

    If the master is this host, or is given as a name that might resolve to anything, return an internet address
    instead.
    """
    try:
        address = ipaddress.ip_address(master)
    except ValueError:
        return TEST_NET_IP
    return TEST_NET_IP if address.is_loopback else str(address)


def link_with_address(ip: str, links: Iterable[Link]) -> Link | None:
    """Return the interface that has the address, or None. Loopback is excluded, as other hosts cannot reach it."""
    return next((link for link in links if _is_real(link) and ip in _addresses(link)), None)


def choose_node_ip(ip: str, first_link: str, links: Sequence[Link], route_source: str) -> str:
    """Return the host's address, or "" if it currently has none.

    ``first_link`` is the interface where the address was first found, or "". ``route_source`` is the source address of
    the route to the masters, or "" if there is no route.
    """
    link = link_with_address(ip, links)
    if link is not None and link["ifname"] == first_link:
        return ip
    candidates = (address for each in links if each.get("ifname") == first_link for address in stable_addresses(each))
    ordered = sorted(candidates, key=lambda address: families.is_v6(address) != families.is_v6(ip))
    return (ordered[0] if ordered else "") or (ip if link is not None else route_source)


class NodeIpFinder:
    """Tracks the host's address and remembers the interface where it was first found."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._first_link = ""

    async def find(self, ip: str, towards: str, links: Sequence[Link]) -> str:
        """Return ``ip`` or the address that has replaced it. Raises NetworkFailed while the host has none."""
        route_source = "" if link_with_address(ip, links) is not None else await self._route_source(towards, links)
        address = choose_node_ip(ip, self._first_link, links, route_source)
        link = link_with_address(address, links)
        if link is None:
            was = f" (it was {ip})" if ip and ip != _LOOPBACK else ""
            raise NetworkFailed(f"this host currently has no address that other hosts can reach{was}")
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
        usual = [address for link in links if _is_host_interface(link) for address in stable_addresses(link)]
        return next(iter(sorted(usual, key=families.is_v6)), "")


async def initial_node_ip(preferred: str, towards: str) -> str:
    """Return the initial node IP: ``preferred`` if the host has it, else another of its addresses, else 127.0.0.1."""
    commands = CommandRunner()
    try:
        return await NodeIpFinder(commands).find(preferred, towards, await list_links(commands))
    except NetworkFailed as error:
        get_logger().warning("starting the worker without a node IP", why=error.message)
        return _LOOPBACK


async def wait_for_new_node_ip(before: str) -> str:
    """Wait until the host's address differs from ``before``, and return the new address."""
    commands, changed = CommandRunner(), trio.Event()
    finder, current = NodeIpFinder(commands), before
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_addresses, lambda: changed.set())
        while current == before:
            with contextlib.suppress(NetworkFailed):  # the host may briefly have no address at all
                current = await finder.find(before, TEST_NET_IP, await list_links(commands))
            with trio.move_on_after(_POLL_SECONDS if current == before else 0):
                await changed.wait()
            changed = trio.Event()
        nursery.cancel_scope.cancel()
    return current


async def list_links(commands: CommandRunner) -> list[dict[str, Any]]:
    """Return every link of this host with its addresses."""
    return parse_ip_json(await commands.ip_listing("addr", "show"))


async def watch_addresses(on_change: Callable[[], None]) -> None:
    """Call ``on_change`` whenever the host gains or loses a global address. Runs until cancelled."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.NETLINK_ROUTE) as kernel:
        kernel.bind((0, _GROUPS))
        while True:
            await trio.lowlevel.wait_readable(kernel)
            try:
                message = kernel.recv(1 << 16)
            except BlockingIOError:
                continue
            except OSError:  # the socket buffer overflowed, so something has changed
                on_change()
                continue
            if any(parse_address_changes(message)):
                on_change()


def parse_address_changes(data: bytes) -> Iterator[bool]:
    """Yield, for each netlink message, whether it reports a change of a global address."""
    while len(data) >= _HEADER.size + _ADDRESS.size:
        size, kind, *_ = _HEADER.unpack_from(data)
        _, _, _, scope, _ = _ADDRESS.unpack_from(data, _HEADER.size)
        yield kind in _CHANGED and scope == 0
        if size < _HEADER.size:
            return
        data = data[(size + 3) & ~3 :]


def _is_real(link: Link) -> bool:
    return link.get("ifname") != "lo"


def _is_host_interface(link: Link) -> bool:
    """Return whether the interface is neither loopback nor a container interface."""
    return not str(link.get("ifname", "lo")).startswith(_CONTAINER_LINKS)


def _addresses(link: Link) -> list[str]:
    return [str(each.get("local")) for each in link.get("addr_info", ())]


def stable_addresses(link: Link) -> list[str]:
    """Return the interface's global addresses, excluding temporary privacy addresses."""
    return [
        str(each["local"])
        for each in link.get("addr_info", ())
        if each.get("scope") == "global" and not each.get("temporary") and not each.get("deprecated")
    ]
