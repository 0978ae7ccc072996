"""Monitor node health, and evict the pods of lost nodes.

When a node sends no heartbeat for a lease, its Ready condition becomes Unknown and its pods become unready, which
removes them from Services. A node whose host responds to probes has a longer lease (leases.py).

A pod is deleted, so that its owner replaces it, once its node has been silent or tainted NoExecute for longer than the
pod tolerates. On a silent node it is force-deleted. For pods without their own toleration, failure_detector.py derives
the delay from host probes. A node that reports NotReady, for example because Podman is down, still runs its pods, so
they get a much longer delay. A node whose Podman is merely slow only stops receiving new pods.

StatefulSet pods are deleted gracefully. Their name can be reused only after the node confirms that the pod has stopped,
or after an operator confirms it with the out-of-service taint (``orchestr8 node fence``) or by deleting the node.

If all or most nodes are unhealthy, the fault probably lies with the masters or the network, and the pods have nowhere
to move. The two node health taints then evict nothing (``is_mass_failure``), but an operator's taints still do.

Source: Kubernetes, "Nodes" (also "Non-graceful node shutdown") and "Taints and Tolerations" (taint-based eviction).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeCondition, NodeStatus, Taint
from orchestr8.api.machinery.conditions import condition_status, find_condition, has_condition, replace_condition
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.default_tolerations import has_default_tolerations
from orchestr8.api.pods.pod import Pod, Toleration
from orchestr8.api.pods.status import PodCondition
from orchestr8.api.well_known import (
    DISK_PRESSURE_TAINT,
    MEMORY_PRESSURE_TAINT,
    NETWORK_UNAVAILABLE_TAINT,
    NOT_READY_TAINT,
    OUT_OF_SERVICE_TAINT,
    PID_PRESSURE_TAINT,
    UNREACHABLE_TAINT,
)
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.node.failure_detector import FailureDetector
from orchestr8.master.controllers.node.leases import LeaseDetector, with_leases
from orchestr8.master.policy.disruption import with_disruption_target
from orchestr8.master.volume_rules.replicated_pods import Standby, standby_of
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds

_NODE_NOT_READY = "NodeNotReady"  # the reason that this controller sets on a pod's Ready condition
_POLL_SECONDS = 1.0  # how quickly resumed heartbeats are noticed
_NODE_READS_PER_SECOND = 100_000  # during a mass failure, in which each reconcile reads every node
_CONDITION_TAINTS = {
    "NetworkUnavailable": NETWORK_UNAVAILABLE_TAINT,
    "MemoryPressure": MEMORY_PRESSURE_TAINT,
    "DiskPressure": DISK_PRESSURE_TAINT,
    "PIDPressure": PID_PRESSURE_TAINT,
}
_HEALTH_TAINTS = frozenset({UNREACHABLE_TAINT, NOT_READY_TAINT})
_MANAGED_TAINTS = _HEALTH_TAINTS | frozenset(_CONDITION_TAINTS.values())
# Kubernetes' partial disruption threshold: the minimum number and percentage of unhealthy nodes.
_DISRUPTION_NODES, _DISRUPTION_PERCENT = 3, 55


def decide(view: View, key: Key, now: Moment, detector: FailureDetector) -> Plan:
    """Reconcile one node, or the pods that are still bound to a deleted node."""
    node, detector = view.get(Node, "", key.name), with_leases(detector, view)
    if node is None:
        return _delete_orphaned_pods(view, key.name, now, detector)
    is_overdue = detector.is_silent(key.name, now)
    silent = is_overdue and not detector.keeps_readiness(view, node, now)
    silence = _silence_message(key.name, now, detector) if silent else None
    reports_unready = not silent and condition_status(node, "Ready") not in ("True", "Unknown")
    is_mass = reports_unready and is_mass_failure(view, key.name, now, detector)
    updated = _updated_node(node, silence, detector.has_heartbeat(key.name), is_mass, now.wall)
    writes: list[Write] = [Update(updated)] if updated != node else []
    is_untroubled = updated.is_ready and not _evicting_taints(updated) and not _has_unready_marks(view, key.name)
    pods = [] if is_untroubled else [pod for pod in view.pods_on(key.name) if not pod.has_finished]
    evicted, due_at = _evictions(view, updated, pods, silent, is_mass, now, detector)
    # This check reads every node, and a silent node is reconciled every second, so it runs only before an eviction.
    if evicted and not updated.is_ready and is_mass_failure(view, key.name, now, detector):
        is_mass = True
        evicted, due_at = _evictions(view, updated, pods, silent, is_mass, now, detector)
    events = [
        PlannedEvent(pod, "Normal", "TaintManagerEviction", f"Deleting pod: node {key.name} is lost") for pod in evicted
    ]
    evicted_uids = {pod.metadata.uid for pod in evicted}
    reason_and_message = ("DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint")
    writes.extend(
        Remove(
            with_disruption_target(pod, *reason_and_message, now.wall),
            grace_period_seconds=0 if _should_force_delete(updated, pod, silent) else None,
        )
        for pod in evicted
    )
    writes.extend(
        _pod_readiness(updated.is_ready, [pod for pod in pods if pod.metadata.uid not in evicted_uids], now.wall)
    )
    if updated != node and updated.is_ready != node.is_ready:
        events.append(_readiness_event(updated))
    is_watched = silent or not updated.is_ready or (is_overdue and detector.host_answers(key.name, now))
    poll_seconds = max(_POLL_SECONDS, view.count("Node") ** 2 / _NODE_READS_PER_SECOND if is_mass else 0)
    wake_at = _wake_at(key.name, poll_seconds if is_watched else None, due_at, now, detector)
    return Plan(tuple(writes), tuple(events), wake_at)


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a changed node, or a changed pod's node if that is missing, not ready or tainted NoExecute.

    New settings affect every node, because a healthy node is otherwise not checked until its previous lease expires.
    """
    if change.key.kind == "Node":
        yield change.key
    elif change.key.kind == "ClusterSettings":
        yield from (Key("Node", "", node.metadata.name) for node in view.list(Node))
    elif change.after is not None and isinstance(change.after.obj, Pod) and change.after.obj.spec.node_name:
        name = change.after.obj.spec.node_name
        node = view.get(Node, "", name)
        if node is None or not node.is_ready or _evicting_taints(node):
            yield Key("Node", "", name)


