"""Decide whether a sleeping Deployment can return to the node that has the only copy of its volume. Pure.

A cordon or a taint leaves running pods alone, so it must not stop an application merely because that was asleep.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from orchestr8.api.cluster.drain import DRAIN, DRAIN_NAMESPACE
from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.pods.matching import repelling_taints, tolerates
from orchestr8.api.pods.placement import Toleration
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.volume import PersistentVolume, node_of
from orchestr8.api.well_known import UNSCHEDULABLE_TAINT
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.state.sleep import claim_names, is_asleep
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.store.view import View

_CONDITION_TAINTS = "node.kubernetes.io/"  # the cluster sets these for a node's faults


def home_nodes(view: View, deployments: Iterable[Deployment]) -> dict[str, Node | None]:
    """Return the nodes to which volumes tie the Deployments, by their host names. A removed node is None."""
    return {node_of(each): node_holding(each, view.list(Node)) for each in _local_volumes(view, deployments)}


def sleepers_on(view: View, nodes: Collection[str]) -> list[Deployment]:
    """Return the sleeping Deployments that cannot wake without these nodes."""

    def is_tied(deployment: Deployment) -> bool:
        return any(each and each.metadata.name in nodes for each in home_nodes(view, [deployment]).values())

    return [each for each in view.list(Deployment) if nodes and is_asleep(each) and is_tied(each)]


def waking_tolerations(view: View, deployment: Deployment) -> tuple[Toleration, ...]:
    taints = (each for node in home_nodes(view, [deployment]).values() if node for each in _harmless_taints(view, node))
    return tuple(Toleration(key=each.key, operator="Exists", effect=each.effect) for each in sorted(taints, key=str))


def find_wake_obstacle(view: View, deployment: Deployment) -> tuple[str, str] | None:
    """Return the name of a node that would not start the Deployment's pod, and its state."""
    for name, node in home_nodes(view, [deployment]).items():
        if node is None or not node.is_ready:
            return (node.metadata.name, "not ready") if node else (name, "gone")
        for taint in sorted(repelling_taints(node) - set(_harmless_taints(view, node)), key=str):
            if not tolerates(deployment.spec.template.spec.tolerations, taint):
                return node.metadata.name, "drained" if taint.key == UNSCHEDULABLE_TAINT else f"tainted {taint.key}"
    return None


def _local_volumes(view: View, deployments: Iterable[Deployment]) -> Iterator[PersistentVolume]:
    for deployment in deployments:
        for name in sorted(claim_names([deployment])):
            claim = view.get(PersistentVolumeClaim, deployment.metadata.namespace, name)
            volume = view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim else None
            if volume is not None and node_of(volume) and as_replicated(volume) is None:
                yield volume


def _harmless_taints(view: View, node: Node) -> Iterator[Taint]:
    """Yield the taints under which a running pod would have stayed."""
    for taint in repelling_taints(node):
        if taint.key == UNSCHEDULABLE_TAINT:
            drains = (each.spec for each in operations_in(view, DRAIN_NAMESPACE) if each.spec.type == DRAIN)
            if not any(node.metadata.name in (each.parameters.get("nodes") or ()) for each in drains):
                yield taint
        elif taint.effect == "NoSchedule" and not taint.key.startswith(_CONDITION_TAINTS):
            yield taint
