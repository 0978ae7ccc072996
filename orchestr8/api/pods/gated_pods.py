"""Allow updates that narrow the node selection of a pod with a scheduling gate, as queueing controllers make.

Source: Kubernetes, "Pod Scheduling Readiness" (mutable pod scheduling directives).
"""

from __future__ import annotations

from orchestr8.api.fields import change
from orchestr8.api.pods.pod import Affinity, NodeSelectorTerm, PodSpec
from orchestr8.api.validation.field_errors import FieldErrors

_TERMS = "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"


def check_narrowed_nodes(errors: FieldErrors, old: PodSpec, new: PodSpec) -> None:
    """Check that ``new`` allows only nodes that ``old`` also allows."""
    if not old.node_selector.items() <= new.node_selector.items():
        why = "only additions to spec.nodeSelector are allowed (no mutations or deletions)"
        errors.invalid("spec.nodeSelector", new.node_selector, why)
    before, after = _required_terms(old), _required_terms(new)
    if before and len(before) != len(after):
        errors.invalid(_TERMS, after, "no additions/deletions to non-empty NodeSelectorTerms list are allowed")
        return
    for index, (old_term, term) in enumerate(zip(before, after, strict=False)):
        kept = (
            term.match_expressions[: len(old_term.match_expressions)],
            term.match_fields[: len(old_term.match_fields)],
        )
        if kept != (old_term.match_expressions, old_term.match_fields):
            errors.invalid(f"{_TERMS}[{index}]", term, "only additions are allowed (no mutations or deletions)")


def with_nodes_of(old: PodSpec, new: PodSpec) -> PodSpec:
    """Return ``new`` with the node selector and the node affinity of ``old``."""
    before = old.affinity or Affinity()
    after = change(new.affinity or Affinity(), node_affinity=before.node_affinity)
    return change(new, node_selector=old.node_selector, affinity=old.affinity if after == before else after)


def _required_terms(spec: PodSpec) -> tuple[NodeSelectorTerm, ...]:
    nodes = spec.affinity.node_affinity if spec.affinity is not None else None
    required = nodes.required_during_scheduling_ignored_during_execution if nodes is not None else None
    return required.node_selector_terms if required is not None else ()
