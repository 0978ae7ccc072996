"""Parse a pod's affinity, anti-affinity and topology spread constraints. Pure.

A domain is the set of nodes that share a value of the label ``topology_key``. Selectors are parsed once, and include
the pod's own values for the labels in matchLabelKeys and mismatchLabelKeys.

Source: Kubernetes, "Assigning pods to nodes" (inter-pod affinity), "Pod topology spread constraints".
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from orchestr8.api.machinery.selectors import NOTHING, Requirement, Selector, from_object
from orchestr8.api.meta import LabelSelector
from orchestr8.api.pods.pod import Pod, PodAffinityTerm, TopologySpreadConstraint, WeightedPodAffinityTerm

Labels = Mapping[str, str]
IndexLabel = tuple[str, str] | None  # a label that every matching pod has, or None if there is none


class PodSelector(msgspec.Struct, frozen=True, cache_hash=True):
    """A selector on pod labels and namespaces.

    If ``include_terminating`` is set, terminating pods also match.
    """

    namespaces: frozenset[str]
    labels: Selector
    namespace_selector: Selector = NOTHING
    include_terminating: bool = True

    @property
    def index_label(self) -> IndexLabel:
        """Return a label that every matching pod has, so that they can be found without scanning all pods."""
        equal = (each for each in self.labels.requirements if each.operator == "In" and len(each.values) == 1)
        return next(((each.key, each.values[0]) for each in equal), None)

    def matches(self, namespace: str, labels: Labels, namespace_labels: Labels) -> bool:
        """Return whether a pod with ``labels`` matches, given the labels of its namespace."""
        for requirement in self.labels.requirements:  # hot path: check labels first, because most pods fail here
            if not requirement.matches(labels):
                return False
        return not self.labels.nothing and (
            namespace in self.namespaces or self.namespace_selector.matches(namespace_labels)
        )


PodSelectors = tuple[PodSelector, ...]  # selects the pods that match all of them


class AffinityTerm(msgspec.Struct, frozen=True, cache_hash=True):
    """A term that refers to the matching pods in one topology domain.

    ``weight`` is -100 (avoid) to 100 (prefer) for a preferred term, and 0 for a required term.
    """

    selector: PodSelector
    topology_key: str
    weight: int = 0


class TopologySpread(msgspec.Struct, frozen=True, cache_hash=True):
    """One topology spread constraint.

    ``is_required`` means DoNotSchedule. With ``honors_node_affinity``, domains include only nodes that match the pod's
    node selector and affinity. With ``honors_taints``, they include only nodes whose taints it tolerates.
    """

    selector: PodSelector
    topology_key: str
    max_skew: int
    min_domains: int
    is_required: bool
    honors_node_affinity: bool
    honors_taints: bool


class PodConstraints(msgspec.Struct, frozen=True, cache_hash=True):
    """All constraints that one pod has on other pods."""

    affinity: tuple[AffinityTerm, ...] = ()
    anti_affinity: tuple[AffinityTerm, ...] = ()
    preferred: tuple[AffinityTerm, ...] = ()
    topology_spread: tuple[TopologySpread, ...] = ()

    @property
    def lasting_terms(self) -> tuple[AffinityTerm, ...]:
        """Return the terms that also affect pods scheduled after this one."""
        return (*self.anti_affinity, *self.preferred)


NO_CONSTRAINTS = PodConstraints()


def pod_constraints(pod: Pod) -> PodConstraints:
    """Parse the pod's constraints. Pods without any share the ``NO_CONSTRAINTS`` instance."""
    affinity, constraints = pod.spec.affinity, pod.spec.topology_spread_constraints
    pod_affinity = affinity.pod_affinity if affinity is not None else None
    pod_anti_affinity = affinity.pod_anti_affinity if affinity is not None else None
    if pod_affinity is None and pod_anti_affinity is None and not constraints:
        return NO_CONSTRAINTS
    preferred: list[AffinityTerm] = []
    if pod_affinity is not None:
        preferred += (
            _weighted_term(pod, each, 1) for each in pod_affinity.preferred_during_scheduling_ignored_during_execution
        )
    if pod_anti_affinity is not None:
        preferred += (
            _weighted_term(pod, each, -1)
            for each in pod_anti_affinity.preferred_during_scheduling_ignored_during_execution
        )
    return PodConstraints(
        tuple(_term(pod, each) for each in pod_affinity.required_during_scheduling_ignored_during_execution)
        if pod_affinity
        else (),
        tuple(_term(pod, each) for each in pod_anti_affinity.required_during_scheduling_ignored_during_execution)
        if pod_anti_affinity
        else (),
        tuple(preferred),
        tuple(_topology_spread(pod, each) for each in constraints),
    )


def _weighted_term(pod: Pod, term: WeightedPodAffinityTerm, sign: int) -> AffinityTerm:
    return _term(pod, term.pod_affinity_term, sign * term.weight)


def _term(pod: Pod, term: PodAffinityTerm, weight: int = 0) -> AffinityTerm:
    own = not term.namespaces and term.namespace_selector is None
    peers = PodSelector(
        frozenset((pod.metadata.namespace or "",) if own else term.namespaces),
        _selector(pod, term.label_selector, term.match_label_keys, term.mismatch_label_keys),
        from_object(term.namespace_selector),
    )
    return AffinityTerm(peers, term.topology_key, weight)


def _topology_spread(pod: Pod, constraint: TopologySpreadConstraint) -> TopologySpread:
    selector = _selector(pod, constraint.label_selector, constraint.match_label_keys, ())
    return TopologySpread(
        PodSelector(frozenset((pod.metadata.namespace or "",)), selector, include_terminating=False),
        constraint.topology_key,
        constraint.max_skew,
        constraint.min_domains or 1,
        is_required=constraint.when_unsatisfiable != "ScheduleAnyway",
        honors_node_affinity=constraint.node_affinity_policy != "Ignore",
        honors_taints=constraint.node_taints_policy == "Honor",
    )


def _selector(
    pod: Pod, selector: LabelSelector | None, same_keys: tuple[str, ...], other_keys: tuple[str, ...]
) -> Selector:
    """Parse a selector and add the pod's own values for the keys. As in Kubernetes, keys that it lacks are ignored."""
    parsed, labels = from_object(selector), pod.metadata.labels
    same = (Requirement(key, "In", (labels[key],)) for key in same_keys if key in labels)
    other = (Requirement(key, "NotIn", (labels[key],)) for key in other_keys if key in labels)
    return msgspec.structs.replace(parsed, requirements=(*parsed.requirements, *same, *other))
