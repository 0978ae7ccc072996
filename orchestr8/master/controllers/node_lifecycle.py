"""Watch over nodes, and evict the pods of those that are lost.

A node that is silent for limits.NODE_LEASE_SECONDS: its Ready becomes Unknown and its pods not ready, so Services leave
them. A node that is silent or tainted NoExecute for longer than a pod tolerates: the pod is deleted, at once and
without the node if the node is silent, so that its owner replaces it. How long a pod waits whose author said nothing
follows from what is known of the host: failure_detector.py. A node that answers and reports not ready (its Podman
is down) keeps running its pods: they get far more time. A node whose Podman is only slow just gets no new pods.

A pod of a StatefulSet is only asked to end: its name may run again when its node has confirmed that it is gone, or an
operator has, by the taint out-of-service (``orchestr8 node fence``) or by deleting the node.

When all or most nodes are unhealthy, the fault is more likely ours or the network's, and their pods have nowhere to go.
The two taints that stand for a node's health then evict nothing (``is_mass_failure``). An operator's taints still do.

Source: Kubernetes, "Nodes" (also "Non-graceful node shutdown") and "Taints and Tolerations" (taint-based eviction).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta

import msgspec

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeCondition, NodeStatus, Taint
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.default_tolerations import waits_by_default
from orchestr8.api.pods.pod import Pod, Toleration
from orchestr8.api.pods.status import PodCondition
from orchestr8.api.status import find_condition, has_condition, replace_condition
from orchestr8.api.well_known import (
    DISK_PRESSURE_TAINT,
    MEMORY_PRESSURE_TAINT,
    NETWORK_UNAVAILABLE_TAINT,
    NOT_READY_TAINT,
    OUT_OF_SERVICE_TAINT,
    PID_PRESSURE_TAINT,
    UNREACHABLE_TAINT,
)
from orchestr8.clock import to_seconds
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.disruption import with_disruption_target
from orchestr8.master.controllers.failure_detector import FailureDetector
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View

_NODE_NOT_READY = "NodeNotReady"  # reason of a pod's Ready condition that this controller wrote
_LOOK_SECONDS = 1.0  # how soon a returned heartbeat is noticed
_KEEP_OFF = {
    "NetworkUnavailable": NETWORK_UNAVAILABLE_TAINT,
    "MemoryPressure": MEMORY_PRESSURE_TAINT,
    "DiskPressure": DISK_PRESSURE_TAINT,
    "PIDPressure": PID_PRESSURE_TAINT,
}
_HEALTH_TAINTS = frozenset({UNREACHABLE_TAINT, NOT_READY_TAINT})
_OURS = _HEALTH_TAINTS | frozenset(_KEEP_OFF.values())
# Kubernetes' partial disruption: at least this many unhealthy nodes, which are at least this share of all nodes.
_DISRUPTION_NODES, _DISRUPTION_PERCENT = 3, 55


def decide(view: View, key: Key, now: Moment, detector: FailureDetector) -> Plan:
    """Plan one node, also when its object is gone while pods are still bound to it."""
    node = view.get(Node, "", key.name)
    if node is None:
        return _gone(view, key.name, now, detector)
    silent = detector.is_silent(key.name, now)
    silence = _silence_message(key.name, now, detector) if silent else None
    is_mass = (silent or not node.is_ready) and is_mass_failure(view, key.name, now, detector)
    updated = _updated_node(node, silence, detector.has_heartbeat(key.name), is_mass, now.wall)
    writes: list[Write] = [Update(updated)] if updated != node else []
    pods = [pod for pod in view.pods_on(key.name) if not pod.has_finished]
    evicted, due_at = _evictions(updated, pods, silent, is_mass, now, detector)
    notes = [
        PlannedEvent(pod, "Normal", "TaintManagerEviction", f"Deleting pod: node {key.name} is lost") for pod in evicted
    ]
    evicted_uids = {pod.metadata.uid for pod in evicted}
    reason_and_message = ("DeletionByTaintManager", "Taint manager: deleting due to NoExecute taint")
    writes.extend(
        Remove(
            with_disruption_target(pod, *reason_and_message, now.wall),
            grace_period_seconds=0 if _ends_unheard(updated, pod, silent) else None,
        )
        for pod in evicted
    )
    writes.extend(
        _pod_readiness(updated.is_ready, [pod for pod in pods if pod.metadata.uid not in evicted_uids], now.wall)
    )
    if updated != node and updated.is_ready != node.is_ready:
        notes.append(_ready_note(updated))
    return Plan(tuple(writes), tuple(notes), _wake_at(key.name, silent or not updated.is_ready, due_at, now, detector))


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a node's own key; for a pod, its node when that one is in trouble."""
    if change.key.kind == "Node":
        yield change.key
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
    """Return whether so many nodes are silent or not ready that the pods of the unhealthy node ``name`` must stay."""
    nodes = view.list(Node)
    unhealthy = sum(not node.is_ready or detector.is_silent(node.metadata.name, now) for node in nodes)
    if not detector.is_silent(name, now):
        return 2 * unhealthy > len(nodes)  # its pods are known to run, so waiting costs less than for a silent node
    is_disruption = unhealthy >= _DISRUPTION_NODES and 100 * unhealthy >= _DISRUPTION_PERCENT * len(nodes)
    return unhealthy == len(nodes) or is_disruption or _fell_silent_together(view, name, now, detector)


