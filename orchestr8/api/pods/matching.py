"""Match tolerations against taints, and node selector terms against a node's labels, as Kubernetes does. Pure.

Source: Kubernetes, "Taints and tolerations" and the reference of NodeSelectorRequirement.
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.pods.pod import NodeSelectorRequirement, NodeSelectorTerm, Toleration
from orchestr8.api.well_known import UNSCHEDULABLE_TAINT


class LabelledNode(Protocol):
    """The attributes of a node that selector terms read."""

    @property
    def name(self) -> str: ...

    @property
    def labels(self) -> dict[str, str]: ...


class NodeLabels(NamedTuple):
    """A ``LabelledNode`` for callers that have no scheduler cache."""

    name: str
    labels: dict[str, str]

    @classmethod
    def of(cls, node: Node) -> NodeLabels:
        return cls(node.metadata.name or "", node.metadata.labels)


def repelling_taints(node: Node) -> set[Taint]:
    """Return the taints that keep new pods off the node. That of a cordon follows the field, as it may lag behind."""
    taints = (
        each for each in node.spec.taints if each.effect != "PreferNoSchedule" and each.key != UNSCHEDULABLE_TAINT
    )
    cordon = [Taint(key=UNSCHEDULABLE_TAINT, effect="NoSchedule")] if node.spec.unschedulable else []
    return {*cordon, *(Taint(key=each.key, value=each.value or None, effect=each.effect) for each in taints)}


def tolerates(tolerations: tuple[Toleration, ...], taint: Taint) -> bool:
    return any(_tolerates(toleration, taint) for toleration in tolerations)


def _tolerates(toleration: Toleration, taint: Taint) -> bool:
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if (toleration.operator or "Equal") == "Exists":
        return not toleration.key or toleration.key == taint.key
    return toleration.key == taint.key and (toleration.value or "") == (taint.value or "")


def term_matches(term: NodeSelectorTerm, node: LabelledNode) -> bool:
    """Return whether the term selects the node. As in Kubernetes, an empty term selects no node."""
    if not term.match_expressions and not term.match_fields:
        return False
    return all(requirement_holds(r, node.labels) for r in term.match_expressions) and matches_name(term, node)


def matches_name(term: NodeSelectorTerm, node: LabelledNode) -> bool:
    """Return whether the node's name, which is immutable, satisfies the term's matchFields."""
    return all(requirement_holds(r, {"metadata.name": node.name}) for r in term.match_fields)


def requirement_holds(requirement: NodeSelectorRequirement, labels: dict[str, str]) -> bool:
    value = labels.get(requirement.key)
    match requirement.operator:
        case "In":
            return value in requirement.values
        case "NotIn":
            return value not in requirement.values
        case "Exists":
            return value is not None
        case "DoesNotExist":
            return value is None
        case "Gt" | "Lt":
            return _number_compares(value, requirement)
        case _:
            return False


def _number_compares(value: str | None, requirement: NodeSelectorRequirement) -> bool:
    if value is None or len(requirement.values) != 1:
        return False
    try:
        number, bound = int(value), int(requirement.values[0])
    except ValueError:
        return False
    return number > bound if requirement.operator == "Gt" else number < bound


def first_mismatch(term: NodeSelectorTerm, node: LabelledNode) -> str:
    for fields, requirements in (
        (node.labels, term.match_expressions),
        ({"metadata.name": node.name}, term.match_fields),
    ):
        for r in requirements:
            if not requirement_holds(r, fields):
                actual = f"{r.key}={fields[r.key]}" if r.key in fields else f"no label {r.key}"
                requirement = f"{r.operator} {','.join(r.values)}".strip()
                return f"{actual}, wants {requirement}"
    return "empty term"


def taint_text(taint: Taint) -> str:
    value = f"={taint.value}" if taint.value else ""
    return f"{taint.key}{value}:{taint.effect}"
