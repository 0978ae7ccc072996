"""Select the nodes that should run a DaemonSet's pod, and pin each pod to its node. Pure.

Daemon pods go through the scheduler like other pods, but a required affinity to the node's name leaves only one choice.
They tolerate the node condition taints, so they stay on a node that is unreachable, under pressure or cordoned.

Source: Kubernetes, "DaemonSet" (how daemon pods are scheduled, taints and tolerations).
"""

from __future__ import annotations

import enum

import msgspec

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.pods.matching import term_matches, tolerates
from orchestr8.api.pods.placement import TOLERATES_MEMORY_PRESSURE
from orchestr8.api.pods.pod import (
    Affinity,
    NodeAffinity,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
    Pod,
    PodSpec,
    PodTemplateSpec,
    Toleration,
)
from orchestr8.api.well_known import (
    DISK_PRESSURE_TAINT,
    NETWORK_UNAVAILABLE_TAINT,
    NOT_READY_TAINT,
    PID_PRESSURE_TAINT,
    UNREACHABLE_TAINT,
    UNSCHEDULABLE_TAINT,
)
from orchestr8.master.scheduler.info import node_info

_NAME_FIELD = "metadata.name"
_TOLERATED = (
    Toleration(key=NOT_READY_TAINT, operator="Exists", effect="NoExecute"),
    Toleration(key=UNREACHABLE_TAINT, operator="Exists", effect="NoExecute"),
    Toleration(key=DISK_PRESSURE_TAINT, operator="Exists", effect="NoSchedule"),
    TOLERATES_MEMORY_PRESSURE,
    Toleration(key=PID_PRESSURE_TAINT, operator="Exists", effect="NoSchedule"),
    Toleration(key=UNSCHEDULABLE_TAINT, operator="Exists", effect="NoSchedule"),
)
_TOLERATED_ON_HOST_NETWORK = Toleration(key=NETWORK_UNAVAILABLE_TAINT, operator="Exists", effect="NoSchedule")


class NodeFit(enum.Enum):
    """Whether a node should run a daemon pod.

    ``KEEP`` creates no pod, but keeps an existing one.
    """

    RUN = enum.auto()
    KEEP = enum.auto()
    REMOVE = enum.auto()


def with_daemon_tolerations(template: PodTemplateSpec) -> PodTemplateSpec:
    """Return the template with the tolerations that every pod of a DaemonSet has."""
    own = (*_TOLERATED, _TOLERATED_ON_HOST_NETWORK) if template.spec.host_network else _TOLERATED
    others = tuple(
        each for each in template.spec.tolerations if _toleration_key(each) not in {_toleration_key(one) for one in own}
    )
    return msgspec.structs.replace(template, spec=msgspec.structs.replace(template.spec, tolerations=(*others, *own)))


def node_fit(spec: PodSpec, node: Node) -> NodeFit:
    """Return whether the node should run a pod. ``spec`` must already include the daemon tolerations."""
    labels, name = node.metadata.labels, node.metadata.name
    if spec.node_name not in (None, "", name) or not spec.node_selector.items() <= labels.items():
        return NodeFit.REMOVE
    affinity = spec.affinity.node_affinity if spec.affinity is not None else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity is not None else None
    if required is not None:
        info = node_info(node)
        if not any(term_matches(term, info) for term in required.node_selector_terms):
            return NodeFit.REMOVE
    untolerated = {
        taint.effect
        for taint in node.spec.taints
        if _blocks_scheduling(taint) and not tolerates(spec.tolerations, taint)
    }
    if "NoExecute" in untolerated:
        return NodeFit.REMOVE
    return NodeFit.KEEP if untolerated else NodeFit.RUN


def pinned_to(pod: Pod, node: str) -> Pod:
    """Return the pod pinned to ``node``, replacing the required node affinity that ``node_fit`` already checked."""
    only = NodeSelectorRequirement(key=_NAME_FIELD, operator="In", values=(node,))
    required = NodeSelector(node_selector_terms=(NodeSelectorTerm(match_fields=(only,)),))
    affinity = pod.spec.affinity or Affinity()
    node_affinity = msgspec.structs.replace(
        affinity.node_affinity or NodeAffinity(), required_during_scheduling_ignored_during_execution=required
    )
    affinity = msgspec.structs.replace(affinity, node_affinity=node_affinity)
    return msgspec.structs.replace(pod, spec=msgspec.structs.replace(pod.spec, affinity=affinity))


def node_of(pod: Pod) -> str:
    """Return the node that the pod is bound or pinned to, or ""."""
    affinity = pod.spec.affinity.node_affinity if pod.spec.affinity is not None else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity is not None else None
    for term in required.node_selector_terms if required is not None else ():
        for each in term.match_fields:
            if (each.key, each.operator, len(each.values)) == (_NAME_FIELD, "In", 1):
                return pod.spec.node_name or each.values[0]
    return pod.spec.node_name or ""


def _blocks_scheduling(taint: Taint) -> bool:
    return taint.effect in ("NoSchedule", "NoExecute")


def _toleration_key(toleration: Toleration) -> tuple[str | None, str | None, str | None]:
    return toleration.key, toleration.operator, toleration.effect