def _fell_silent_together(view: View, name: str, now: Moment, detector: FailureDetector) -> bool:
    """Return whether more than half of the nodes that were alive fell silent within one lease of ``name``."""
    silences = {node.metadata.name: _silence(node, now, detector) for node in view.list(Node)}
    mine = silences[name]
    alive = [each for each in silences.values() if each <= mine + limits.NODE_LEASE_SECONDS]
    together = [each for each in alive if each >= max(limits.NODE_LEASE_SECONDS, mine - limits.NODE_LEASE_SECONDS)]
    return 2 * len(together) > len(alive)


def _silence(node: Node, now: Moment, detector: FailureDetector) -> float:
    """Return for how many seconds the node has been silent; for one found silent in an earlier term, since then."""
    seconds = detector.silent_seconds(node.metadata.name, now)
    ready = find_condition(node, "Ready")
    silent_since: datetime | None = (
        ready.last_transition_time if ready is not None and ready.status == "Unknown" else None
    )
    if silent_since is None or seconds < limits.NODE_LEASE_SECONDS:
        return seconds
    return max(seconds, (now.wall - silent_since).total_seconds() + limits.NODE_LEASE_SECONDS)


# -- the node ---------------------------------------------------------------------------------------------


def _silence_message(name: str, now: Moment, detector: FailureDetector) -> str:
    message = f"no heartbeat for {limits.NODE_LEASE_SECONDS:g} s"
    answers = detector.host_answers(name, now)
    return f"{message}, but its host answers: it is busy, or its worker does not run" if answers else message


def _updated_node(node: Node, silence: str | None, has_heartbeat: bool, held: bool, now: datetime) -> Node:
    """Return the node with the Ready condition and the taints that fit what is known.

    ``silence``: the message of a silent node, None while heartbeats come.
    """
    ready = find_condition(node, "Ready")
    status = node.status
    if silence is not None and (ready is None or ready.status != "Unknown"):
        status = _with_ready(status, "Unknown", "NodeStatusUnknown", silence, now)
    elif silence is None and has_heartbeat and ready is not None and ready.reason == "NodeStatusUnknown":
        # Heartbeats are back; the node's own next report may say otherwise.
        status = _with_ready(status, "True", "HeartbeatResumed", "heartbeats have resumed", now)
    updated = msgspec.structs.replace(node, status=status)
    taints = wanted_taints(updated, now, held=held)
    if taints != node.spec.taints:
        updated = msgspec.structs.replace(updated, spec=msgspec.structs.replace(node.spec, taints=taints))
    return updated


def _with_ready(status: NodeStatus, value: str, reason: str, message: str, now: datetime) -> NodeStatus:
    ready = NodeCondition(
        type="Ready", status=value, reason=reason, message=message, last_transition_time=to_seconds(now)
    )
    return msgspec.structs.replace(status, conditions=replace_condition(status.conditions, ready))


def _ready_note(node: Node) -> PlannedEvent:
    if node.is_ready:
        return PlannedEvent(node, "Normal", "NodeReady", f"Node {node.metadata.name} is ready again")
    return PlannedEvent(node, "Warning", "NodeNotReady", f"Node {node.metadata.name} is not ready")


# -- its pods ---------------------------------------------------------------------------------------------


def _pod_readiness(node_ready: bool, pods: list[Pod], now: datetime) -> Iterator[Write]:
    """Yield status changes: pods of a node that is not ready are not ready; later they are what their containers
    are."""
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
    node: Node, pods: list[Pod], silent: bool, held: bool, now: Moment, detector: FailureDetector
) -> tuple[list[Pod], float | None]:
    """Return the pods to delete now, and in how many seconds the next one is due."""
    evicted: list[Pod] = []
    waits: list[float] = []
    for pod in pods:
        if pod.metadata.deletion_timestamp is not None and not _ends_unheard(node, pod, silent):
            continue  # the node's agent is ending it, or will when it is back
        left = _seconds_left(node, pod, held, now, detector)
        if left is None:
            continue
        if left <= 0:
            evicted.append(pod)
        else:
            waits.append(left)
    return evicted, min(waits, default=None)


def _ends_unheard(node: Node, pod: Pod, silent: bool) -> bool:
    """Return whether the pod's object goes without confirmation by its node: never while its name could then run
    twice."""
    owner = controller_of(pod)
    if owner is None or owner.kind != "StatefulSet":
        return silent
    return silent and any(taint.key == OUT_OF_SERVICE_TAINT for taint in node.spec.taints)


