"""Filters for inter-pod affinity, anti-affinity and topology spread.

Each filter uses per-domain counts, never individual pods. The messages follow kube-scheduler's.

Source: Kubernetes, "Assigning pods to nodes", "Pod topology spread constraints".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Protocol

from orchestr8.master.scheduler.affinity.constraints import AffinityTerm, IndexLabel, TopologySpread
from orchestr8.master.scheduler.framework import FilterResult
from orchestr8.master.scheduler.info import NodeInfo, PodInfo


class DomainCounts:
    """The number of pods that ``meets`` accepts in each domain of ``topology_key``.

    A node without that label is in no domain. ``index_key`` is a label or term that all these pods share. If ``among``
    is given, only pods on these nodes count, and all their domains are included even if empty.
    """

    def __init__(
        self,
        key: str,
        label: IndexLabel | AffinityTerm,
        meets: Callable[[PodInfo], bool],
        by_node: Mapping[str, int],
        nodes: Mapping[str, NodeInfo],
        among: frozenset[str] | None = None,
    ) -> None:
        self.topology_key = key
        self.index_key = label
        self.counts: dict[str | None, int] = {}
        self._meets = meets
        self._among = among
        self._fewest: int | None = None
        for name in among or ():
            self.counts[nodes[name].labels[key]] = 0
        for name, count in by_node.items():
            if name in nodes:
                self._add(nodes[name], count)

    def at(self, node: NodeInfo) -> int:
        return self.counts.get(node.labels.get(self.topology_key), 0)

    def add(self, pod: PodInfo, node: NodeInfo, sign: int) -> None:
        if self._meets(pod):
            self._add(node, sign)

    def fewest(self) -> int:
        if self._fewest is None:
            self._fewest = min(self.counts.values(), default=0)
        return self._fewest

    def describe_domain(self, node: NodeInfo) -> str:
        return (
            f"{self.topology_key}={node.labels[self.topology_key]}"
            if self.topology_key in node.labels
            else f"no label {self.topology_key}"
        )

    def _add(self, node: NodeInfo, count: int) -> None:
        value = node.labels.get(self.topology_key)
        if value is not None and (self._among is None or node.name in self._among):
            self.counts[value] = self.counts.get(value, 0) + count
            self._fewest = None


class AffinityFilter(Protocol):
    """A filter on the pods in a node's topology domains."""

    def passes(self, node: NodeInfo) -> bool: ...
    def inspect(self, node: NodeInfo) -> FilterResult: ...


class PodAffinityFilter:
    """Filter that requires, in the node's domain of each affinity term, a pod that matches all the terms.

    If the cluster has no such pod, a pod that matches its own terms can be the first.
    """

    def __init__(self, terms: tuple[AffinityTerm, ...], all_counts: tuple[DomainCounts, ...], *, first: bool) -> None:
        self._terms = terms
        self._all_counts = all_counts
        self._first = first

    def passes(self, node: NodeInfo) -> bool:
        if all(counts.at(node) > 0 for counts in self._all_counts):
            return True
        if not self._first or any(counts.topology_key not in node.labels for counts in self._all_counts):
            return False
        return not any(any(counts.counts.values()) for counts in self._all_counts)

    def inspect(self, node: NodeInfo) -> FilterResult:
        column = f"near {_describe_selectors(self._terms)}"
        if self.passes(node):
            return FilterResult(column, True)
        missing = " and ".join(counts.describe_domain(node) for counts in self._all_counts if not counts.at(node))
        detail = missing if missing.startswith("no label") else f"none in {missing}"
        remedy = f"a pod with {_describe_selectors(self._terms)} ran in the topology domain of {node.name} ({missing})"
        return FilterResult(column, False, detail, "node(s) didn't match pod affinity rules", remedy)


class PodAntiAffinityFilter:
    """Filter that requires that no pod in the node's domains matches an anti-affinity term."""

    def __init__(self, terms: tuple[AffinityTerm, ...], all_counts: tuple[DomainCounts, ...]) -> None:
        self._terms = terms
        self._all_counts = all_counts

    def passes(self, node: NodeInfo) -> bool:
        for counts in self._all_counts:  # noqa: SIM110 - this runs for every node; all() takes twice as long
            if counts.at(node) > 0:
                return False
        return True

    def inspect(self, node: NodeInfo) -> FilterResult:
        column = f"apart from {_describe_selectors(self._terms)}"
        if self.passes(node):
            return FilterResult(column, True)
        occupied = _occupied_domains(self._all_counts, node)
        remedy = f"no pod with {_describe_selectors(self._terms)} ran in {occupied}"
        return FilterResult(
            column, False, f"some in {occupied}", "node(s) didn't match pod anti-affinity rules", remedy
        )


class ExistingAntiAffinityFilter(PodAntiAffinityFilter):
    """Filter that requires that no pod in the node's domains has an anti-affinity term that matches this pod."""

    def inspect(self, node: NodeInfo) -> FilterResult:
        if self.passes(node):
            return FilterResult("welcome", True)
        occupied = _occupied_domains(self._all_counts, node)
        remedy = f"no pod with anti-affinity to this pod ran in {occupied}"
        summary = "node(s) didn't satisfy existing pods anti-affinity rules"
        return FilterResult("welcome", False, f"anti-affinity in {occupied}", summary, remedy)


class TopologySpreadFilter:
    """Filter that requires that placing the pod keeps the skew between domains within maxSkew."""

    def __init__(self, parts: Iterable[tuple[TopologySpread, DomainCounts, bool]]) -> None:
        """``parts`` holds each constraint, its pod counts, and whether the pod matches the constraint's selector."""
        self._parts = tuple(parts)

    def passes(self, node: NodeInfo) -> bool:
        return all(_excess(node, *part) <= 0 for part in self._parts)

    def inspect(self, node: NodeInfo) -> FilterResult:
        violated = [part for part in self._parts if _excess(node, *part) > 0]
        if not violated:
            return FilterResult("spread", True)
        missing = [counts for _, counts, _ in violated if counts.topology_key not in node.labels]
        summary = "node(s) didn't match pod topology spread constraints"
        if missing:
            labels = " and ".join(f"the label {counts.topology_key}" for counts in missing)
            detail, summary = missing[0].describe_domain(node), f"{summary} (missing required label)"
            return FilterResult("spread", False, detail, summary, f"{node.name} had {labels}")
        detail = ", ".join(
            f"{counts.at(node)} in {counts.describe_domain(node)}, {_global_minimum(constraint, counts)} elsewhere"
            for constraint, counts, _ in violated
        )
        remedy = (
            f"more matching pods ran outside {' and '.join(counts.describe_domain(node) for _, counts, _ in violated)}"
        )
        return FilterResult("spread", False, detail, summary, remedy)


def _excess(node: NodeInfo, constraint: TopologySpread, counts: DomainCounts, counted: bool) -> int:
    if counts.topology_key not in node.labels:
        return 1
    return counts.at(node) + counted - _global_minimum(constraint, counts) - constraint.max_skew


def _global_minimum(constraint: TopologySpread, counts: DomainCounts) -> int:
    """Return the global minimum count, which is zero while there are fewer domains than minDomains."""
    return counts.fewest() if len(counts.counts) >= constraint.min_domains else 0


def _occupied_domains(all_counts: Iterable[DomainCounts], node: NodeInfo) -> str:
    return " and ".join(dict.fromkeys(counts.describe_domain(node) for counts in all_counts if counts.at(node)))


def _describe_selectors(terms: Iterable[AffinityTerm]) -> str:
    return " and ".join(dict.fromkeys(str(term.selector.labels) or "any label" for term in terms))