def all_keys(view: View) -> Iterable[Key]:
    known = {node.metadata.name for node in view.list(Node)}
    bound = {pod.spec.node_name for pod in view.list(Pod) if pod.spec.node_name}
    return (Key("Node", "", name) for name in sorted(known | bound))


def is_mass_failure(view: View, name: str, now: Moment, detector: FailureDetector) -> bool:
    """Return whether so many nodes are unhealthy that evictions from the unhealthy node ``name`` are suspended."""
    nodes, detector = view.list(Node), with_leases(detector, view)
    unhealthy = sum(not node.is_ready or detector.is_silent(node.metadata.name, now) for node in nodes)
    if not detector.is_silent(name, now):
        # its pods are known to be running, so waiting costs less than for a silent node
        return 2 * unhealthy > len(nodes)
    is_disruption = unhealthy >= _DISRUPTION_NODES and 100 * unhealthy >= _DISRUPTION_PERCENT * len(nodes)
    return unhealthy == len(nodes) or is_disruption or _fell_silent_together(view, name, now, detector)


def _fell_silent_together(view: View, name: str, now: Moment, detector: LeaseDetector) -> bool:
    """Return whether more than half of the live nodes stopped sending heartbeats within one lease of ``name``."""
    silences = {node.metadata.name: _silent_seconds(node, now, detector) for node in view.list(Node)}
    own_silence = silences[name]
    alive = [each for each in silences.values() if each <= own_silence + detector.lease]
    together = [each for each in alive if each >= max(detector.lease, own_silence - detector.lease)]
    return 2 * len(together) > len(alive)


def _silent_seconds(node: Node, now: Moment, detector: LeaseDetector) -> float:
    """Return how many seconds the node has been silent, including silence recorded in an earlier term."""
    seconds = detector.silent_seconds(node.metadata.name, now)
    ready = find_condition(node, "Ready")
    silent_since: datetime | None = (
        ready.last_transition_time if ready is not None and ready.status == "Unknown" else None
    )
    if silent_since is None or seconds < detector.lease:
        return seconds
    return max(seconds, (now.wall - silent_since).total_seconds() + detector.lease)


# -- Node status --


def _silence_message(name: str, now: Moment, detector: FailureDetector) -> str:
    message = f"no heartbeat for {int(detector.silent_seconds(name, now))} s"
    responds = detector.host_answers(name, now)
    return (
        f"{message}, but the host responds to probes: it is overloaded, or its worker is not running"
        if responds
        else message
    )


def _updated_node(node: Node, silence: str | None, has_heartbeat: bool, held: bool, now: datetime) -> Node:
    """Return the node with an up-to-date Ready condition and taints.

    ``silence`` is the condition message for a silent node, or None while heartbeats arrive.
    """
    ready = find_condition(node, "Ready")
    status = node.status
    if silence is not None and (ready is None or ready.status != "Unknown"):
        status = _with_ready(status, "Unknown", "NodeStatusUnknown", silence, now)
    elif silence is None and has_heartbeat and ready is not None and ready.reason == "NodeStatusUnknown":
        # Assume that the node is ready. Its next status report may correct this.
        status = _with_ready(status, "True", "HeartbeatResumed", "heartbeats have resumed", now)
    updated = msgspec.structs.replace(node, status=status)
    taints = desired_taints(updated, now, held=held)
    if taints != node.spec.taints:
        updated = msgspec.structs.replace(updated, spec=msgspec.structs.replace(node.spec, taints=taints))
    return updated


