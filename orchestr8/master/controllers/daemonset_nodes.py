"""Choose the nodes that shall have a pod of a DaemonSet, and pin each pod to its node. Pure.

The scheduler places these pods like any other; a required affinity to the node's name leaves it one choice. They
tolerate the taints by which a node's condition keeps other pods away, so they stay when the node is silent, full or
cordoned.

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
    """Says what a node means for the pod.

    ``KEEP``: it gets none, but an existing one may stay.
    """

    RUN = enum.auto()
    KEEP = enum.auto()
    REMOVE = enum.auto()


def with_daemon_tolerations(template: PodTemplateSpec) -> PodTemplateSpec:
    """Return the template with the tolerations that every pod of a DaemonSet has."""
    own = (*_TOLERATED, _TOLERATED_ON_HOST_NETWORK) if template.spec.host_network else _TOLERATED
    others = tuple(each for each in template.spec.tolerations if _subject(each) not in {_subject(one) for one in own})
    return msgspec.structs.replace(template, spec=msgspec.structs.replace(template.spec, tolerations=(*others, *own)))


def node_fit(spec: PodSpec, node: Node) -> NodeFit:
    """Return whether the node shall have a pod. ``spec``: of the template with daemon tolerations."""
    labels, name = node.metadata.labels, node.metadata.name
    if spec.node_name not in (None, "", name) or not spec.node_selector.items() <= labels.items():
        return NodeFit.REMOVE
    affinity = spec.affinity.node_affinity if spec.affinity is not None else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity is not None else None
    if required is not None:
        facts = node_info(node)
        if not any(term_matches(term, facts) for term in required.node_selector_terms):
            return NodeFit.REMOVE
    against = {
        taint.effect for taint in node.spec.taints if _keeps_off(taint) and not tolerates(spec.tolerations, taint)
    }
    if "NoExecute" in against:
        return NodeFit.REMOVE
    return NodeFit.KEEP if against else NodeFit.RUN


def pinned_to(pod: Pod, node: str) -> Pod:
    """Return the pod with a required affinity to ``node`` in place of its template's, which ``node_fit`` has
    checked."""
    only = NodeSelectorRequirement(key=_NAME_FIELD, operator="In", values=(node,))
    required = NodeSelector(node_selector_terms=(NodeSelectorTerm(match_fields=(only,)),))
    affinity = pod.spec.affinity or Affinity()
    of_node = msgspec.structs.replace(
        affinity.node_affinity or NodeAffinity(), required_during_scheduling_ignored_during_execution=required
    )
    affinity = msgspec.structs.replace(affinity, node_affinity=of_node)
    return msgspec.structs.replace(pod, spec=msgspec.structs.replace(pod.spec, affinity=affinity))


def node_of(pod: Pod) -> str:
    """Return the node that the pod is on or is pinned to, or ""."""
    affinity = pod.spec.affinity.node_affinity if pod.spec.affinity is not None else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity is not None else None
    for term in required.node_selector_terms if required is not None else ():
        for each in term.match_fields:
            if (each.key, each.operator, len(each.values)) == (_NAME_FIELD, "In", 1):
                return pod.spec.node_name or each.values[0]
    return pod.spec.node_name or ""


def _keeps_off(taint: Taint) -> bool:
    return taint.effect in ("NoSchedule", "NoExecute")


def _subject(toleration: Toleration) -> tuple[str | None, str | None, str | None]:
    return toleration.key, toleration.operator, toleration.effect
