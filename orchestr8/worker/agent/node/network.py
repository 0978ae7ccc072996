"""Keeps the routes to the other nodes' pods up to date, and reports the state of the node's network.

It needs no master: the nodes are those of the assignments accepted last. Every change wakes it, and now and then it
puts back what somebody else changed; sooner while keys or modes change.

``NetworkUnavailable`` is Kubernetes' own condition: no pod is placed on such a node. ``TrafficEncrypted`` says whether
packets to other nodes' pods are; ``PathMTUVerified`` whether packets of the pods' size really pass.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import trio

from orchestr8.api.cluster.network_settings import WIREGUARD, NodeOverlay, WireGuardKey
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.doctor.model import ProbedPath
from orchestr8.doctor.pairs import large_packets_lost, listed
from orchestr8.logs import get_logger
from orchestr8.problems import as_message
from orchestr8.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.node.service_routes import single_routes
from orchestr8.worker.agent.pods.addresses import Addresses
from orchestr8.worker.network import families
from orchestr8.worker.network.base import NetworkFailed, OverlayReport, PodNetwork
from orchestr8.worker.network.overlay.desired import node_routes, overlay_spec

NETWORK_SECONDS = 0.2  # the least time between two updates of the routes
MEND_SECONDS = 10.0
PENDING_SECONDS = 0.5
PROBE_SECONDS = 60.0
PROBE_SOON_SECONDS = 3.0  # after a change, when the other nodes have it, too; and while packets are lost
_RETRY_SECONDS = 1.0
UNAVAILABLE, ENCRYPTED, VERIFIED = "NetworkUnavailable", "TrafficEncrypted", "PathMTUVerified"
_UNANSWERED = "in the clear until WireGuard answers (do firewalls let its UDP ports pass?): packets to {}"


class NodeNetwork:
    """Prepares the host's network and keeps its routes.

    ``ready``: the host is prepared and has routes, so that Services may be translated to pods (services.py).
    ``on_change`` is called when the report has changed, ``on_move`` when the host has other addresses.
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
        self._failed = ""
        self._last_report = NodeNetworkReport()

    @property
    def service_cidr(self) -> str:
        return self._service_cidr

    def node_ips(self) -> tuple[str, ...]:
        """Return this host's own addresses of the moment: IPv4 first, then the IPv6 address if the cluster has both."""
        return self._node_ips

    def report(self) -> NodeNetworkReport:
        return self._last_report

    def changed(self) -> None:
        self._woken.set()

    def use(self, *, pod_cidrs: tuple[str, ...] = (), service_cidr: str = "") -> None:
        """Take the ranges that a master names; an empty one was not named."""
        self._service_cidr = service_cidr or self._service_cidr
        self._pod_cidrs = families.first_of_each(pod_cidrs) or self._pod_cidrs
        self._woken.set()

    async def follow_addresses(self) -> None:
        """Watch the host's addresses for ever, since they may change while it runs."""

        def look() -> None:
            self._addresses_changed = True
            self._woken.set()

        await self._network.follow_addresses(look)

    async def run(self) -> None:
        """Keep the network up to date for ever."""
        opened: object = None
        done: object = None
        mend_at = 0.0
        while True:
            with trio.move_on_at(mend_at) if self._pod_cidrs else trio.CancelScope():
                await self._woken.wait()
            assignments = self._assignments()
            inputs = self._inputs(assignments)
            due = trio.current_time() >= mend_at or self._addresses_changed
            if not self._pod_cidrs or (inputs == done and not due):
                await trio.sleep(NETWORK_SECONDS)
                continue
            self._addresses_changed = False
            done = None
            try:
                ranges = (await self._own_ips(assignments), self._pod_cidrs, self._service_cidrs(assignments))
                if opened != ranges:
                    opened = None
                    await self._network.open(*ranges)
                    opened = ranges
                await self._sync(assignments)
                done = inputs
            except NetworkFailed as error:
                await self._report_failure(error.message)
            pending = self._report is not None and self._report.pending
            mend_at = trio.current_time() + PENDING_SECONDS if pending else next_tick(MEND_SECONDS)
            await trio.sleep(NETWORK_SECONDS)

    async def probe(self) -> None:
        """Check now and then, for ever, whether packets of the pods' size pass to all other nodes."""
        while True:
            with trio.move_on_after(PROBE_SOON_SECONDS if self._paths else PROBE_SECONDS):
                await self._probe_now.wait()
            await trio.sleep(PROBE_SOON_SECONDS)
            if self._report is None or self._report.pending:
                continue
            try:
                survey = await self._network.survey_overlay()
            except NetworkFailed as error:
                get_logger().warning("paths to other nodes cannot be probed", why=error.message)
                continue
            # Where not even small packets pass, the other host may just be off.
            self._paths = tuple(each for each in survey.paths if each.is_narrow)
            self._publish_report()

    def _inputs(self, assignments: Assignments) -> object:
        """Return everything in the assignments that the network depends on: pods come and go by the hundred without
        touching it."""
        routes = node_routes(assignments.nodes(), self._settings.node_name)
        return (self._pod_cidrs, self._service_cidrs(assignments), routes, assignments.settings())

    async def _sync(self, assignments: Assignments) -> None:
        """Set the routes. From here on pods get addresses, unless traffic must be encrypted and cannot be: then they
        may not run."""
        wish = overlay_spec(assignments.settings())
        routes = node_routes(assignments.nodes(), self._settings.node_name)
        if wish.mode != WIREGUARD and self._report is None:
            self._addresses.use(self._pod_cidrs)  # even if the routes to other nodes fail
        before = self._report
        self._report = await self._network.sync_routes(routes, wish)
        self._failed = ""
        if self._report.failed and (before is None or before.failed != self._report.failed):
            get_logger().error("a way to another node cannot be set", why=self._report.failed)
        if self._report.refused:
            self._addresses.close(self._report.refused)
        else:
            self._addresses.use(self._pod_cidrs)
            self.ready.set()
        if before != self._report:
            self._probe_now.set()
        self._publish_report()

    async def _report_failure(self, why: str) -> None:
        get_logger().error("the node's network cannot be set", why=why)
        self._failed = why
        self._publish_report()
        self._woken.set()
        await trio.sleep(_RETRY_SECONDS)

    def _publish_report(self) -> None:
        now = network_report(self._report, self._failed, self._paths, self._assignments().settings())
        if now != self._last_report:
            self._last_report = now
            self._on_change()

    async def _own_ips(self, assignments: Assignments) -> tuple[str, ...]:
        """Return the host's own addresses, and report when they have changed: that may happen while it runs."""
        both = assignments.settings().spec.network.pod_cidr_v6 is not None
        ips = await self._network.own_ips(self._node_ips[0], self._settings.towards, both)
        if ips != self._node_ips:
            get_logger().warning("this host has another address", before=self._node_ips, now=ips)
            self._node_ips = ips
            self._on_change()
            self._on_move()
        return ips

    def _service_cidrs(self, assignments: Assignments) -> tuple[str, ...]:
        ranges = (self._service_cidr, *filter(None, (assignments.settings().spec.network.service_cidr_v6,)))
        return (*ranges, *single_routes(assignments, ranges))


