"""Remove the pods of an isolated namespace from a node that cannot isolate them, as after its downgrade. Pure.

A pod that names such a node itself is kept, because its replacement would name the node again. It is not sent to the
node (master/nodes/assignments.py), so it stays Pending.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.network.policy import NetworkPolicy
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers import Moment
from orchestr8.master.policy.node_isolation import can_isolate, is_isolating, isolating_policies
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Remove
from orchestr8.store.view import Change, View

_GRACE_SECONDS = 1  # the pod can reach its node until it has stopped


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the namespace of one policy. Disruption budgets do not apply, because the pods must not run."""
    policy = view.get(NetworkPolicy, key.namespace, key.name)
    if policy is None or not is_isolating(policy):
        return NOTHING
    pods = [pod for pod in view.list(Pod, key.namespace) if _is_misplaced(view, pod)]
    placed = (pod for pod in pods if pod.status.start_time or has_condition(pod, "PodScheduled"))
    return Plan(tuple(Remove(pod, _GRACE_SECONDS) for pod in placed), tuple(_warning(pod, key.name) for pod in pods))


def affected(changed: Change, view: View) -> Iterator[Key]:
    match changed.after.obj if changed.after is not None else None:
        case NetworkPolicy() as policy if is_isolating(policy):
            yield changed.key
        case Node() as node if not can_isolate(node):
            yield from all_keys(view)
        case Pod() as pod if _is_misplaced(view, pod):
            yield from map(key_of, isolating_policies(view, changed.key.namespace))


def all_keys(view: View) -> Iterator[Key]:
    return map(key_of, isolating_policies(view))


def _is_misplaced(view: View, pod: Pod) -> bool:
    if not pod.spec.node_name or pod.has_finished or pod.metadata.deletion_timestamp is not None:
        return False
    node = view.get(Node, "", pod.spec.node_name)
    return node is not None and not can_isolate(node)


def _warning(pod: Pod, policy: str) -> PlannedEvent:
    message = f"Node {pod.spec.node_name} is too old to enforce the network policy {policy}: run `orchestr8 upgrade`"
    return PlannedEvent(pod, "Warning", "NodeCannotIsolate", message)
