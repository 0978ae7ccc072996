"""Checks the host's network configuration for pods, fixes what it safely can, and reports the rest.

A firewall restart, a Docker start or an administrator's script can change the host at any time. The existing tables
show whether a host uses iptables-legacy or iptables-nft. It may use both, in which case a packet must pass both.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

import msgspec
import trio

from orchestr8.api.storage.replication import COPIES_PER_NODE, FIRST_PORT
from orchestr8.logs import get_logger
from orchestr8.worker.cgroups import kernel_text
from orchestr8.worker.network import families, host_address
from orchestr8.worker.network.base import NodeRoute
from orchestr8.worker.network.commands import PATH, CommandRunner, parse_ip_json
from orchestr8.worker.network.host import iptables
from orchestr8.worker.network.host.iptables import Packet
from orchestr8.worker.network.host.problems import (
    DroppingChain,
    HostNetworkFacts,
    HostProblem,
    RequiredPort,
    collapse_ranges,
    find_problems,
)
from orchestr8.worker.network.ipam import node_address
from orchestr8.worker.network.overlay.model import PROTOCOL
from orchestr8.worker.network.pod_links import GATEWAY

# Check intervals in the absence of change notifications, which iptables-legacy never sends.
_CHECK_SECONDS, _LEGACY_SECONDS = 60.0, 10.0
_SYSCTL = trio.Path("/proc/sys")
_FORWARD = "net.ipv4.ip_forward"
_MINIMUM = {"fs.inotify.max_user_instances": 512, "fs.inotify.max_user_watches": 65_536, "fs.file-max": 100_000}
_RECOMMENDED = {"fs.inotify.max_user_instances": 1024, "fs.inotify.max_user_watches": 524_288, "fs.file-max": 1_000_000}
_LEGACY = {4: "/proc/net/ip_tables_names", 6: "/proc/net/ip6_tables_names"}
_OWN_TABLES = ("o8", "o8policy", "o8policy_next")
_EXTERNAL_IP = {4: host_address.TEST_NET_IP, 6: host_address.TEST_NET_IP_V6}
_POD_LINK = "o8pod"
_REPLICATION_PORTS = (FIRST_PORT, FIRST_PORT + COPIES_PER_NODE - 1)


class NodeAddressing(msgspec.Struct, frozen=True, kw_only=True):
    """This node's addresses and CIDRs, and its routes to other nodes."""

    node_ips: tuple[str, ...]
    pod_cidrs: tuple[str, ...]
    service_cidrs: tuple[str, ...]
    routes: tuple[NodeRoute, ...] = ()
    required_ports: tuple[RequiredPort, ...] = ()


