"""Reconciles the overlay: observes the kernel, plans with ``desired_overlay`` and ``changes``, and applies the plan.

All state is rediscovered after a restart: links by name, routes by protocol number, and keys from disk. No master is
needed, because the last known nodes stay in use.
"""

from __future__ import annotations

import os
from pathlib import Path

import trio

from orchestr8.api.cluster.network_settings import WIREGUARD
from orchestr8.doctor.model import OverlaySurvey
from orchestr8.util.clock import Clock
from orchestr8.worker.network import families
from orchestr8.worker.network.base import NetworkFailed, NodeRoute, OverlayReport, OverlaySpec
from orchestr8.worker.network.commands import CommandRunner
from orchestr8.worker.network.host.problems import RequiredPort
from orchestr8.worker.network.ipam import node_address
from orchestr8.worker.network.overlay import changes, observed, probes
from orchestr8.worker.network.overlay.changes import OverlayPlan
from orchestr8.worker.network.overlay.desired import desired_overlay
from orchestr8.worker.network.overlay.model import (
    LINKS,
    PRIVATE_KEY,
    VXLAN_LINK,
    WIREGUARD_LINKS,
    DesiredOverlay,
    LocalOverlayNode,
    ObservedOverlay,
)
from orchestr8.worker.network.overlay.wireguard import WireGuardKeys, WireGuardSupport, key_changes
from orchestr8.worker.network.pod_links import GATEWAY

_LINK_SETTINGS = "/proc/sys/net/ipv4/conf"
_LOOSE = "2"
_PURPOSE = "traffic from pods on other nodes"


