"""Prepares the host for pods: its own addresses, IP forwarding, the gateway address and the Service route.

Our routes use protocol number 88, so that we can identify them and never touch other routes. The Service route is
needed because a connection with no route fails before its destination is translated. It must not point to ``lo``, or
the source address would be the gateway's, which other nodes cannot reply to.
"""

from __future__ import annotations

import contextlib
import ipaddress
from collections.abc import Sequence

import trio

from orchestr8.worker.network import families, host_address
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.overlay.changes import node_address_line
from orchestr8.worker.network.overlay.model import PROTOCOL
from orchestr8.worker.network.pod_links import GATEWAY

_SETTINGS = trio.Path("/proc/sys/net")


class HostRoutes:
    """Sets up and removes the host's own addresses and routes."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._node_ip_finder = host_address.NodeIpFinder(commands)

    async def own_ips(self, node_ip: str, towards: str, both_families: bool) -> tuple[str, ...]:
        """Implement ``PodNetwork.own_ips``."""
        links = await host_address.list_links(self._commands)
        if towards:
            node_ip = await self._node_ip_finder.find(node_ip, towards, links)
        link = host_address.link_with_address(node_ip, links)
        other = _second_address(link, node_ip) if link is not None and both_families else ""
        return families.first_of_each(filter(None, (node_ip, other)))

    async def prepare(
        self, node_ips: tuple[str, ...], sources: tuple[str, ...], service_cidrs: tuple[str, ...]
    ) -> None:
        """Prepare the host. Raises NetworkFailed if no interface other than ``lo`` has the node's addresses.

        ``sources`` are the source addresses for Service traffic. Any that is not in ``node_ips`` is the node's address
        in its pod CIDR.
        """
        links = await host_address.list_links(self._commands)
        device = {ip: _find_device(ip, links) for ip in node_ips}
        link = next(iter(device.values()))
        await _set_sysctl("ipv4/ip_forward", "1")
        if families.of(6, (*node_ips, *service_cidrs)):
            await _enable_ipv6_forwarding()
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
        """Remove everything except IP forwarding, which other programs may now rely on."""
        for family in ("-4", "-6"):
            await self._commands.run("ip", family, "route", "flush", "proto", PROTOCOL)
        try:
            await self._commands.ip(f"addr delete {GATEWAY}/32 dev lo")
        except NetworkFailed as error:
            # The address is already gone. Older and newer kernels word this differently.
            if "Cannot assign requested address" not in error.message and "Address not found" not in error.message:
                raise


async def _enable_ipv6_forwarding() -> None:
    """Enable IPv6 forwarding without losing the host's default route.

    A forwarding host ignores router advertisements unless ``accept_ra`` is 2.
    """
    for file in await (_SETTINGS / "ipv6/conf").glob("*/accept_ra"):
        with contextlib.suppress(FileNotFoundError):  # the link of a pod that has just terminated
            if (await file.read_text()).strip() == "1":
                await file.write_text("2")
    await _set_sysctl("ipv6/conf/all/forwarding", "1")


async def _set_sysctl(name: str, value: str) -> None:
    file = _SETTINGS / name
    if (await file.read_text()).strip() != value:
        try:
            await file.write_text(value)
        except OSError as error:
            raise NetworkFailed(f"cannot set {file} to {value}: {error.strerror}") from error


def _find_device(ip: str, links: Sequence[host_address.Link]) -> str:
    if ipaddress.ip_address(ip).is_loopback:
        raise NetworkFailed(
            f"pods cannot reply to the loopback address {ip}: set worker.address to the address of a real interface"
        )
    link = host_address.link_with_address(ip, links)
    if link is None:
        raise NetworkFailed(
            f"no interface of this host has the configured address {ip}: restore that address, or correct "
            "worker.address in /etc/orchestr8 (leave it empty to detect the address automatically)"
        )
    return str(link["ifname"])


def _second_address(link: host_address.Link, ip: str) -> str:
    """Return the link's stable address of the other family, or ""."""
    others = (each for each in host_address.stable_addresses(link) if families.is_v6(each) != families.is_v6(ip))
    return next(others, "")
