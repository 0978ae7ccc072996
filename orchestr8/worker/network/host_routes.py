"""Prepare the host for pods: its own addresses, forwarding, the gateway address and the route for Services.

Our routes carry the protocol number 88, so that we find them again and never touch somebody else's. The route for
Services exists because a connection without any route fails before its address is translated. It must not point to
``lo``: the source address would then be the gateway's, which no other node can answer.
"""

from __future__ import annotations

import contextlib
import ipaddress
from collections.abc import Sequence

import trio

from orchestr8.logs import get_logger
from orchestr8.worker.network import families, host_address
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.overlay.changes import node_address_line
from orchestr8.worker.network.overlay.model import PROTOCOL
from orchestr8.worker.network.pod_links import GATEWAY

_SETTINGS = trio.Path("/proc/sys/net")
_MIGRATE = "ipv4/tcp_migrate_req"


class HostRoutes:
    """Set the host's own addresses and routes, and remove them."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._node_ip_finder = host_address.NodeIpFinder(commands)

    async def own_ips(self, node_ip: str, towards: str, both_families: bool) -> tuple[str, ...]:
        """Return this host's addresses as ``PodNetwork.own_ips`` says."""
        links = await host_address.list_links(self._commands)
        if towards:
            node_ip = await self._node_ip_finder.find(node_ip, towards, links)
        link = host_address.link_with_address(node_ip, links)
        other = _second_address(link, node_ip) if link is not None and both_families else ""
        return families.first_of_each(filter(None, (node_ip, other)))

    async def prepare(
        self, node_ips: tuple[str, ...], sources: tuple[str, ...], service_cidrs: tuple[str, ...]
    ) -> None:
        """Prepare the host. ``sources`` are the source addresses for Services; those that are not in ``node_ips`` are
        in the node's own ranges. Raise NetworkFailed if no interface but ``lo`` has the node's addresses."""
        links = await host_address.list_links(self._commands)
        device = {ip: _device_of(ip, links) for ip in node_ips}
        link = next(iter(device.values()))
        await _set("ipv4/ip_forward", "1")
        # The ingress proxy opens its ports anew with every change and closes the old ones. With this setting,
        # connections that were not yet accepted move to the new ports instead of being reset. Kernels before 5.14 do
        # not have it.
        if await (_SETTINGS / _MIGRATE).exists():
            try:
                await _set(_MIGRATE, "1")
            except NetworkFailed as error:  # the host is a container itself; everything else works without it
                get_logger().warning("connections may be reset while the ingress proxy changes", why=error.message)
        if families.of(6, (*node_ips, *service_cidrs)):
            await _forward_v6()
        lines = [f"addr replace {GATEWAY}/32 dev lo scope link"]
        for version in families.FAMILIES:
            cidrs, ip = families.of(version, service_cidrs), families.first(version, sources)
            if cidrs and ip:
                if ip not in device:  # the host has no other IPv4 address, so the kernel must choose this one
                    lines.append(
                        node_address_line(ip) if version == 6 else f"addr replace {families.host_prefix(ip)} dev lo"
                    )
                lines += [
                    f"route replace {cidr} dev {device.get(ip, link)} src {ip} proto {PROTOCOL}" for cidr in cidrs
                ]
        await self._commands.ip(*lines)

    async def remove(self) -> None:
        """Remove everything but forwarding, which others on this host may rely on by now."""
        for family in ("-4", "-6"):
            await self._commands.run("ip", family, "route", "flush", "proto", PROTOCOL)
        try:
            await self._commands.ip(f"addr delete {GATEWAY}/32 dev lo")
        except NetworkFailed as error:
            # It is gone already, in the words of older and of newer kernels.
            if "Cannot assign requested address" not in error.message and "Address not found" not in error.message:
                raise


async def _forward_v6() -> None:
    """Turn on IPv6 forwarding and keep the host's own default route.

    A host that forwards no longer takes its default route from a router unless ``accept_ra`` is 2.
    """
    for file in await (_SETTINGS / "ipv6/conf").glob("*/accept_ra"):
        with contextlib.suppress(FileNotFoundError):  # the link of a pod that has just ended
            if (await file.read_text()).strip() == "1":
                await file.write_text("2")
    await _set("ipv6/conf/all/forwarding", "1")


async def _set(name: str, value: str) -> None:
    file = _SETTINGS / name
    if (await file.read_text()).strip() != value:
        try:
            await file.write_text(value)
        except OSError as error:
            raise NetworkFailed(f"{file} cannot be set to {value}: {error.strerror}") from error


def _device_of(ip: str, links: Sequence[host_address.Link]) -> str:
    if ipaddress.ip_address(ip).is_loopback:
        raise NetworkFailed(f"pods cannot answer {ip}: set worker.address to that of a real link")
    link = host_address.link_with_address(ip, links)
    if link is None:
        raise NetworkFailed(
            f"no link of this host has the address {ip}, which its owner chose: give the host that address again, or"
            " correct worker.address in /etc/orchestr8; empty, it follows the host"
        )
    return str(link["ifname"])


def _second_address(link: host_address.Link, ip: str) -> str:
    """Return the link's stable address of the other family, or ""."""
    others = (each for each in host_address.stable_addresses(link) if families.is_v6(each) != families.is_v6(ip))
    return next(others, "")
