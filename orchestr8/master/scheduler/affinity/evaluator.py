"""Evaluate inter-pod affinity and topology spread for one search: which nodes pass, and how they score.

An evaluator starts from the counts in ``AffinityIndex``. ``add`` updates it with pods placed or removed later. Nodes
with the same ``domains`` have the same result.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from orchestr8.master.scheduler.affinity.constraints import AffinityTerm, IndexLabel, PodSelectors, TopologySpread
from orchestr8.master.scheduler.affinity.filters import (
    AffinityFilter,
    DomainCounts,
    ExistingAntiAffinityFilter,
    PodAffinityFilter,
    PodAntiAffinityFilter,
    TopologySpreadFilter,
)
from orchestr8.master.scheduler.affinity.index import AffinityIndex, EffectiveConstraints
from orchestr8.master.scheduler.filters import (
    NodeAffinityFilter,
    NodeReadyFilter,
    NodeSelectorFilter,
    NodeUnschedulableFilter,
    TaintTolerationFilter,
)
from orchestr8.master.scheduler.framework import ClusterEvent, FilterResult
from orchestr8.master.scheduler.info import NodeInfo, NodeRequirements, PodInfo
from orchestr8.master.scheduler.scores import MAX_RATING, zone_rating

PREFERRED_WEIGHT = 2
TOPOLOGY_SPREAD_WEIGHT = 4  # the same as the default zone spread, which it replaces
_NODE_AFFINITY_FILTERS = (NodeSelectorFilter(), NodeAffinityFilter())
_TAINT_FILTERS = (NodeReadyFilter(), NodeUnschedulableFilter(), TaintTolerationFilter())


class PlacedPods:
    """The pods placed in this round, indexed by label and by affinity term."""

    def __init__(self) -> None:
        self._by_key: dict[IndexLabel | AffinityTerm, list[tuple[PodInfo, NodeInfo]]] = {}

    def add(self, pod: PodInfo, node: NodeInfo) -> None:
        for label in (None, *pod.labels.items(), *pod.constraints.lasting_terms):
            self._by_key.setdefault(label, []).append((pod, node))

    def matching(self, label: IndexLabel | AffinityTerm) -> Sequence[tuple[PodInfo, NodeInfo]]:
        return self._by_key.get(label, ())


class AffinityEvaluator:
    """The affinity filters and preferences that apply to one pod."""

    retry_events = (
        ClusterEvent.POD_AFFINITY | ClusterEvent.POD_REMOVED | ClusterEvent.NODE_LABELS | ClusterEvent.NODE_TAINTS
    )

    def __init__(
        self,
        constraints: EffectiveConstraints,
        requirements: NodeRequirements,
        index: AffinityIndex,
        nodes: Sequence[NodeInfo],
    ) -> None:
        self._requirements = requirements
        self._index = index
        self._nodes = {node.name: node for node in nodes}
        self._all_counts: list[DomainCounts] = []
        self._rules: list[AffinityFilter] = []
        self._constraints = own = constraints.own
        if own.affinity:
            selectors = tuple(term.selector for term in own.affinity)
            keys = dict.fromkeys(term.topology_key for term in own.affinity)
            self._rules.append(
                PodAffinityFilter(
                    own.affinity,
                    tuple(self._count_matching(selectors, key) for key in keys),
                    first=constraints.matches_own_affinity,
                )
            )
        if own.anti_affinity:
            self._rules.append(
                PodAntiAffinityFilter(
                    own.anti_affinity, tuple(self._count_selected_by(term) for term in own.anti_affinity)
                )
            )
        existing_terms = tuple(term for term in constraints.terms_of_others if not term.weight)
        if existing_terms:
            self._rules.append(
                ExistingAntiAffinityFilter(
                    existing_terms, tuple(self._count_pods_with_term(term) for term in existing_terms)
                )
            )
        parts = tuple(zip(own.topology_spread, constraints.matches_own_spread, strict=True))
        required = [(each, counted) for each, counted in parts if each.is_required]
        if required:
            all_counts = self._count_spread_domains([each for each, _ in required])
            self._rules.append(
                TopologySpreadFilter(
                    (each, domain_counts, counted)
                    for (each, counted), domain_counts in zip(required, all_counts, strict=True)
                )
            )
        self._preferred_spread = self._count_spread_domains(
            [each for each in own.topology_spread if not each.is_required]
        )
        self._preferences = [(term.weight, self._count_selected_by(term)) for term in own.preferred]
        self._preferences += [
            (term.weight, self._count_pods_with_term(term)) for term in constraints.terms_of_others if term.weight
        ]
        self._keys = tuple(dict.fromkeys(domain_counts.topology_key for domain_counts in self._all_counts))

    @property
    def has_preferences(self) -> bool:
        """Return whether the pod has spread constraints or preferences, which disable the default zone spread."""
        return bool(self._constraints.topology_spread or self._constraints.preferred)

    def add_placed(self, placed: PlacedPods) -> None:
        """Count the pods that were placed since the index was read."""
        for domain_counts in self._all_counts:
            for pod, node in placed.matching(domain_counts.index_key):
                domain_counts.add(pod, node, 1)

    def add(self, pod: PodInfo, node: NodeInfo, sign: int = 1) -> None:
        for domain_counts in self._all_counts:
            domain_counts.add(pod, node, sign)

    def domains(self, node: NodeInfo) -> tuple[str | None, ...]:
        """Return the node's zone and its value for each topology key."""
        return (node.zone, *(node.labels.get(key) for key in self._keys))

    def passes(self, node: NodeInfo) -> bool:
        for rule in self._rules:  # noqa: SIM110 - this runs for every domain; all() takes twice as long
            if not rule.passes(node):
                return False
        return True

    def inspect(self, node: NodeInfo) -> tuple[FilterResult, ...]:
        return tuple(rule.inspect(node) for rule in self._rules)

    def rate(self, nodes: Sequence[NodeInfo]) -> list[int]:
        """Return the weighted scores of feasible nodes, normalized across them, in the units of scores.py."""
        ratings = [0] * len(nodes)
        if self._preferences:
            sums = ratings
            for weight, domain_counts in self._preferences:
                if domain_counts.counts:
                    sums = [each + weight * domain_counts.at(node) for each, node in zip(sums, nodes, strict=True)]
            least, most = min(sums, default=0), max(sums, default=0)
            if most > least:
                ratings = [PREFERRED_WEIGHT * MAX_RATING * (each - least) // (most - least) for each in sums]
        for domain_counts in self._preferred_spread:
            counts = [domain_counts.at(node) if domain_counts.topology_key in node.labels else None for node in nodes]
            fewest = min((count for count in counts if count is not None), default=0)
            for index, count in enumerate(counts):
                if count is not None:
                    ratings[index] += TOPOLOGY_SPREAD_WEIGHT * zone_rating(count, fewest) // len(self._preferred_spread)
        return ratings

    def _count_matching(self, selectors: PodSelectors, key: str, among: frozenset[str] | None = None) -> DomainCounts:
        index = self._index
        return self._track(
            DomainCounts(
                key,
                selectors[0].index_label,
                lambda pod: index.matches(selectors, pod),
                index.matching_pods(selectors),
                self._nodes,
                among,
            )
        )

    def _count_selected_by(self, term: AffinityTerm) -> DomainCounts:
        return self._count_matching((term.selector,), term.topology_key)

    def _count_pods_with_term(self, term: AffinityTerm) -> DomainCounts:
        counts = self._index.pods_with_term(term)
        return self._track(
            DomainCounts(
                term.topology_key, term, lambda pod: term in pod.constraints.lasting_terms, counts, self._nodes
            )
        )

    def _track(self, domain_counts: DomainCounts) -> DomainCounts:
        self._all_counts.append(domain_counts)
        return domain_counts

    def _count_spread_domains(self, constraints: Sequence[TopologySpread]) -> list[DomainCounts]:
        """Count pods per domain. Only nodes that have the topology keys of all these constraints belong to a domain."""
        keys = {each.topology_key for each in constraints}
        labelled = [node for node in self._nodes.values() if keys <= node.labels.keys()] if constraints else []
        return [
            self._count_matching(
                (each.selector,),
                each.topology_key,
                frozenset(node.name for node in self._eligible_nodes(each, labelled)),
            )
            for each in constraints
        ]

    def _eligible_nodes(self, constraint: TopologySpread, nodes: Iterable[NodeInfo]) -> Iterable[NodeInfo]:
        possible = (
            *(_NODE_AFFINITY_FILTERS if constraint.honors_node_affinity else ()),
            *(_TAINT_FILTERS if constraint.honors_taints else ()),
        )
        requirements = self._requirements
        filters = [each for each in possible if each.relevant(requirements)]
        return (node for node in nodes if all(each.passes(requirements, node) for each in filters))
