"""Maintains the routes to pods on other nodes, and reports the state of the node's network.

It works from the last accepted assignments, so it needs no master. It reconciles on every change, and periodically to
undo external changes; the period is shorter during a key rotation or mode change.

``NetworkUnavailable`` is the Kubernetes condition that keeps pods off a node. ``TrafficEncrypted`` reports whether
traffic to pods on other nodes is encrypted, and ``PathMTUVerified`` whether packets of the pod MTU get through.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

import msgspec
import trio

from orchestr8.api.cluster.network_settings import ENCRYPTION_IMPOSSIBLE, WIREGUARD, NodeOverlay, WireGuardKey
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.doctor.model import ProbedPath
from orchestr8.doctor.pairs import WIREGUARD_REMEDY, large_packets_lost, listed
from orchestr8.logs import get_logger
from orchestr8.problems import as_message
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.node.service_routes import single_routes
from orchestr8.worker.agent.pods.addresses import Addresses
from orchestr8.worker.network import families
from orchestr8.worker.network.base import NetworkFailed, OverlayReport, PodNetwork
from orchestr8.worker.network.overlay.desired import node_routes, overlay_spec
from orchestr8.worker.network.overlay.sites import routes_across_sites

NETWORK_SECONDS = 0.2  # minimum interval between route updates
RESYNC_SECONDS = 10.0
PENDING_SECONDS = 0.5
PROBE_SECONDS = 60.0
# Across NAT, probes detect a failed relay. They also make WireGuard reconnect to a public node that has rebooted, which
# cannot open the tunnel itself; unanswered keepalives do not have that effect.
PROBE_SITES_SECONDS = 5.0
PROBE_SOON_SECONDS = 3.0  # after a change (once other nodes have applied it), and during packet loss
_RETRY_SECONDS = 1.0
UNAVAILABLE, ENCRYPTED, VERIFIED = "NetworkUnavailable", "TrafficEncrypted", "PathMTUVerified"
_WAITING_FOR_WIREGUARD = (
    "traffic to {} is unencrypted until WireGuard responds; check that firewalls allow its UDP ports"
)


class NodeNetwork:
    """Prepares the host's network and maintains its routes.

    ``ready`` is set once the host is prepared and has routes, so that Service rules can be loaded (services.py).
    ``on_change`` is called when the report changes, and ``on_move`` when the host's addresses change.
    """

    def __init__(
        self,
        settings: AgentSettings,
        network: PodNetwork,
        addresses: Addresses,
        assignments: Callable[[], Assignments],
        on_change: Callable[[], None],
        on_move: Callable[[], None],
    ) -> None:
        self.ready = trio.Event()
        self._settings = settings
        self._network = network
        self._addresses = addresses
        self._assignments = assignments
        self._on_change = on_change
        self._on_move = on_move
        self._node_ips: tuple[str, ...] = (settings.node_ip,)
        self._woken = Wakeup()
        self._addresses_changed = False
        self._probe_now = Wakeup()
        self._pod_cidrs: tuple[str, ...] = ()
        self._service_cidr = settings.service_cidr
        self._report: OverlayReport | None = None
        self._paths: tuple[ProbedPath, ...] | None = None
        self._across_nat: frozenset[str] = frozenset()
        self._unanswered: frozenset[str] = frozenset()  # in the last probe
        self._silent_peers: frozenset[str] = frozenset()
        self._failed = ""
        self._last_report = NodeNetworkReport()

    @property
    def service_cidr(self) -> str:
        return self._service_cidr

    def node_ips(self) -> tuple[str, ...]:
        """Return the host's current addresses: IPv4 first, then IPv6 in a dual-stack cluster."""
        return self._node_ips

    def report(self) -> NodeNetworkReport:
        return self._last_report

    def changed(self) -> None:
        self._woken.set()

    def use(self, *, pod_cidrs: tuple[str, ...] = (), service_cidr: str = "") -> None:
        """Adopt the CIDRs that a master sent. An empty value leaves the current one unchanged."""
        self._service_cidr = service_cidr or self._service_cidr
        self._pod_cidrs = families.first_of_each(pod_cidrs) or self._pod_cidrs
        self._woken.set()

    async def follow_addresses(self) -> None:
        """Watch for changes of the host's addresses."""

        def on_address_change() -> None:
            self._addresses_changed = True
            self._woken.set()

        await self._network.follow_addresses(on_address_change)

    async def run(self) -> None:
        """Reconcile the network until cancelled."""
        opened: object = None
        applied: object = None
        resync_at = 0.0
        while True:
            with trio.move_on_at(resync_at) if self._pod_cidrs else trio.CancelScope():
                await self._woken.wait()
            assignments = self._assignments()
            inputs = self._inputs(assignments)
            due = trio.current_time() >= resync_at or self._addresses_changed
            if not self._pod_cidrs or (inputs == applied and not due):
                await trio.sleep(NETWORK_SECONDS)
                continue
            has_changed = inputs != applied or self._addresses_changed
            self._addresses_changed = False
            applied = None
            try:
                ranges = (await self._own_ips(assignments), self._pod_cidrs, self._service_cidrs(assignments))
                if opened != ranges:
                    opened = None
                    await self._network.open(*ranges)
                    opened = ranges
                await self._sync(assignments)
                applied = inputs
            except NetworkFailed as error:
                await self._report_failure(error.message)
            pending = self._report is not None and self._report.pending
            resync_at = trio.current_time() + PENDING_SECONDS if pending else next_tick(RESYNC_SECONDS)
            if has_changed:  # a pause after a resync would wake an idle worker once more
                await trio.sleep(NETWORK_SECONDS)

    async def probe(self) -> None:
        """Periodically check that packets of the pod MTU reach all other nodes."""
        while True:
            period = PROBE_SITES_SECONDS if self._across_nat else PROBE_SECONDS
            with trio.move_on_after(PROBE_SOON_SECONDS if self._paths else period):
                await self._probe_now.wait()
            await trio.sleep(PROBE_SOON_SECONDS)
            if self._report is None or (self._report.pending and not self._across_nat):
                continue
            try:
                survey = await self._network.survey_overlay()
            except NetworkFailed as error:
                get_logger().warning("failed to probe the paths to other nodes", why=error.message)
                continue
            # If even small packets are lost, the other host may simply be down.
            self._paths = tuple(each for each in survey.paths if each.is_narrow)
            # A single probe can fail while a tunnel is being set up.
            unanswered = self._across_nat & {each.node for each in survey.paths if not each.passing_bytes}
            self._silent_peers, self._unanswered = unanswered & self._unanswered, unanswered
            self._publish_report()

    def _inputs(self, assignments: Assignments) -> object:
        """Return the parts of the assignments that the network depends on, so that pod churn causes no work."""
        routes = node_routes(assignments.nodes(), self._settings.node_name)
        return (self._pod_cidrs, self._service_cidrs(assignments), routes, assignments.settings())

    async def _sync(self, assignments: Assignments) -> None:
        """Set the routes and start allocating pod IPs, unless encryption is required but unavailable."""
        name, settings = self._settings.node_name, assignments.settings()
        spec, routes = overlay_spec(settings, name), node_routes(assignments.nodes(), name)
        routes = routes_across_sites(routes, name, self._node_ips, settings.status.network)
        across_nat = frozenset(route.node for route in routes if route.nat is not None)
        if across_nat != self._across_nat:
            self._across_nat = across_nat
            self._probe_now.set()
        if spec.mode != WIREGUARD and self._report is None:
            self._addresses.use(self._pod_cidrs)  # even if the routes to other nodes fail
        before = self._report
        self._report = await self._network.sync_routes(routes, spec)
        self._failed = ""
        if self._report.failed and (before is None or before.failed != self._report.failed):
            get_logger().error("failed to set a route to another node", why=self._report.failed)
        if self._report.refused:
            if before is None or not before.refused:
                get_logger().error("this node starts no pods", why=self._report.refused, next=WIREGUARD_REMEDY)
            self._addresses.close(self._report.refused)
        else:
            self._addresses.use(self._pod_cidrs)
            self.ready.set()
        if before != self._report:
            self._probe_now.set()
        self._publish_report()

    async def _report_failure(self, why: str) -> None:
        get_logger().error("failed to configure the node network", why=why)
        self._failed = why
        self._publish_report()
        self._woken.set()
        await trio.sleep(_RETRY_SECONDS)

    def _publish_report(self) -> None:
        now = network_report(
            self._report, self._failed, self._paths, self._assignments().settings(), self._silent_peers
        )
        if now != self._last_report:
            self._last_report = now
            self._on_change()

    async def _own_ips(self, assignments: Assignments) -> tuple[str, ...]:
        """Return the host's addresses, and call the callbacks if they have changed."""
        dual_stack = assignments.settings().spec.network.pod_cidr_v6 is not None
        ips = await self._network.own_ips(self._node_ips[0], self._settings.towards, dual_stack)
        if ips != self._node_ips:
            get_logger().warning("the host's IP address changed", before=self._node_ips, now=ips)
            self._node_ips = ips
            self._on_change()
            self._on_move()
        return ips

    def _service_cidrs(self, assignments: Assignments) -> tuple[str, ...]:
        ranges = (self._service_cidr, *filter(None, (assignments.settings().spec.network.service_cidr_v6,)))
        return (*ranges, *single_routes(assignments, ranges))