ConditionRow = tuple[str, bool, str, str]  # type, whether it is True, reason, message ("": none)


class NodeNetworkReport(msgspec.Struct, frozen=True, kw_only=True):
    conditions: tuple[ConditionRow, ...] = ()
    overlay: NodeOverlay | None = None


NO_NETWORK_REPORT = NodeNetworkReport()


def network_report(
    report: OverlayReport | None, failed: str, paths: tuple[ProbedPath, ...] | None, settings: ClusterSettings
) -> NodeNetworkReport:
    """Return the report of the node's network.

    ``report``: None until the network was set for the first time. ``failed``: why it cannot be prepared; "": it is.
    ``paths``: None until they were probed.
    """
    if report is None:
        return (
            NodeNetworkReport(conditions=((UNAVAILABLE, True, "NetworkNotPrepared", failed),))
            if failed
            else NO_NETWORK_REPORT
        )
    rows = [_unavailable(report, failed), _encrypted(report, settings)]
    if paths is not None:
        rows.append(_verified(paths))
    overlay = NodeOverlay(
        wireguard=not report.problem,
        problem=report.problem or None,
        keys=tuple(
            WireGuardKey(generation=key.generation, public_key=key.public_key, port=key.port) for key in report.keys
        ),
        settled_generation=report.settled_generation,
        mode=report.mode or None,
        mtu=report.mtu or None,
    )
    return NodeNetworkReport(conditions=tuple(rows), overlay=overlay)


def _unavailable(report: OverlayReport, failed: str) -> ConditionRow:
    if report.refused:
        mend = (
            "install what is missing on this node, or give encryption up for the whole cluster: orchestr8 edit"
            " clustersettings cluster, spec.network.encrypt: none"
        )
        return (
            UNAVAILABLE,
            True,
            "EncryptionImpossible",
            as_message(f"{report.refused}; no pod is started here", mend),
        )
    if failed:
        return (UNAVAILABLE, True, "NetworkNotPrepared", failed)
    gaps = listed([f"{node} ({why})" for node, why in sorted(report.unreachable.items())])
    messages = [f"no way to the pods of {gaps}" if gaps else "", f"refused: {report.failed}" if report.failed else ""]
    return (UNAVAILABLE, False, "RoutesSet", "; ".join(filter(None, messages)))


def _encrypted(report: OverlayReport, settings: ClusterSettings) -> ConditionRow:
    clear = listed(sorted(report.unencrypted))
    if report.mode == WIREGUARD:
        if clear:
            return (
                ENCRYPTED,
                False,
                "ChangingOver",
                _UNANSWERED.format(clear),
            )
        return (ENCRYPTED, True, "WireGuard", "")
    decided = settings.status.network
    why = decided.message or report.problem or "no WireGuard was asked for"
    return (ENCRYPTED, False, decided.reason or "NotEncrypted", f"packets to other nodes' pods are in the clear: {why}")


def _verified(paths: tuple[ProbedPath, ...]) -> ConditionRow:
    if not paths:
        return (VERIFIED, True, "LargePacketsPass", "")
    problem = large_packets_lost("", paths)
    return (VERIFIED, False, problem.reason, as_message(problem.cause, problem.remedy))
