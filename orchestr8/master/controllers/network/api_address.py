"""Select the node that announces the cluster's floating address, and record it in the status of the ClusterSettings.

The rules are those of load balancer addresses (load_balancers.py). The choice is a write to the store, so the address
stays where it is while there is no quorum. The address also leaves a node that is about to stop or whose proxy is not
ready. That node stays in the status while it finishes its connections (design/services.md).
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Mapping
from datetime import timedelta

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.api_settings import (
    CLOSING,
    CLOSING_SECONDS,
    IDLE,
    MOVING,
    ApiStatus,
    PreviousAnnouncer,
    can_announce,
)
from orchestr8.api.cluster.ingress_settings import TEMPLATE_ANNOTATION
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.settings import NAME, ClusterSettings
from orchestr8.api.fields import change
from orchestr8.api.machinery import selectors
from orchestr8.api.network.reservations import API_SERVICE, host_reservations
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.network.sites import nodes_at_address
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.network.load_balancers import announcer_nodes, choose_announcer
from orchestr8.master.controllers.node.failure_detector import FailureDetector
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, PlannedEvent, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.addresses import parse_address, parse_network
from orchestr8.util.clock import to_seconds

_KEY = Key("ClusterSettings", "", NAME)
# Nodes that were connected to a failed master are silent until they reconnect, which changes nothing in the store.
_RECONNECT_POLL_SECONDS = 0.1
_POLL_SECONDS = 0.5  # neither does a worker that announces its restart
_MOVING_SECONDS = 4.0  # until clients have stopped opening connections to the old node
_FORWARD_SECONDS = 600.0  # longer than the proxy keeps an idle connection
_PREVIOUS_MAX = 4
_PROXIES = selectors.from_labels({PROXY_LABEL: "proxy"})


def decide(view: View, key: Key, now: Moment, detector: FailureDetector) -> Plan:
    """Reconcile the announcing node and its predecessors; ``key`` is constant."""
    settings = cluster_settings(view)
    address, before, eligible = settings.spec.api.address, settings.status.api, _eligible_nodes(view, settings)
    # The announcer is often the leader's own host. Masters share heartbeats, so a new leader can count the silence
    # from before its election. A needless move breaks no connection.
    impatient = msgspec.structs.replace(detector, leading_since=-math.inf)
    healthy = announcer_nodes(eligible.values(), now, impatient)
    restarting = {name for name in eligible if detector.heartbeats.expected_until(name) > now.monotonic_seconds}
    candidates = [node for name, node in eligible.items() if name in healthy.nodes and name not in restarting]
    proxies = _ready_proxies(view, settings)
    has_only_proxy = before.node in proxies and not any(node.metadata.name in proxies for node in candidates)
    if has_only_proxy and before.node in eligible and not detector.is_silent(before.node, now):
        candidates = []  # the proxy serves without its worker, whereas the other nodes would refuse connections
    preferred = _preferred_nodes(view, settings, candidates)
    chosen = choose_announcer(address, before.node if before.node in eligible else "", preferred)
    is_silent = impatient.silent_seconds(before.node, now) >= limits.ANNOUNCER_SILENCE_SECONDS
    status = _next_status(view, before, chosen, now, detector, is_silent=is_silent)
    wake_at = None
    if any(node.is_ready for node in eligible.values()) or status.previous:
        seconds = min(healthy.recheck_seconds, _POLL_SECONDS) if healthy.nodes else _RECONNECT_POLL_SECONDS
        wake_at = now.wall + timedelta(seconds=seconds)
    if status == before:
        return Plan((), (), wake_at)
    write = UpdateStatus(change(settings, status=change(settings.status, api=status)))
    event = PlannedEvent(settings, "Normal", "NodeAssigned", f"API address {address} is announced by node {chosen}")
    return Plan((write,), (event,) if chosen not in ("", before.node) else (), wake_at)


def handover_obstacle(view: View, node_name: str) -> str:
    """Return why stopping the node now would fail requests to the floating address, or "".

    Cordon the node first. The result becomes "" about CLOSING_SECONDS after the move at the latest, and is "" if no
    other node can take the address.
    """
    settings = cluster_settings(view)
    address, status = settings.spec.api.address, settings.status.api
    if not address or not status.accepts_connections(node_name):
        return ""
    if status.node != node_name:
        return f"node {node_name} is finishing its open requests to {address}"
    preferred = _preferred_nodes(view, settings, [n for n in _eligible_nodes(view, settings).values() if n.is_ready])
    return f"{address} is moving to another node" if preferred and node_name not in preferred else ""


def affected(changed: Change, view: View) -> Iterator[Key]:
    is_relevant = changed.key.kind != "Pod" or changed.key.namespace == "kube-system"
    if changed.key == _KEY or (is_relevant and cluster_settings(view).spec.api.address):
        yield _KEY


def all_keys(view: View) -> Iterable[Key]:
    return (_KEY,)


def _eligible_nodes(view: View, settings: ClusterSettings) -> Mapping[str, Node]:
    capable = [node for node in view.list(Node) if can_announce(node, settings.spec.api)]
    in_site = nodes_at_address(settings.spec.api.address, capable, settings.status.api.node)
    return {node.metadata.name: node for node in capable if node.metadata.name in in_site}


def _next_status(
    view: View, before: ApiStatus, chosen: str, now: Moment, detector: FailureDetector, *, is_silent: bool
) -> ApiStatus:
    """Return the status with ``chosen`` as the announcer, and with each previous announcer in its current phase.

    A silent announcer is kept while its host responds, because its proxy keeps serving without a master or a worker.
    """
    previous = list(before.previous)
    if before.node not in ("", chosen):
        phase = CLOSING if is_silent else MOVING  # a failover must not wait
        previous.insert(0, PreviousAnnouncer(node=before.node, since=to_seconds(now.wall), phase=phase))
    kept: list[PreviousAnnouncer] = []
    generation = before.proxy_generation
    for each in previous if chosen else ():
        node, seconds = view.get(Node, "", each.node), abs((now.wall - each.since).total_seconds())
        if node is None or each.node == chosen or seconds >= _FORWARD_SECONDS or detector.is_host_lost(each.node, now):
            continue
        phase = each.phase
        if seconds >= CLOSING_SECONDS or node.status.finished_handover == each.since:
            phase = IDLE
        elif phase == MOVING and seconds >= _MOVING_SECONDS:
            phase = CLOSING
        if phase != each.phase:
            generation = before.proxy_generation + 1
        kept.append(change(each, phase=phase))
    return ApiStatus(node=chosen, previous=tuple(kept[:_PREVIOUS_MAX]), proxy_generation=generation)


def _preferred_nodes(view: View, settings: ClusterSettings, nodes: Collection[Node]) -> list[str]:
    """Return the best of ``nodes``. Masters win a tie, because they see the API clients' own addresses."""
    masters = host_reservations(settings, nodes, view.get(EndpointSlice, *API_SERVICE)).master_nodes
    proxies = _ready_proxies(view, settings)
    newest = max(proxies.values(), key=lambda pod: pod.metadata.created_seconds, default=None)
    nearby = {node.metadata.name for node in nodes if _shares_subnet(node, settings.spec.api.address)}

    def rank(node: Node) -> tuple[bool, ...]:
        name = node.metadata.name
        is_current = name == settings.status.api.node
        proxy = proxies.get(name)
        return (
            is_current or name in nearby or not nearby,
            proxy is not None,
            not node.spec.unschedulable,
            proxy is not None and _template_of(proxy) == _template_of(newest),  # any other proxy is replaced soon
            is_current,
            name in masters,
        )

    ranks = {node.metadata.name: rank(node) for node in nodes}
    best = max(ranks.values(), default=None)
    return [name for name in ranks if ranks[name] == best]


def _ready_proxies(view: View, settings: ClusterSettings) -> dict[str, Pod]:
    pods = view.matching(Pod, "kube-system", _PROXIES) if settings.spec.ingress.enabled else ()
    return {pod.spec.node_name or "": pod for pod in pods if pod.is_ready and not pod.metadata.deletion_timestamp}


def _template_of(proxy: Pod | None) -> str:
    return proxy.metadata.annotations.get(TEMPLATE_ANNOTATION, "") if proxy is not None else ""


def _shares_subnet(node: Node, address: str) -> bool:
    """Assume the most common subnet size, because nodes do not report their prefix lengths."""
    subnet = parse_network(f"{address}/{64 if ':' in address else 24}", strict=False)
    try:
        return any(parse_address(each) in subnet for each in node.internal_addresses)
    except ValueError:
        return False