ConditionRow = tuple[str, bool, str, str]  # type, status, reason, message (may be empty)


class NodeNetworkReport(msgspec.Struct, frozen=True, kw_only=True):
    conditions: tuple[ConditionRow, ...] = ()
    overlay: NodeOverlay | None = None
    finished_handover: datetime | None = None


NO_NETWORK_REPORT = NodeNetworkReport()


def network_report(
    report: OverlayReport | None,
    failed: str,
    paths: tuple[ProbedPath, ...] | None,
    settings: ClusterSettings,
    silent_peers: frozenset[str] = frozenset(),
) -> NodeNetworkReport:
    """Return the report on the node's network.

    ``report`` is None until the network has been configured once. ``failed`` is the configuration error, or "".
    ``paths`` is None until the first probe.
    """
    if report is None:
        return (
            NodeNetworkReport(conditions=((UNAVAILABLE, True, "NetworkNotPrepared", failed),))
            if failed
            else NO_NETWORK_REPORT
        )
    rows = [_unavailable_condition(report, failed), _encrypted_condition(report, settings)]
    if paths is not None:
        rows.append(_path_mtu_condition(paths))
    overlay = NodeOverlay(
        wireguard=not report.problem,
        problem=report.problem or None,
        keys=tuple(
            WireGuardKey(generation=key.generation, public_key=key.public_key, port=key.port) for key in report.keys
        ),
        settled_generation=report.settled_generation,
        mode=report.mode or None,
        mtu=report.mtu or None,
        silent_peers=tuple(sorted(silent_peers)),
    )
    return NodeNetworkReport(conditions=tuple(rows), overlay=overlay)