class HostChecker:
    """Checks the host and caches the result."""

    def __init__(self, commands: CommandRunner) -> None:
        self._commands = commands
        self._chains: list[dict[str, Any]] = []
        self._chains_generation: int | None = None
        self._checked: object = None
        self._next_check_at = -float("inf")
        self._problems: tuple[HostProblem, ...] = ()

    async def check(self, node: NodeAddressing) -> tuple[HostProblem, ...]:
        """Return the problems that only the host's operator can fix. Raises NetworkFailed if the check fails.

        This can be called often: it costs almost nothing while the rules are unchanged.
        """
        legacy = [_legacy_tables(version) for version in _LEGACY]
        now, state = trio.current_time(), (node, legacy, self._commands.foreign_rule_changes())
        if state == self._checked and now < self._next_check_at:
            return self._problems
        iptables_rules, chains = await self._open_firewall(node), await self._dropping_chains()
        links = await host_address.list_links(self._commands)
        link = host_address.link_with_address(node.node_ips[0], links)
        listings = [await self._commands.ip_listing(each, "route", "show") for each in ("-4", "-6")]
        listed = [route for listing in listings for route in parse_ip_json(listing)]
        routes, gateways = foreign_routes(listed, {str(each["ifname"]) for each in links})
        facts = HostNetworkFacts(
            node_ip=node.node_ips[0],
            link="" if link is None else str(link["ifname"]),
            peers=[ip for route in node.routes for ip in route.node_ips],
            pod_ranges=collapse_ranges(_pod_ranges(node)),
            service_ranges=node.service_cidrs,
            required_ports=node.required_ports,
            iptables_rules=iptables_rules,
            dropping_chains=chains,
            routes=routes,
            addresses=gateways,
            limits=await _raise_limits(),
            forwards=await _ensure_at_least(_FORWARD, 1, 1) is None,
        )
        self._problems = find_problems(facts)
        self._checked = state  # from before the check, which may have missed a rule that was added meanwhile
        self._next_check_at = now + (_LEGACY_SECONDS if any(legacy) else _CHECK_SECONDS)
        return self._problems

    async def remove(self) -> None:
        """Remove our rules from the host's firewall."""
        for command in await self._commands_in_use():
            text = iptables.removal(await self._commands.run(command, "-S"))
            if text:
                await self._restore(command, text)

    # -- the firewall -------------------------------------------------------------------------------------

    async def _open_firewall(self, node: NodeAddressing) -> dict[str, str]:
        """Allow pod traffic through the host's firewall. Return the resulting rules by iptables command."""
        rules = {}
        for command in await self._commands_in_use():
            version = 6 if command.startswith("ip6") else 4
            text = await self._commands.run(command, "-S")
            if change := iptables.accept_change(text, _accept_rules(node, version), _packets_to_accept(node, version)):
                await self._restore(command, change)
                get_logger().warning("added rules to the host's firewall to allow pod traffic", command=command)
                text = await self._commands.run(command, "-S")
            rules[command] = text
        return rules

    async def _restore(self, command: str, text: str) -> None:
        restore = command.replace("tables", "tables-restore", 1) if "-" not in command else f"{command}-restore"
        await self._commands.run(restore, "--noflush", "--wait", "5", stdin=text)

    async def _commands_in_use(self) -> list[str]:
        """Return the iptables commands whose ``filter`` table exists. Listing a missing table would create it."""
        chains = await self._base_chains()
        commands = []
        for version, family, name in ((4, "ip", "iptables"), (6, "ip6", "ip6tables")):
            if any(_is_iptables_chain(each) and each["family"] == family for each in chains):
                commands.append(_tool(name, "nft"))
            if "filter" in _legacy_tables(version).split():
                commands.append(_tool(name, "legacy"))
        return list(dict.fromkeys(filter(None, commands)))

    async def _base_chains(self) -> list[dict[str, Any]]:
        """Return the chains that filter forwarded or incoming packets, cached until the ruleset changes."""
        generation = self._commands.read_generation()
        if generation is None or generation != self._chains_generation:
            listed = json.loads(await self._commands.run("nft", "-j", "list", "chains"))["nftables"]
            chains = (each["chain"] for each in listed if "chain" in each)
            self._chains = [each for each in chains if each.get("hook") in ("forward", "input")]
            self._chains_generation = generation
        return self._chains

    async def _dropping_chains(self) -> list[DroppingChain]:
        dropping, texts = [], dict[str, str]()
        for each in await self._base_chains():
            if each["table"] in _OWN_TABLES or _is_iptables_chain(each):
                continue
            table = f"{each['family']} {each['table']}"
            if table not in texts:
                texts[table] = await self._commands.run("nft", "list", "table", each["family"], each["table"])
            if each.get("policy") == "drop" or _ends_with_drop(texts[table], each["name"]):
                dropping.append(DroppingChain(hook=each["hook"], table=table, chain=each["name"], text=texts[table]))
        return dropping


def foreign_routes(
    routes: Iterable[Mapping[str, Any]], link_names: Collection[str]
) -> tuple[dict[str, str], list[str]]:
    """Return the networks that this host has routes to, excluding our own, and its gateways.

    ``ip`` resolves a route's link name after reading the route. If the link has disappeared by then, as those of
    terminating pods do, it prints ``if`` and the link's index instead; such a route no longer exists.
    """
    networks, gateways = dict[str, str](), list[str]()
    for route in routes:
        link = str(route.get("dev", ""))
        has_vanished = re.fullmatch(r"if\d+", link) is not None and link not in link_names
        if has_vanished or link.startswith("o8") or str(route.get("protocol")) == PROTOCOL:
            continue
        gateways += filter(None, [route.get("gateway")])
        if route["dst"] != "default":
            networks[route["dst"]] = link
    return networks, gateways


def _pod_ranges(node: NodeAddressing) -> list[str]:
    return [*node.pod_cidrs, *(cidr for route in node.routes for cidr in route.pod_cidrs)]


def _accept_rules(node: NodeAddressing, version: int) -> dict[str, list[str]]:
    """Return the rules that accept pod traffic, by chain, in the notation of ``iptables -S``.

    Traffic from a pod to the node arrives on the pod's link: DNS queries, and connections to Services backed by the
    node itself, such as the API. Path probes and replicated volumes use the node's address in its pod CIDR.
    """
    pods = collapse_ranges(families.of(version, _pod_ranges(node)))
    forward = [rule for pod in pods for rule in (f"-s {pod} -j ACCEPT", f"-d {pod} -j ACCEPT")]
    pod_cidr = families.first(version, node.pod_cidrs)
    services = "-i o8+ -m conntrack --ctstate DNAT -j ACCEPT"
    if version == 6:
        return {"FORWARD": forward, "INPUT": ["-i o8+ -p ipv6-icmp -j ACCEPT", services]}
    names = [f"-d {GATEWAY}/32 -i o8+ -p {p} -m {p} --dport 53 -j ACCEPT" for p in ("udp", "tcp")]
    probes = [f"-d {node_address(pod_cidr)}/32 -p icmp -m icmp --icmp-type 8 -j ACCEPT"] if pod_cidr else []
    ports = ":".join(map(str, _REPLICATION_PORTS))
    replication = [
        f"-s {peer}/32 -d {own}/32 -p tcp -m tcp --dport {ports} -j ACCEPT" for peer, own in _overlay_pairs(node)
    ]
    return {"FORWARD": forward, "INPUT": [*names, services, *probes, *replication]}


