"""Track each proxy's place in the rotation of an external load balancer (design/services.md). Pure.

The balancer reports nothing, so each phase lasts as long as an ordinary one needs to notice a change.
"""

from __future__ import annotations

import datetime as dt
from collections import Counter
from collections.abc import Iterator

from orchestr8.api.cluster import ingress_settings
from orchestr8.api.cluster.ingress_settings import ROTATION_ANNOTATION, BalancerPhase
from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers import Moment
from orchestr8.master.ingress.classic import NAMESPACE, POD_LABEL
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan, Update
from orchestr8.store.view import Change, View

OUTDATED = "orchestr8.io/outdated"  # on a proxy that is replaced once it is out of the rotation
FAILING_CHECKS = (BalancerPhase.LEAVING, BalancerPhase.CLOSING, BalancerPhase.OUT)
_SINCE = f"{ROTATION_ANNOTATION}-since"
_TIMED = {
    BalancerPhase.STARTING: (dt.timedelta(minutes=2), BalancerPhase.DOWN),
    BalancerPhase.JOINING: (ingress_settings.BALANCER_DELAY, BalancerPhase.IN),
    BalancerPhase.LEAVING: (ingress_settings.BALANCER_DELAY, BalancerPhase.CLOSING),
    BalancerPhase.CLOSING: (ingress_settings.BALANCER_CLOSING, BalancerPhase.OUT),
}
_KEY = Key("Pod", NAMESPACE, "")


def decide(view: View, key: Key, now: Moment) -> Plan:
    writes = []
    deadlines = []
    proxies = _balanced_proxies(view)
    staying = Counter(_phase(pod) for node, pod in proxies if not is_stopping(node))
    for node, pod in proxies:
        others = set(staying - Counter([] if is_stopping(node) else [_phase(pod)])) - {BalancerPhase.DOWN}
        phase = _next_phase(node, pod, others)
        since = pod.metadata.annotations.get(_SINCE, "")
        if phase == _phase(pod) and since.isdecimal() and int(since) <= now.wall.timestamp():
            if phase not in _TIMED:
                continue
            duration, phase = _TIMED[phase]
            if now.wall < (deadline := dt.datetime.fromtimestamp(int(since), dt.UTC) + duration):
                deadlines.append(deadline)
                continue
        writes.append(annotate(pod, {ROTATION_ANNOTATION: phase.value, _SINCE: str(int(now.wall.timestamp()))}))
    return Plan(tuple(writes), wake_at=min(deadlines, default=None))


def affected(changed: Change, view: View) -> Iterator[Key]:
    if changed.key.namespace in ("", NAMESPACE):
        yield from all_keys(view)


def all_keys(view: View) -> Iterator[Key]:
    if cluster_settings(view).spec.ingress.trusted_proxies:
        yield _KEY


def phases(view: View) -> dict[str, BalancerPhase]:
    """Return the phase of each node's proxy, or nothing if there is no load balancer."""
    return {node.metadata.name: _phase(pod) for node, pod in _balanced_proxies(view)}


def drain_obstacle(view: View, name: str) -> str:
    """Return why the balancer may still use a cordoned node, or "" if it does not or has no other node."""
    serving = (
        node for node, pod in _balanced_proxies(view) if _phase(pod) != BalancerPhase.DOWN and not is_stopping(node)
    )
    if not is_in_use(view, name) or all(node.metadata.name == name for node in serving):
        return ""
    awaited = f"stops using {name}" if phases(view)[name] in FAILING_CHECKS else "uses the other nodes"
    return f"waiting until the load balancer {awaited}"


def is_in_use(view: View, name: str) -> bool:
    """Return whether the balancer may use this node's proxy although there is another."""
    working = {node: phase for node, phase in phases(view).items() if phase != BalancerPhase.DOWN}
    return working.get(name, BalancerPhase.OUT) != BalancerPhase.OUT and len(working) > 1


def is_stopping(node: Node) -> bool:
    ready = find_condition(node, "Ready")
    return bool(node.spec.unschedulable) or (ready is not None and ready.reason == "NodeShutdown")


def annotate(pod: Pod, annotations: dict[str, str]) -> Update:
    return Update(change(pod, metadata=change(pod.metadata, annotations=pod.metadata.annotations | annotations)))


def _next_phase(node: Node, pod: Pod, others: set[BalancerPhase]) -> BalancerPhase:
    """``others`` are the phases of the proxies that can take over. A shutdown does not wait for them to return."""
    phase = _phase(pod)
    if others and (is_stopping(node) or OUTDATED in pod.metadata.annotations) and phase != BalancerPhase.DOWN:
        if phase in FAILING_CHECKS:
            return phase
        if others == {BalancerPhase.IN} or not node.is_ready:
            return BalancerPhase.LEAVING
    if not pod.is_ready or not node.is_ready:
        return BalancerPhase.STARTING if node.is_ready and phase != BalancerPhase.DOWN else BalancerPhase.DOWN
    return phase if phase == BalancerPhase.IN else BalancerPhase.JOINING


def _phase(pod: Pod) -> BalancerPhase:
    written = pod.metadata.annotations.get(ROTATION_ANNOTATION)
    return next((each for each in BalancerPhase if each == written), BalancerPhase.STARTING)


def _balanced_proxies(view: View) -> list[tuple[Node, Pod]]:
    pods = view.list(Pod, NAMESPACE) if cluster_settings(view).spec.ingress.trusted_proxies else ()
    proxies = (pod for pod in pods if pod.metadata.labels.get(POD_LABEL) == "proxy")
    return [(node, pod) for pod in proxies if (node := view.get(Node, "", pod.spec.node_name or ""))]
