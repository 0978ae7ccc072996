"""Connects each pod to the host with a veth pair: ``eth0`` in the pod and an ``o8...`` link on the host.

``eth0`` has the pod's addresses, and the host link has routes to them. The pod's IPv4 gateway is 169.254.1.1, which the
host has on ``lo`` and therefore answers for on every link. The IPv6 gateway is fe80::1, which each host link has. The
host link's alias is the pod's uid, so a restarted agent can match links to pods. A link disappears with its namespace,
and its routes with the link.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from orchestr8.worker.network import families
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.network.commands import CommandRunner, parse_ip_json
from orchestr8.worker.network.docker_resolver import resolver_rules

GATEWAY = "169.254.1.1"
GATEWAY_V6 = "fe80::1"
LINK_PREFIX = "o8"


def link_name(pod_uid: str) -> str:
    """Return the name of a pod's host link, which is stable and at most 15 bytes long."""
    return LINK_PREFIX + hashlib.sha256(pod_uid.encode()).hexdigest()[:11]


class PodLinks:
    """Creates and removes the veth pairs of pods."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands

    async def attach(self, pod_uid: str, netns: str, ips: tuple[str, ...], mtu: int = 0) -> None:
        """Connect the pod. An ``mtu`` of 0 leaves the kernel's default."""
        _reject_host_namespace(netns)
        name = link_name(pod_uid)
        try:
            await self._create(name, pod_uid, netns, ips, mtu)
        except NetworkFailed as error:
            if "File exists" not in error.message:
                raise
            if await self._is_configured(name, netns, ips):
                await self._commands.ip(*_host_lines(name, ips))
                return
            # The link is left over from before a sandbox restart, or was only partly created.
            await self.delete(name)
            await self._delete_inside(netns)
            await self._create(name, pod_uid, netns, ips, mtu)

    async def add_docker_resolver(self, netns: str) -> None:
        _reject_host_namespace(netns)
        await self._run_inside(netns, "nft", "-f", "-", stdin=resolver_rules(GATEWAY))

    async def detach(self, pod_uid: str) -> None:
        await self.delete(link_name(pod_uid))

    async def delete(self, name: str) -> None:
        """Delete a link if it exists."""
        try:
            await self._commands.run("ip", "link", "delete", name)
        except NetworkFailed as error:
            if "Cannot find device" not in error.message:
                raise

    async def attached(self) -> Mapping[str, tuple[str, ...]]:
        """Return the addresses of each link by pod UID, omitting addresses whose route is missing."""
        addresses: dict[str, tuple[str, ...]] = {}
        for family in ("-4", "-6"):
            for route in await self._commands.ip_json(family, "route", "show"):
                if "/" not in route["dst"] and route["dst"] != "default":
                    name = route.get("dev", "")
                    addresses[name] = (*addresses.get(name, ()), route["dst"])
        return {link["ifalias"]: addresses.get(link["ifname"], ()) for link in await self.ours() if "ifalias" in link}

    async def ours(self) -> list[dict[str, Any]]:
        """Return our links as ``ip -j link`` prints them. A partly created link has no ``ifalias``."""
        links = await self._commands.ip_json("link", "show", "type", "veth")
        return [link for link in links if str(link.get("ifname", "")).startswith(LINK_PREFIX)]

    async def _create(self, name: str, pod_uid: str, netns: str, ips: tuple[str, ...], mtu: int) -> None:
        size = f" mtu {mtu}" if mtu else ""
        await self._commands.ip(
            f'link add {name}{size} type veth peer name eth0{size} netns "{netns}"',
            f"link set {name} alias {pod_uid} up",
            *_host_lines(name, ips),
        )
        await self._ip_inside(netns, *_pod_lines(ips))

    async def _is_configured(self, name: str, netns: str, ips: tuple[str, ...]) -> bool:
        """Return whether the pod's eth0 is the peer of our link and is fully configured."""
        ends = [link for link in await self.ours() if link["ifname"] == name]
        try:
            inner = parse_ip_json(await self._run_inside(netns, "ip", "-j", "addr", "show", "dev", "eth0"))
            routes = [
                await self._run_inside(netns, "ip", "-j", family, "route", "show", "default")
                for family in ("-4", *(["-6"] if families.of(6, ips) else []))
            ]
        except NetworkFailed:
            return False
        return any(
            end["ifindex"] == eth0.get("link_index") and _global_addresses(eth0) == set(ips)
            for end in ends
            for eth0 in inner
            if all(parse_ip_json(each) for each in routes)
        )

    async def _delete_inside(self, netns: str) -> None:
        try:
            await self._ip_inside(netns, "link delete eth0")
        except NetworkFailed as error:
            if "Cannot find device" not in error.message:
                raise

    async def _ip_inside(self, netns: str, *lines: str) -> None:
        stdin = "".join(f"{line}\n" for line in lines)
        await self._run_inside(netns, "ip", "-batch", "-", stdin=stdin)

    async def _run_inside(self, netns: str, *argv: str, stdin: str = "") -> str:
        return await self._commands.run("nsenter", f"--net={netns}", "--", *argv, stdin=stdin)


def _host_lines(name: str, ips: tuple[str, ...]) -> list[str]:
    gateway = [f"addr replace {GATEWAY_V6}/64 dev {name} nodad"] if families.of(6, ips) else []
    return [*gateway, *(f"route replace {families.host_prefix(ip)} dev {name}" for ip in ips)]


def _pod_lines(ips: tuple[str, ...]) -> list[str]:
    nodad = {ip: " nodad" if families.is_v6(ip) else "" for ip in ips}  # only this node allocates these addresses
    lines = [
        "link set lo up",
        *(f"addr add {families.host_prefix(ip)} dev eth0{nodad[ip]}" for ip in ips),
        "link set eth0 up",
    ]
    if families.of(4, ips):
        lines += [f"route add {GATEWAY} dev eth0 scope link", f"route add default via {GATEWAY}"]
    if families.of(6, ips):
        lines += [f"route add default via {GATEWAY_V6} dev eth0"]
    return lines


def _global_addresses(link: Mapping[str, Any]) -> set[str]:
    return {address["local"] for address in link.get("addr_info", ()) if address.get("scope") == "global"}


def _reject_host_namespace(netns: str) -> None:
    """Raise NetworkFailed if the namespace is gone or is the host's.

    A host process may have reused the PID of a dead sandbox, and the host's eth0 must not be modified.
    """
    try:
        is_of_host = Path(netns).samefile("/proc/self/ns/net")
    except OSError as error:
        raise NetworkFailed(f"the namespace {netns} no longer exists: the sandbox must be restarted") from error
    if is_of_host:
        raise NetworkFailed(f"{netns} is the host's network namespace, so it is not a pod sandbox")
