"""Index of the matching pods per selector and node, and of the terms that existing pods impose on new ones.

A selector is counted over all pods when it is first queried, and updated incrementally as pods change. If no pod has
inter-pod constraints, nothing is counted.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping
from typing import Generic, TypeVar

import msgspec

from orchestr8.master.scheduler.affinity.constraints import (
    NO_CONSTRAINTS,
    AffinityTerm,
    IndexLabel,
    Labels,
    PodConstraints,
    PodSelectors,
)
from orchestr8.master.scheduler.info import PodInfo

COUNTS_CACHED = 1_000  # least recently used selectors are evicted
_NO_LABELS: Labels = {}
_Item = TypeVar("_Item", bound=Hashable)


class EffectiveConstraints(msgspec.Struct, frozen=True, cache_hash=True):
    """The constraints between one pod and all others.

    ``own`` holds the pod's own constraints. ``terms_of_others`` holds other pods' terms that match it.
    ``matches_own_affinity`` is whether it matches its own required affinity terms. ``matches_own_spread`` is whether it
    matches each of its spread constraints.
    """

    own: PodConstraints
    terms_of_others: tuple[AffinityTerm, ...]
    matches_own_affinity: bool
    matches_own_spread: tuple[bool, ...]


class _LabelIndex(Generic[_Item]):
    """Selectors or terms, indexed by a label that their matching pods must have."""

    def __init__(self) -> None:
        self._items: dict[IndexLabel, dict[_Item, None]] = {}

    def put(self, label: IndexLabel, item: _Item) -> None:
        self._items.setdefault(label, {})[item] = None

    def drop(self, label: IndexLabel, item: _Item) -> None:
        items = self._items[label]
        del items[item]
        if not items:
            del self._items[label]

    def candidates_for(self, labels: Labels) -> Iterator[_Item]:
        for label in (None, *labels.items()) if self._items else ():
            yield from self._items.get(label, ())


class AffinityIndex:
    """Index of the pods that match a selector, the pods that have a term, and the constraints on a pod."""

    def __init__(self, pods: Mapping[tuple[str, str], PodInfo]) -> None:
        """``pods`` is a live mapping of all pods, which is scanned when a selector is first counted."""
        self._pods = pods
        self._namespaces: dict[str, Labels] = {}
        self._selector_counts: dict[PodSelectors, Counter[str]] = {}
        self._selectors_by_label = _LabelIndex[PodSelectors]()
        self._term_counts: dict[AffinityTerm, Counter[str]] = {}
        self._terms_by_label = _LabelIndex[AffinityTerm]()

    @property
    def has_constraints(self) -> bool:
        """Return whether any pod has constraints on others."""
        return bool(self._term_counts or self._selector_counts)

    @property
    def term_count(self) -> int:
        return len(self._term_counts)

    def add(self, pod: PodInfo, sign: int = 1) -> None:
        """Add a pod to the counts, or remove it with ``sign`` -1. A pending pod's terms are counted under no node."""
        if pod.constraints is not NO_CONSTRAINTS and (pod.occupies_node or pod.is_pending):
            for term in pod.constraints.lasting_terms:
                counts = self._term_counts.get(term)
                if counts is None:
                    self._term_counts[term] = counts = Counter()
                    self._terms_by_label.put(term.selector.index_label, term)
                _count(counts, pod.node_name, sign)
                if not counts:
                    del self._term_counts[term]
                    self._terms_by_label.drop(term.selector.index_label, term)
        if pod.occupies_node:
            for selectors in self._selectors_by_label.candidates_for(pod.labels):
                if self.matches(selectors, pod):
                    _count(self._selector_counts[selectors], pod.node_name, sign)

    def put_namespace(self, name: str, labels: Labels | None) -> bool:
        """Store a namespace's labels, or None if it was deleted. Return whether they changed."""
        if self._namespaces.get(name) == labels:
            return False
        if labels is None:
            del self._namespaces[name]
        else:
            self._namespaces[name] = labels
        stale = [
            selectors
            for selectors in self._selector_counts
            if any(not selector.namespace_selector.nothing for selector in selectors)
        ]
        for selectors in stale:
            self._evict(selectors)
        return True

    def matches(self, selectors: PodSelectors, pod: PodInfo) -> bool:
        namespace, labels = pod.namespace, pod.labels
        for selector in selectors:
            if pod.is_terminating and not selector.include_terminating:
                return False
            if not selector.matches(namespace, labels, self._namespaces.get(namespace, _NO_LABELS)):
                return False
        return True

    def matching_pods(self, selectors: PodSelectors) -> Mapping[str, int]:
        """Return the number of matching pods per node, omitting nodes without any."""
        counts = self._selector_counts.pop(selectors, None)
        if counts is None:
            while len(self._selector_counts) >= COUNTS_CACHED:
                self._evict(next(iter(self._selector_counts)))
            node_names = (
                pod.node_name for pod in self._pods.values() if pod.occupies_node and self.matches(selectors, pod)
            )
            counts = Counter(node_names)
            self._selectors_by_label.put(selectors[0].index_label, selectors)
        self._selector_counts[selectors] = counts  # most recently used last
        return counts

    def pods_with_term(self, term: AffinityTerm) -> Mapping[str, int]:
        """Return the number of pods with ``term`` per node. Pending pods are counted under ""."""
        return self._term_counts.get(term, {})

    def effective_constraints(self, pod: PodInfo) -> EffectiveConstraints | None:
        """Return the constraints between the pod and others, or None when there are none."""
        others = tuple(
            term for term in self._terms_by_label.candidates_for(pod.labels) if self.matches((term.selector,), pod)
        )
        constraints = pod.constraints
        if constraints is NO_CONSTRAINTS and not others:
            return None
        return EffectiveConstraints(
            constraints,
            others,
            matches_own_affinity=self.matches(tuple(term.selector for term in constraints.affinity), pod),
            matches_own_spread=tuple(self.matches((each.selector,), pod) for each in constraints.topology_spread),
        )

    def _evict(self, selectors: PodSelectors) -> None:
        del self._selector_counts[selectors]
        self._selectors_by_label.drop(selectors[0].index_label, selectors)


def _count(counts: Counter[str], node_name: str, by: int) -> None:
    counts[node_name] += by
    if not counts[node_name]:
        del counts[node_name]
