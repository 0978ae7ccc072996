"""Announces virtual IPs on the host's links and responds to ARP and neighbour solicitations for them.

The addresses are not assigned to any interface, so the host stops responding for them as soon as the agent exits. The
Service rules translate the traffic that arrives. vip_conflicts.py decides when to announce, and neighbour_frames.py
builds the frames.
"""

from __future__ import annotations

import ctypes
import ipaddress
import socket
import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import trio

from orchestr8.logs import get_logger
from orchestr8.worker.network import families
from orchestr8.worker.network.base import ExternalTraffic, NetworkFailed
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.services import neighbour_frames, vip_conflicts
from orchestr8.worker.network.services.neighbour_frames import ETH_ARP, ETH_IPV6, solicited_mac
from orchestr8.worker.network.services.vip_conflicts import AnnouncementState, FrameToSend, VipAnnouncement

_SO_ATTACH_FILTER = 26
_SOL_PACKET, _ADD_MEMBERSHIP, _MULTICAST = 263, 1, 0
# Each instruction is (code, jump if true, jump if false, value).
_FILTER = (
    (0x30, 0, 0, 20),  # load the next header
    (0x15, 0, 4, 58),
    (0x30, 0, 0, 54),  # load the ICMPv6 type
    (0x15, 1, 0, 135),
    (0x15, 0, 1, 136),
    (0x06, 0, 0, 0xFFFF),
    (0x06, 0, 0, 0),
)


class PacketSocket:
    """A socket for the neighbour frames of one IP family on one link. The caller must close it."""

    def __init__(self, device: str, mac: bytes, sock: trio.socket.SocketType) -> None:
        self.device = device
        self.mac = mac
        self._socket = sock
        self._groups: set[bytes] = set()

    async def send(self, *frames: bytes) -> None:
        """Send the frames. Raises OSError if the link is gone or down."""
        for frame in frames:
            await self._socket.send(frame)

    async def receive(self) -> bytes:
        """Return the next frame. Raises OSError if the link is gone or down."""
        return await self._socket.recv(2048)

    def listen_for(self, address: str) -> None:
        """Join the solicited-node multicast group of an IPv6 address."""
        if ":" not in address or (group := solicited_mac(address)) in self._groups:
            return
        member = struct.pack("=iHH8s", socket.if_nametoindex(self.device), _MULTICAST, len(group), group)
        self._socket.setsockopt(_SOL_PACKET, _ADD_MEMBERSHIP, member)
        self._groups.add(group)

    def close(self) -> None:
        self._socket.close()


async def open_packet_socket(device: str, mac: bytes, version: int) -> PacketSocket:
    """Open a packet socket on a link for one IP version. Requires CAP_NET_RAW. Raises OSError.

    The socket is bound to the protocol, so it receives no other frames. For IPv6, a filter passes only neighbour
    solicitations and advertisements. Sources: packet(7); linux/filter.h (classic BPF).
    """
    sock = trio.socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    try:
        if version == 6:
            program = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *each) for each in _FILTER))
            head = struct.pack("@HP", len(_FILTER), ctypes.addressof(program))
            sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, head)
        await sock.bind((device, ETH_IPV6 if version == 6 else ETH_ARP))
    except BaseException:
        sock.close()
        raise
    return PacketSocket(device, mac, sock)


_TICK_SECONDS = 0.25
_NO_LINK_SECONDS = 2.0  # retry interval while no address has a link, which may last forever
_RESCAN_SECONDS = 10.0  # interval between checks for added, removed or changed links

Link = tuple[str, bytes]  # device and its MAC
SocketKey = tuple[str, int]  # device and IP version