class Overlay:
    """Keeps the links and routes to other nodes in the desired state.

    ``mtu`` is the MTU for new pods, or 0 before the first ``sync``. ``userspace`` optionally names a program, such as
    wireguard-go, for kernels without WireGuard.
    """

    def __init__(self, commands: CommandRunner, directory: Path, userspace: str = "") -> None:
        self._commands = commands
        self._wireguard = WireGuardSupport(commands, userspace)
        self._keys = WireGuardKeys(commands, directory)
        self._loaded = False
        self._node = LocalOverlayNode(node_ips=(), pod_cidrs=())
        self._service_cidrs: tuple[str, ...] = ()
        self._spec: OverlaySpec | None = None
        self._mode_since = 0.0
        self._peers: tuple[NodeRoute, ...] = ()
        self._settled_generation = 0
        self._desired: DesiredOverlay | None = None
        self._relaxed_links: set[str] = set()
        self.mtu = 0

    def open(self, node_ips: tuple[str, ...], pod_cidrs: tuple[str, ...], service_cidrs: tuple[str, ...]) -> None:
        self._node = LocalOverlayNode(node_ips=node_ips, pod_cidrs=pod_cidrs)
        self._service_cidrs = service_cidrs

    async def sync(self, peers: tuple[NodeRoute, ...], spec: OverlaySpec) -> OverlayReport:
        now = trio.current_time()
        if self._spec is None or self._spec.mode != spec.mode:
            self._mode_since = now
        self._spec, self._peers = spec, peers
        problem = await self._wireguard.problem()
        if not problem:
            await self._rotate_keys(spec, peers)
        node = LocalOverlayNode(
            node_ips=self._node.node_ips, pod_cidrs=self._node.pod_cidrs, keys=self._keys.own, problem=problem
        )
        current = await self._observe()
        decision = desired_overlay(spec, node, peers, current, now - self._mode_since)
        failed = await self._apply(changes.plan(decision, current, self._desired))
        self._desired = decision
        self.mtu, self._settled_generation = decision.mtu, decision.settled_generation
        return self._report(spec, node, decision, failed)

    def required_ports(self) -> tuple[RequiredPort, ...]:
        """Return the ports on which tunnel traffic from other nodes arrives."""
        if self._spec is None:
            return ()
        required = (
            [RequiredPort(protocol="udp", port=self._spec.vxlan_port, purpose=_PURPOSE)]
            if _has_link(VXLAN_LINK)
            else []
        )
        ports = [key.key.port for key in self._keys.own if _has_link(key.link)]
        if ports and self._spec.is_public:  # a closed spare port would go unnoticed until a key rotation stalls
            ports = [self._spec.wireguard_port + number for number in range(len(WIREGUARD_LINKS))]
        return (*required, *(RequiredPort(protocol="udp", port=port, purpose=_PURPOSE) for port in ports))

    async def survey(self) -> OverlaySurvey:
        udp_ports = tuple(each.port for each in self.required_ports())
        if not self._peers or not self._node.pod_cidrs or not self.mtu:
            return OverlaySurvey(udp_ports=udp_ports)
        ranges = ((peer.node, families.first(4, peer.pod_cidrs)) for peer in self._peers)
        targets = [(node, node_address(cidr), self.mtu) for node, cidr in ranges if cidr]
        source = node_address(families.first(4, self._node.pod_cidrs))
        across_nat = {peer.node: peer.nat.relay for peer in self._peers if peer.nat is not None}
        return OverlaySurvey(await probes.probe(targets, source), udp_ports, across_nat)

    async def remove(self) -> None:
        """Remove the links, routes and rules. The keys are kept: like the certificate, they belong to the node."""
        node_addresses = frozenset(node_address(cidr) for cidr in self._node.pod_cidrs)
        await self._batch(changes.removal(await self._observe(), node_addresses))

    # -- keys ---------------------------------------------------------------------------------------------

    async def _rotate_keys(self, spec: OverlaySpec, peers: tuple[NodeRoute, ...]) -> None:
        if not self._loaded:
            await self._keys.load()
            self._loaded = True
        change = key_changes(self._keys.own, spec.generation, self._settled_generation, peers)
        await self._keys.drop(change.drop)
        if change.make is not None:
            await self._keys.create(*change.make)
        self._keys.use_port(spec.wireguard_port)

    # -- observing ----------------------------------------------------------------------------------------

    async def _observe(self) -> ObservedOverlay:
        links = await self._commands.ip_listing("-d", "addr", "show")
        vxlan = observed.has_vxlan(links)
        printed = observed.ToolOutput(
            links=links,
            routes=await self._list_both_families("route", "show"),
            policy=await self._list_both_families("route", "show", "table", "all", "proto", "88"),
            rules=await self._list_both_families("rule", "show"),
            neighbours=await self._neighbours() if vxlan else (),
            forwarding=await self._commands.run("bridge", "-j", "fdb", "show", "dev", VXLAN_LINK) if vxlan else "",
            wireguard=await self._wireguard.dump() if observed.has_wireguard(links) else "",
            unix_time=Clock().now().timestamp(),
        )
        return observed.observed_overlay(
            printed, families.first(4, self._node.node_ips) or "".join(self._node.node_ips[:1]), self._service_cidrs
        )

    async def _list_both_families(self, *arguments: str) -> tuple[str, ...]:
        return (await self._commands.ip_listing("-4", *arguments), await self._commands.ip_listing("-6", *arguments))

    async def _neighbours(self) -> tuple[str, ...]:
        arguments = ("neigh", "show", "dev", VXLAN_LINK, "nud", "permanent")
        return tuple([await self._commands.run("ip", "-j", family, *arguments) for family in ("-4", "-6")])

    # -- applying -----------------------------------------------------------------------------------------

    async def _apply(self, plan: OverlayPlan) -> str:
        """Apply as many changes as the kernel accepts. Return the first error message, or ""."""
        errors: list[NetworkFailed] = []
        for name in plan.delete_links:
            await self._try_run(errors, "ip", "link", "delete", name)
        for name in plan.add_wireguard:
            try:
                await self._wireguard.create(name)
            except NetworkFailed as error:
                errors.append(error)
        try:
            await self._batch(plan.ip)
        except NetworkFailed as error:
            errors.append(error)
        for arguments in plan.wg:
            try:
                private_key = await self._keys.private_key(arguments[1]) if PRIVATE_KEY[0] in arguments else ""
                await self._wireguard.configure(arguments, private_key)
            except NetworkFailed as error:
                errors.append(error)
        if plan.bridge:
            await self._try_run(errors, "bridge", "-force", "-batch", "-", stdin=_text(plan.bridge))
        self._relaxed_links -= {*plan.add_wireguard, *([VXLAN_LINK] if plan.bridge else [])}
        for link in sorted(set(LINKS) - self._relaxed_links):
            await self._relax_rp_filter(errors, link)
        for lines in (plan.routes, plan.delete_unused):
            try:
                await self._batch(lines)
            except NetworkFailed as error:
                errors.append(error)
        return errors[0].message if errors else ""

    async def _relax_rp_filter(self, errors: list[NetworkFailed], link: str) -> None:
        """Accept tunnel packets whose replies use another link, as happens during a key rotation or a mode change.

        The kernel treats the loose mode as strict on a link without an IPv4 address. An address with the scope
        ``host`` never becomes the source of a packet.
        """
        file = trio.Path(_LINK_SETTINGS, link, "rp_filter")
        if await file.exists():
            await file.write_text(_LOOSE)
            await self._try_run(errors, "ip", "address", "replace", f"{GATEWAY}/32", "scope", "host", "dev", link)
        if not errors:
            self._relaxed_links.add(link)

    async def _try_run(self, errors: list[NetworkFailed], *argv: str, stdin: str = "") -> None:
        try:
            await self._commands.run(*argv, stdin=stdin)
        except NetworkFailed as error:
            errors.append(error)

    async def _batch(self, lines: tuple[str, ...]) -> None:
        """Run lines with ``ip -batch``. For ``ip rule`` the IP family must be a command option, not part of the
        line.
        """
        v6 = tuple(line.removeprefix("-6 ") for line in lines if line.startswith("-6 "))
        others = tuple(line for line in lines if not line.startswith("-6 "))
        if others:
            await self._commands.ip(*others, force=True)
        if v6:
            await self._commands.run("ip", "-6", "-force", "-batch", "-", stdin=_text(v6))

    def _report(
        self, spec: OverlaySpec, node: LocalOverlayNode, decision: DesiredOverlay, failed: str
    ) -> OverlayReport:
        return OverlayReport(
            problem=node.problem,
            keys=tuple(key.key for key in node.keys),
            settled_generation=decision.settled_generation,
            mode=spec.mode,
            mtu=decision.mtu,
            unencrypted=decision.unencrypted,
            unreachable=decision.unreachable,
            refused=decision.refused,
            failed=failed,
            pending=decision.pending
            or bool(failed)
            or (spec.mode == WIREGUARD and len(node.keys) == len(WIREGUARD_LINKS)),
        )


def _text(lines: tuple[str, ...]) -> str:
    return "".join(f"{line}\n" for line in lines)


def _has_link(name: str) -> bool:
    """Look up one link, because a list of all links grows with the number of pods.

    ``if_nametoindex`` would make the kernel run modprobe for a link that does not exist, and wait for it.
    """
    return os.access(f"{_LINK_SETTINGS}/{name}", os.F_OK)