def _seconds_left(node: Node, pod: Pod, held: bool, now: Moment, detector: FailureDetector) -> float | None:
    """Return the time until the first NoExecute taint evicts the pod, or None when it tolerates all of them for
    ever."""
    left: list[float] = []
    patience = {
        UNREACHABLE_TAINT: detector.eviction_delay_seconds(node.metadata.name, pod, now),
        NOT_READY_TAINT: limits.NOT_READY_EVICTION_SECONDS,
    }
    for taint in _evicting_taints(node):
        tolerated = _tolerated_seconds(pod, taint, patience)
        if tolerated is None or (held and taint.key in _HEALTH_TAINTS):
            continue
        if taint.key == UNREACHABLE_TAINT:
            if waits_by_default(pod.spec, detector.eviction_seconds):  # its seconds are those for a dead host
                tolerated = max(tolerated, patience[UNREACHABLE_TAINT])
            passed = detector.silent_seconds(node.metadata.name, now) - limits.NODE_LEASE_SECONDS
        else:
            passed = (now.wall - (taint.time_added or now.wall)).total_seconds()
        left.append(tolerated - passed)
    return min(left, default=None)


def _evicting_taints(node: Node) -> list[Taint]:
    return [taint for taint in node.spec.taints if taint.effect == "NoExecute"]


def _tolerated_seconds(pod: Pod, taint: Taint, patience: Mapping[str, int]) -> int | None:
    """Return how long the pod tolerates the taint; None: for ever.

    ``patience``: by the taint's key, for pods that say nothing about it.
    """
    matching = [each for each in pod.spec.tolerations if _tolerates(each, taint)]
    if not matching:
        return patience.get(taint.key, 0)
    seconds = [each.toleration_seconds for each in matching if each.toleration_seconds is not None]
    return max(0, min(seconds)) if seconds else None


def _tolerates(toleration: Toleration, taint: Taint) -> bool:
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.operator == "Exists":
        return not toleration.key or toleration.key == taint.key
    return toleration.key == taint.key and (toleration.value or "") == (taint.value or "")


def _gone(view: View, name: str, now: Moment, detector: FailureDetector) -> Plan:
    """Plan the deletion of pods whose node was deleted, after a lease in which it may register again."""
    pods = view.pods_on(name)
    if not pods:
        return Plan()
    if not detector.is_silent(name, now):
        return Plan(wake_at=_wake_at(name, False, None, now, detector))
    marked = (with_disruption_target(pod, "DeletionByPodGC", f"node {name} is gone", now.wall) for pod in pods)
    return Plan(tuple(Remove(pod, grace_period_seconds=0) for pod in marked))


def _wake_at(
    name: str, in_trouble: bool, due_seconds: float | None, now: Moment, detector: FailureDetector
) -> datetime:
    """Return when to look at the node again.

    A healthy one: when its lease would end. One in trouble: soon, to see it come back or evict in time.
    """
    seconds = _LOOK_SECONDS if in_trouble else detector.lease_seconds(name, now)
    if due_seconds is not None:
        seconds = min(seconds, due_seconds)
    return now.wall + timedelta(seconds=max(0.05, seconds))


def wanted_taints(node: Node, now: datetime, *, held: bool = False) -> tuple[Taint, ...]:
    """Return the user's taints, dated where that matters, and those that the node's conditions stand for.

    While evictions are ``held``, not-ready does not evict. Its time starts again afterwards, so that the last node to
    recover from a mass failure does not lose its pods the moment the others are back.
    """
    by_conditions = [each for each in _by_conditions(node) if not (held and each == (NOT_READY_TAINT, "NoExecute"))]
    kept: list[Taint] = []
    for taint in node.spec.taints:
        if taint.key in _OURS and (taint.key, taint.effect) not in by_conditions:
            continue
        if taint.effect == "NoExecute" and taint.time_added is None:
            taint = msgspec.structs.replace(taint, time_added=to_seconds(now))
        kept.append(taint)
    present = {(taint.key, taint.effect) for taint in kept}
    added = (Taint(key=key, effect=effect, time_added=to_seconds(now)) for key, effect in by_conditions)
    return (*kept, *(taint for taint in added if (taint.key, taint.effect) not in present))


def _by_conditions(node: Node) -> Iterator[tuple[str, str]]:
    """Yield key and effect of each taint."""
    ready = find_condition(node, "Ready")
    status = ready.status if ready is not None else "False"
    if status != "True":
        key = UNREACHABLE_TAINT if status == "Unknown" else NOT_READY_TAINT
        yield from ((key, effect) for effect in ("NoSchedule", "NoExecute"))
    elif (runtime := find_condition(node, "RuntimeReady")) is not None and runtime.status == "False":
        yield (NOT_READY_TAINT, "NoSchedule")
    for name, key in _KEEP_OFF.items():
        if has_condition(node, name):
            yield (key, "NoSchedule")