def _overlay_pairs(node: NodeAddressing) -> list[tuple[str, str]]:
    """Return each other node's IPv4 address in its pod CIDR, together with this node's."""
    own = families.first(4, node.pod_cidrs)
    peers = families.of(4, (cidr for route in node.routes for cidr in route.pod_cidrs))
    return [(node_address(peer), node_address(own)) for peer in sorted(peers)] if own else []


def _packets_to_accept(node: NodeAddressing, version: int) -> Iterator[Packet]:
    """Yield the packets that must pass."""
    pod_cidr, node_ip = families.first(version, node.pod_cidrs), families.first(version, node.node_ips)
    if not pod_cidr:
        return
    pod, world = collapse_ranges([pod_cidr])[0].partition("/")[0], _EXTERNAL_IP[version]
    yield Packet(hook="FORWARD", source=pod, destination=world, link_in=_POD_LINK, link_out="eth0")
    yield Packet(hook="FORWARD", source=world, destination=pod, link_in="eth0", link_out=_POD_LINK)
    for other in families.of(version, (cidr for route in node.routes for cidr in route.pod_cidrs)):
        remote = other.partition("/")[0]
        yield Packet(hook="FORWARD", source=world, destination=remote, link_in="eth0", link_out="eth0")
    if node_ip:
        yield Packet(hook="INPUT", source=pod, destination=node_ip, link_in=_POD_LINK, port=6443, translated=True)
    if version == 4:
        for protocol in ("udp", "tcp"):
            yield Packet(hook="INPUT", source=pod, destination=GATEWAY, link_in=_POD_LINK, protocol=protocol, port=53)
        for peer, own in _overlay_pairs(node)[:1]:  # one peer stands for all, which keeps the check linear
            for port in _REPLICATION_PORTS:
                yield Packet(hook="INPUT", source=peer, destination=own, link_in="eth0", port=port)


def _legacy_tables(version: int) -> str:
    """Return the names of the iptables-legacy tables. This reads kernel memory, which is faster than a thread."""
    try:
        return kernel_text(_LEGACY[version]).strip()
    except OSError:
        return ""


def _is_iptables_chain(chain: dict[str, Any]) -> bool:
    return chain["family"] in ("ip", "ip6") and chain["table"] == "filter" and chain["name"] in iptables.HOOKS


def _ends_with_drop(table: str, chain: str) -> bool:
    """Return whether the chain's last rule drops or rejects everything."""
    lines = table.partition(f"chain {chain} {{")[2].partition("\n\t}")[0].split("\n")
    last = next((line.strip() for line in reversed(lines) if line.strip()), "")
    return last == "drop" or last.startswith("reject")


def _tool(name: str, kind: str) -> str:
    """Return the specific command, such as ``iptables-nft``, if it is installed, and otherwise the generic one."""
    return next((each for each in (f"{name}-{kind}", name) if shutil.which(each, path=PATH)), "")


# -- sysctls ------------------------------------------------------------------------------------------------


async def _raise_limits() -> dict[str, tuple[int, int]]:
    too_low = {}
    for name, minimum in _MINIMUM.items():
        value = await _ensure_at_least(name, minimum, _RECOMMENDED[name])
        if value is not None:
            too_low[name] = (value, _RECOMMENDED[name])
    return too_low


async def _ensure_at_least(name: str, minimum: int, recommended: int) -> int | None:
    """Raise a sysctl to ``recommended`` if it is below ``minimum``. Return its value if that fails, else None."""
    file = _SYSCTL / name.replace(".", "/")
    value = int(await _read_text(file) or minimum)
    if value >= minimum:
        return None
    try:
        await file.write_text(str(recommended))
    except OSError:  # the host is itself a container
        return value
    get_logger().info("raised a sysctl that was too low for pods", name=name, before=value, now=recommended)
    return None


async def _read_text(file: trio.Path) -> str:
    try:
        return (await file.read_text()).strip()
    except OSError:
        return ""