def _unavailable_condition(report: OverlayReport, failed: str) -> ConditionRow:
    if report.refused:
        return (
            UNAVAILABLE,
            True,
            ENCRYPTION_IMPOSSIBLE,
            as_message(f"{report.refused}; this node will not start pods", WIREGUARD_REMEDY),
        )
    if failed:
        return (UNAVAILABLE, True, "NetworkNotPrepared", failed)
    gaps = listed([f"{node} ({why})" for node, why in sorted(report.unreachable.items())])
    messages = [f"no route to the pods on {gaps}" if gaps else "", f"failed: {report.failed}" if report.failed else ""]
    return (UNAVAILABLE, False, "RoutesSet", "; ".join(filter(None, messages)))


def _encrypted_condition(report: OverlayReport, settings: ClusterSettings) -> ConditionRow:
    unencrypted_nodes = listed(sorted(report.unencrypted))
    if report.mode == WIREGUARD:
        if unencrypted_nodes:
            return (
                ENCRYPTED,
                False,
                "ChangingOver",
                _WAITING_FOR_WIREGUARD.format(unencrypted_nodes),
            )
        return (ENCRYPTED, True, "WireGuard", "")
    decided = settings.status.network
    why = decided.message or report.problem or "WireGuard is not enabled"
    return (
        ENCRYPTED,
        False,
        decided.reason or "NotEncrypted",
        f"traffic to pods on other nodes is not encrypted: {why}",
    )


def _path_mtu_condition(paths: tuple[ProbedPath, ...]) -> ConditionRow:
    if not paths:
        return (VERIFIED, True, "LargePacketsPass", "")
    problem = large_packets_lost("", paths)
    return (VERIFIED, False, problem.reason, as_message(problem.cause, problem.remedy))