class VipAnnouncer:
    """Announces the addresses that the masters assigned to this node, unless another node has taken over."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._announcements: dict[str, VipAnnouncement] = {}
        self._announced_by_others: set[str] = set()
        self._links: dict[str, Link | None] = {}  # by address
        self._scanned_at = -float("inf")
        self._sockets: dict[SocketKey, PacketSocket] = {}

    async def run(self, external_traffic: ExternalTraffic, node_ips: Callable[[], Sequence[str]]) -> None:
        """Announce until cancelled. An address outside every link's subnet is announced on the link with
        ``node_ips``.
        """
        async with trio.open_nursery() as nursery:
            try:
                while True:
                    external_traffic.addresses_changed = trio.Event()
                    await self._tick(external_traffic, node_ips(), nursery)
                    if self._announced_by_others.isdisjoint(self._announcements):
                        seconds = _TICK_SECONDS if self._announcements else _NO_LINK_SECONDS
                        with trio.move_on_after(seconds) if external_traffic.addresses else trio.CancelScope():
                            await external_traffic.addresses_changed.wait()
            finally:
                while self._sockets:  # a restart opens new ones
                    self._sockets.popitem()[1].close()

    async def _tick(self, external_traffic: ExternalTraffic, node_ips: Sequence[str], nursery: trio.Nursery) -> None:
        now, masters_reachable = trio.current_time(), external_traffic.masters_reachable()
        addresses = external_traffic.addresses
        for address in [address for address in self._announcements if address not in addresses]:
            del self._announcements[address]
        await self._find_links(addresses, node_ips, now)
        by_others, self._announced_by_others = self._announced_by_others, set()
        for address in addresses:
            link = self._links.get(address)
            if link is None:
                continue
            before = self._announcements.get(address)
            announcement, send = vip_conflicts.advance(
                before, masters_reachable=masters_reachable, announced_by_other=address in by_others, now=now
            )
            self._announcements[address] = announcement
            _log_change(address, before, announcement)
            try:
                sock = await self._socket_for(link, address, external_traffic, nursery)
                if send is FrameToSend.ANNOUNCEMENT:
                    await sock.send(*neighbour_frames.advertisements(address, sock.mac))
                elif send is FrameToSend.PROBE:
                    await sock.send(neighbour_frames.probe(address, sock.mac))
            except OSError as error:
                get_logger().warning("failed to announce an address", address=address, link=link[0], why=str(error))
                self._close_socket((link[0], _version(address)))

    async def _find_links(self, addresses: Sequence[str], node_ips: Sequence[str], now: float) -> None:
        all_found = all(self._links.get(address) for address in addresses)
        if not addresses or (all_found and now < self._scanned_at + _RESCAN_SECONDS):
            return
        if not all_found and now < self._scanned_at + _TICK_SECONDS:
            return
        self._scanned_at = now
        try:
            listed = await self._commands.ip_json("addr", "show", "up")
        except NetworkFailed as error:
            get_logger().warning("failed to list the host's network interfaces", why=error.message)
            return
        self._links = {address: link_for(address, listed, node_ips) for address in addresses}

    async def _socket_for(
        self, link: Link, address: str, external_traffic: ExternalTraffic, nursery: trio.Nursery
    ) -> PacketSocket:
        device, mac = link
        key = (device, _version(address))
        sock = self._sockets.get(key)
        if sock is not None and sock.mac != mac:
            self._close_socket(key)
            sock = None
        if sock is None:
            sock = self._sockets[key] = await open_packet_socket(device, mac, key[1])
            nursery.start_soon(self._listen, key, sock, external_traffic)
        sock.listen_for(address)
        return sock

    def _close_socket(self, key: SocketKey) -> None:
        sock = self._sockets.pop(key, None)
        if sock is not None:
            sock.close()

    async def _listen(self, key: SocketKey, sock: PacketSocket, external_traffic: ExternalTraffic) -> None:
        try:
            while True:
                message = neighbour_frames.parse(await sock.receive())
                if message is None or message.mac == sock.mac:
                    continue
                if message.advertised_ip in self._announcements:
                    self._announced_by_others.add(message.advertised_ip)
                    external_traffic.addresses_changed.set()
                announcement = self._announcements.get(message.solicited_ip)
                if announcement is not None and announcement.answers:
                    await sock.send(neighbour_frames.reply(message, sock.mac))
        except (OSError, trio.ClosedResourceError) as error:
            get_logger().info("stopped listening on a network interface", link=key[0], why=str(error))
            if self._sockets.get(key) is sock:
                self._close_socket(key)


def link_for(address: str, listed: Sequence[Mapping[str, Any]], node_ips: Sequence[str]) -> Link | None:
    """Return the Ethernet link whose subnet contains the address, or else the link with the node's address.

    ``listed`` is the output of ``ip -j addr show``.
    """
    target, fallback = ipaddress.ip_address(address), None
    for link in listed:
        if not link or link.get("link_type") != "ether" or not link.get("address"):
            continue
        candidate = (str(link["ifname"]).partition("@")[0], bytes.fromhex(str(link["address"]).replace(":", "")))
        for each in link.get("addr_info", ()):
            local = str(each.get("local", ""))
            if not local or families.is_v6(local) != families.is_v6(address):
                continue
            if each["prefixlen"] < target.max_prefixlen and target in ipaddress.ip_network(
                f"{local}/{each['prefixlen']}", strict=False
            ):
                return candidate
            if local in node_ips:
                fallback = candidate
    return fallback


def _log_change(address: str, before: VipAnnouncement | None, announcement: VipAnnouncement) -> None:
    if before is None or before.state is not announcement.state:
        messages = {
            AnnouncementState.PROBING: "probing whether another node has the address",
            AnnouncementState.ANNOUNCING: "announcing an address",
            AnnouncementState.YIELDED: "another node is announcing the address; yielding",
        }
        get_logger().info(messages[announcement.state], address=address)


def _version(address: str) -> int:
    return 6 if families.is_v6(address) else 4