def _with_ready(status: NodeStatus, value: str, reason: str, message: str, now: datetime) -> NodeStatus:
    ready = NodeCondition(
        type="Ready", status=value, reason=reason, message=message, last_transition_time=to_seconds(now)
    )
    return msgspec.structs.replace(status, conditions=replace_condition(status.conditions, ready))


def _readiness_event(node: Node) -> PlannedEvent:
    if node.is_ready:
        return PlannedEvent(node, "Normal", "NodeReady", f"Node {node.metadata.name} is ready again")
    return PlannedEvent(node, "Warning", "NodeNotReady", f"Node {node.metadata.name} is not ready")


# -- Pod readiness and eviction --


def _has_unready_marks(view: View, name: str) -> bool:
    """Return whether this controller has marked a pod on the node as unready.

    The result is cached until a pod changes, or a quiet cluster would read all its pods once in every lease.
    """
    known = view.derived(frozenset({"Pod"}), _new_marks_cache)
    if name not in known:
        conditions = (each for pod in view.pods_on(name) for each in pod.status.conditions)
        known[name] = any(each.reason == _NODE_NOT_READY for each in conditions)
    return known[name]


def _new_marks_cache(view: View) -> dict[str, bool]:
    return {}


def _pod_readiness(node_ready: bool, pods: list[Pod], now: datetime) -> Iterator[Write]:
    """Mark the pods of an unready node as unready, and restore their readiness when the node recovers."""
    for pod in pods:
        ready = find_condition(pod, "Ready")
        if ready is None:
            continue
        if not node_ready and ready.status == "True":
            yield _with_pod_ready(pod, "False", _NODE_NOT_READY, now)
        elif node_ready and ready.reason == _NODE_NOT_READY and has_condition(pod, "ContainersReady"):
            yield _with_pod_ready(pod, "True", None, now)


def _with_pod_ready(pod: Pod, value: str, reason: str | None, now: datetime) -> Write:
    ready = PodCondition(type="Ready", status=value, reason=reason, last_transition_time=to_seconds(now))
    conditions = replace_condition(pod.status.conditions, ready)
    return UpdateStatus(msgspec.structs.replace(pod, status=msgspec.structs.replace(pod.status, conditions=conditions)))


def _evictions(
    view: View, node: Node, pods: list[Pod], silent: bool, held: bool, now: Moment, detector: LeaseDetector
) -> tuple[list[Pod], float | None]:
    """Return the pods to evict now, and the seconds until the next eviction."""
    evicted: list[Pod] = []
    waits: list[float] = []
    for pod in pods:
        if pod.metadata.deletion_timestamp is not None and not _should_force_delete(node, pod, silent):
            continue  # the worker is terminating it, or will when it reconnects
        remaining = _seconds_left(node, pod, standby_of(view, pod) if silent else Standby.NONE, held, now, detector)
        if remaining is None:
            continue
        if remaining <= 0:
            evicted.append(pod)
        else:
            waits.append(remaining)
    return evicted, min(waits, default=None)


def seconds_until_eviction(view: View, node: Node, pod: Pod, now: Moment, detector: FailureDetector) -> float | None:
    """Return when the pod is evicted if its unhealthy node does not recover, or None if it never is."""
    detector = with_leases(detector, view)
    held = is_mass_failure(view, node.metadata.name, now, detector)
    spec = msgspec.structs.replace(node.spec, taints=desired_taints(node, now.wall, held=held))
    return _seconds_left(msgspec.structs.replace(node, spec=spec), pod, standby_of(view, pod), held, now, detector)


def _should_force_delete(node: Node, pod: Pod, silent: bool) -> bool:
    """Return whether to delete the pod without its node's confirmation.

    This is never allowed if two pods with the same name could then run.
    """
    owner = controller_of(pod)
    if owner is None or owner.kind != "StatefulSet":
        return silent
    return silent and any(taint.key == OUT_OF_SERVICE_TAINT for taint in node.spec.taints)


def _seconds_left(
    node: Node, pod: Pod, standby: Standby, held: bool, now: Moment, detector: LeaseDetector
) -> float | None:
    """Return the seconds until a NoExecute taint evicts the pod, or None if it tolerates them all indefinitely."""
    remaining: list[float] = []
    default_delays = {
        UNREACHABLE_TAINT: detector.eviction_delay_seconds(node.metadata.name, pod, now, standby),
        NOT_READY_TAINT: limits.NOT_READY_EVICTION_SECONDS,
    }
    for taint in _evicting_taints(node):
        tolerated = _tolerated_seconds(pod, taint, default_delays)
        if tolerated is None or (held and taint.key in _HEALTH_TAINTS):
            continue
        if taint.key == UNREACHABLE_TAINT:
            # the default toleration assumes a dead host
            if has_default_tolerations(pod.spec, detector.eviction_seconds):
                tolerated = max(tolerated, default_delays[UNREACHABLE_TAINT])
            elapsed = detector.silent_seconds(node.metadata.name, now) - detector.lease
            # The busy lease may have been raised after the node became unready.
            busy_seconds = 0 if standby is Standby.LINK_LOST else detector.busy_seconds_left(node.metadata.name, now)
            remaining.append(max(tolerated - elapsed, busy_seconds))
        else:
            remaining.append(tolerated - (now.wall - (taint.time_added or now.wall)).total_seconds())
    return min(remaining, default=None)


def _evicting_taints(node: Node) -> list[Taint]:
    return [taint for taint in node.spec.taints if taint.effect == "NoExecute"]


def _tolerated_seconds(pod: Pod, taint: Taint, default_delays: Mapping[str, int]) -> int | None:
    """Return how long the pod tolerates the taint, or None for indefinitely.

    ``default_delays`` maps a taint key to the delay for pods without a matching toleration.
    """
    matching = [each for each in pod.spec.tolerations if _tolerates(each, taint)]
    if not matching:
        return default_delays.get(taint.key, 0)
    seconds = [each.toleration_seconds for each in matching if each.toleration_seconds is not None]
    return max(0, min(seconds)) if seconds else None


def _tolerates(toleration: Toleration, taint: Taint) -> bool:
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.operator == "Exists":
        return not toleration.key or toleration.key == taint.key
    return toleration.key == taint.key and (toleration.value or "") == (taint.value or "")


def _delete_orphaned_pods(view: View, name: str, now: Moment, detector: FailureDetector) -> Plan:
    """Delete the pods of a deleted node, after one lease during which the node can register again."""
    pods = view.pods_on(name)
    if not pods:
        return Plan()
    if not detector.is_silent(name, now):
        return Plan(wake_at=_wake_at(name, False, None, now, detector))
    marked = (with_disruption_target(pod, "DeletionByPodGC", f"node {name} no longer exists", now.wall) for pod in pods)
    return Plan(tuple(Remove(pod, grace_period_seconds=0) for pod in marked))


def _wake_at(
    name: str, poll_seconds: float | None, due_seconds: float | None, now: Moment, detector: FailureDetector
) -> datetime:
    """Return when to requeue the node.

    A healthy node is checked when its lease would expire, and then until its host has been probed. An unhealthy or
    overloaded one is checked soon, to detect recovery and evict on time.
    """
    seconds = poll_seconds or detector.lease_seconds(name, now)
    if due_seconds is not None:
        seconds = min(seconds, due_seconds)
    return now.wall + timedelta(seconds=max(0.05, seconds))


def desired_taints(node: Node, now: datetime, *, held: bool = False) -> tuple[Taint, ...]:
    """Return the user's taints, with timestamps on NoExecute taints, plus the taints for the node's conditions.

    While evictions are ``held``, the not-ready NoExecute taint is removed. Its timer restarts afterwards, so the last
    node to recover from a mass failure does not lose its pods as soon as the others are back.
    """
    by_conditions = [
        each for each in _taints_from_conditions(node) if not (held and each == (NOT_READY_TAINT, "NoExecute"))
    ]
    kept: list[Taint] = []
    for taint in node.spec.taints:
        if taint.key in _MANAGED_TAINTS and (taint.key, taint.effect) not in by_conditions:
            continue
        if taint.effect == "NoExecute" and taint.time_added is None:
            taint = msgspec.structs.replace(taint, time_added=to_seconds(now))
        kept.append(taint)
    present = {(taint.key, taint.effect) for taint in kept}
    added = (Taint(key=key, effect=effect, time_added=to_seconds(now)) for key, effect in by_conditions)
    return (*kept, *(taint for taint in added if (taint.key, taint.effect) not in present))


def _taints_from_conditions(node: Node) -> Iterator[tuple[str, str]]:
    """Yield the key and effect of each taint that the node's conditions imply."""
    ready = find_condition(node, "Ready")
    status = ready.status if ready is not None else "False"
    if status != "True":
        key = UNREACHABLE_TAINT if status == "Unknown" else NOT_READY_TAINT
        yield from ((key, effect) for effect in ("NoSchedule", "NoExecute"))
    elif (runtime := find_condition(node, "RuntimeReady")) is not None and runtime.status == "False":
        yield (NOT_READY_TAINT, "NoSchedule")
    for name, key in _CONDITION_TAINTS.items():
        if has_condition(node, name):
            yield (key, "NoSchedule")
