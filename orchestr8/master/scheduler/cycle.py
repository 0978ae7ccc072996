"""Place pending pods in one scheduling round: ``schedule(pending, cluster) -> SchedulingPlan``. Pure.

Pods are placed one at a time by priority and age, each on the highest-scoring node that passes every filter. The cache
is not modified.

Two optimizations keep a round fast. First, a pod family scores all nodes once, into one heap per zone, and afterwards
rescores only the nodes on which this round has placed a pod. Second, free capacity only shrinks within a round, so a
family that fits nowhere is not retried until the next round. Above ``SAMPLE_ABOVE_NODES`` nodes, a small family stops
searching after enough feasible nodes, and the next search continues from there. ``cursor`` carries that position
between rounds.

Pods with inter-pod constraints (affinity/) use one heap per topology domain instead of per zone, and the domains are
scored whenever the heaps' best nodes are compared. A pod that depends on a pod placed later in the same round is
retried in the next round.

A pod that fits nowhere may preempt lower-priority pods (preemption.py). Its requests then count against the nominated
node, so that a lower-priority pod cannot take the freed capacity.

Source: kube-scheduler's semantics (priority queue, percentageOfNodesToScore). The heaps are specific to orchestr8.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from heapq import heapify, heappop, heappush

import msgspec

from orchestr8.master.policy.disruption import EvictionAllowance
from orchestr8.master.scheduler.affinity.constraints import NO_CONSTRAINTS, PodConstraints
from orchestr8.master.scheduler.affinity.evaluator import AffinityEvaluator, PlacedPods
from orchestr8.master.scheduler.affinity.index import EffectiveConstraints
from orchestr8.master.scheduler.cache import UNFIT, SchedulerCache
from orchestr8.master.scheduler.explain import FitFailure, describe_failure
from orchestr8.master.scheduler.filters import DYNAMIC_FILTERS
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, PodFamily, PodInfo
from orchestr8.master.scheduler.preemption import Nomination, Preemption
from orchestr8.master.scheduler.scores import DYNAMIC_SCORES, ZONE_WEIGHT, zone_rating
from orchestr8.master.state.batches import TransactionStep

SAMPLE_ABOVE_NODES = 500
SAMPLE_PODS_MAX = 20  # a family with more pods in the round searches every node
_SAMPLE_NODES_MIN = 100

_SearchKey = PodFamily | tuple[PodFamily, EffectiveConstraints]  # pods that can share one search
_HeapKey = str | tuple[str | None, ...]


class Placement(msgspec.Struct, frozen=True):
    """The assignment of a pod to a node.

    ``score`` is the node's score in the units of scores.py, excluding zone and domain scores. ``devices`` holds the
    writes for the pod's ResourceClaims.
    """

    pod: PodInfo
    node_name: str
    score: int
    devices: TransactionStep | None = None


class SchedulingPlan(msgspec.Struct, frozen=True):
    """The result of one round.

    ``unschedulable`` lists each remaining pod with its failure, which pods of one family share. ``nominations`` holds
    the nodes on which lower-priority pods are preempted.
    """

    placements: tuple[Placement, ...]
    unschedulable: tuple[tuple[PodInfo, FitFailure], ...]
    cursor: int
    nominations: tuple[Nomination, ...] = ()


def schedule(
    pending: Sequence[PodInfo],
    cluster: SchedulerCache,
    cursor: int = 0,
    protection: Callable[[], EvictionAllowance] = EvictionAllowance,
    may_continue: Callable[[PodInfo], bool] = lambda _: True,
) -> SchedulingPlan:
    """Place as many pods as possible.

    ``pending`` can be in any order and must exclude gated pods. Only the last pod in scheduling order may have
    ResourceClaims. ``protection`` returns the disruption budgets' allowance, and is called only for preemption.
    ``may_continue`` is called after each pod. If it returns False, the plan omits the remaining pods.
    """
    state = _Round(cluster, cursor)
    preemption = Preemption(cluster, state.nodes, state.usage, protection, state.evaluator)
    nominations: list[Nomination] = []
    tried = {pod.key for pod in pending} if cluster.nominated_pods else set()
    held = {key: pod for key, pod in cluster.nominated_pods.items() if key not in tried}
    family_sizes = Counter(pod.family for pod in pending)
    searches: dict[_SearchKey, _Search] = {}
    failures: dict[_SearchKey, FitFailure] = {}
    bindings: list[Placement] = []
    explanations: list[tuple[PodInfo, FitFailure]] = []
    for pod in in_scheduling_order([*pending, *held.values()]):
        family = pod.family
        if pod.key in held:
            state.hold(pod, pod.nominated_node)
            continue
        constraints = state.constraints(pod)
        search_key: _SearchKey = family if constraints is None else (family, constraints)
        failure = failures.get(search_key)
        if failure is None:
            search = searches.get(search_key)
            if search is None:
                evaluator = state.evaluator(pod, constraints) if constraints is not None else None
                searches[search_key] = search = _Search(family, state, family_sizes[family], evaluator)
            best = search.best()
            if best is not None:
                score, index = best
                node = state.nodes[index]
                devices = None if family.devices is None else family.devices.step(family, node, state.usage[index])
                bindings.append(Placement(pod, node.name, score, devices))
                state.place(pod, index)
                if not may_continue(pod):
                    break
                continue
            del searches[search_key]
            failures[search_key] = failure = describe_failure(family, state.nodes, state.usage, search.evaluator)
        explanations.append((pod, failure))
        nomination = preemption.nominate(pod, constraints)
        if nomination is not None:
            nominations.append(nomination)
            state.hold(pod, nomination.node_name)
        if not may_continue(pod):
            break
    return SchedulingPlan(tuple(bindings), tuple(explanations), state.cursor, tuple(nominations))


def in_scheduling_order(pending: Sequence[PodInfo]) -> list[PodInfo]:
    """Sort pods by priority and age.

    Pods with the same priority and creation second are grouped by family, which makes a round cheaper.
    """
    ordered = sorted(pending, key=lambda pod: pod.order)
    rank: dict[tuple[int, int, PodFamily], int] = {}
    return sorted(ordered, key=lambda pod: rank.setdefault((pod.priority, pod.created_seconds, pod.family), len(rank)))


class _Round:
    """The state of one round: node allocations including its placements, and the placements in order."""

    def __init__(self, cluster: SchedulerCache, cursor: int) -> None:
        self.cluster = cluster
        self.nodes: list[NodeInfo] = cluster.nodes()
        self.usage: list[NodeAllocation] = [cluster.allocation(node.name) for node in self.nodes]
        self.touched: list[tuple[int, str, PodInfo]] = []  # (node index, pod's owner, pod)
        self._constraints_cache: dict[
            tuple[str, frozenset[tuple[str, str]], PodConstraints], EffectiveConstraints | None
        ] = {}
        self._placements = PlacedPods()
        self._indexed = 0  # entries of ``touched`` copied to ``_placements``, which is filled lazily
        self.cursor = cursor
        self.zoned = len({node.zone for node in self.nodes}) > 1

    def constraints(self, pod: PodInfo) -> EffectiveConstraints | None:
        index = self.cluster.affinity
        if pod.constraints is NO_CONSTRAINTS and not index.has_constraints:
            return None
        key = (pod.namespace, frozenset(pod.labels.items()), pod.constraints)
        if key not in self._constraints_cache:
            self._constraints_cache[key] = index.effective_constraints(pod)
        return self._constraints_cache[key]

    def evaluator(self, pod: PodInfo, constraints: EffectiveConstraints) -> AffinityEvaluator | None:
        """Return an evaluator that includes this round's placements so far."""
        evaluator = self.cluster.affinity_evaluator(pod, constraints)
        if evaluator is not None:
            for index, _, placed in self.touched[self._indexed :]:
                self._placements.add(placed, self.nodes[index])
            self._indexed = len(self.touched)
            evaluator.add_placed(self._placements)
        return evaluator

    def hold(self, pod: PodInfo, node_name: str) -> None:
        """Reserve capacity on the node for a nominated pod."""
        index = next((index for index, node in enumerate(self.nodes) if node.name == node_name), None)
        if index is not None:
            self.place(pod, index)

    def place(self, pod: PodInfo, index: int) -> None:
        self.usage[index] = self.usage[index].plus(pod.family)
        self.touched.append((index, pod.family.owner, pod))


class _Search:
    """The feasible nodes for one family, best first, in one heap per zone or per set of topology domains.

    A heap entry is (negated score, node index, version). An entry is stale if its version is not the node's latest.
    """

    def __init__(self, family: PodFamily, state: _Round, pods: int, evaluator: AffinityEvaluator | None) -> None:
        self.evaluator = evaluator
        self._family = family
        self._state = state
        self._passes = tuple(each.passes for each in DYNAMIC_FILTERS if each.relevant(family))
        self._scorers = tuple((each.rate, each.weight) for each in DYNAMIC_SCORES if each.relevant(family))
        self._zoned = bool(family.owner) and state.zoned and not (evaluator is not None and evaluator.has_preferences)
        self._sampled = len(state.nodes) > SAMPLE_ABOVE_NODES and pods <= SAMPLE_PODS_MAX
        self._fill()

    def best(self) -> tuple[int, int] | None:
        """Return (score, node index) of the current best node, or None if no node passes every filter."""
        self._rescore_touched()
        top = self._top()
        if top is None and self._sampled:
            self._sampled = False
            self._fill()
            top = self._top()
        return top

    def _fill(self) -> None:
        """Score every node, or a large enough sample."""
        state, family = self._state, self._family
        nodes, usage, evaluator = state.nodes, state.usage, self.evaluator
        self._seen = len(state.touched)
        self._version: dict[int, int] = {}
        self._static: dict[int, int] = {}
        self._heaps: dict[_HeapKey, list[tuple[int, int, int]]] = {}
        self._zone_pods: Counter[str] = Counter()
        if self._zoned:
            for node, used in zip(nodes, usage, strict=True):
                self._zone_pods[node.zone] += used.owners.get(family.owner, 0)
        count = len(nodes)
        start = state.cursor % count if self._sampled else 0
        enough = _sample_size(count) if self._sampled else count
        static_score, passed = state.cluster.static_scores(family.requirements).score_of, 0
        for step in range(count):
            index = start + step
            if index >= count:
                index -= count
            node = nodes[index]
            static = static_score(node)
            if static == UNFIT:
                continue
            self._static[index] = static
            score = self._score(index)
            if score is None:
                continue
            heap_key = node.zone if evaluator is None else evaluator.domains(node)
            self._heaps.setdefault(heap_key, []).append((-score, index, 0))
            passed += 1
            if passed >= enough:
                break
        if self._sampled:
            state.cursor = (start + step + 1) % count if count else 0
        for heap in self._heaps.values():
            heapify(heap)

    def _score(self, index: int) -> int | None:
        """Return the node's score, excluding the zone score, or None if a dynamic filter rejects it."""
        family, node, usage = self._family, self._state.nodes[index], self._state.usage[index]
        for passes in self._passes:
            if not passes(family, node, usage):
                return None
        score = self._static[index]
        for rate, weight in self._scorers:
            score += weight * rate(family, node, usage)
        return score

    def _rescore_touched(self) -> None:
        """Rescore the nodes that received a pod since this search last ran."""
        touched = self._state.touched
        if self._seen == len(touched):
            return
        fresh = touched[self._seen :]
        self._seen = len(touched)
        nodes, evaluator = self._state.nodes, self.evaluator
        for index, owner, pod in fresh:
            if owner == self._family.owner:
                self._zone_pods[nodes[index].zone] += 1
            if evaluator is not None:
                evaluator.add(pod, nodes[index])
        for index in {index for index, _, _ in fresh}:
            if index not in self._static:
                continue
            self._version[index] = version = self._version.get(index, 0) + 1
            score = self._score(index)
            if score is not None:
                heap_key = nodes[index].zone if evaluator is None else evaluator.domains(nodes[index])
                heappush(self._heaps[heap_key], (-score, index, version))

    def _top(self) -> tuple[int, int] | None:
        live: list[tuple[int, int]] = []
        for heap in self._heaps.values():
            while heap and heap[0][2] != self._version.get(heap[0][1], 0):
                heappop(heap)
            if heap:
                live.append((heap[0][0], heap[0][1]))
        nodes, evaluator = self._state.nodes, self.evaluator
        if evaluator is not None:
            live = [each for each in live if evaluator.passes(nodes[each[1]])]
        if not live:
            return None
        if evaluator is None and not self._zoned:
            negated, index = min(live)
            return -negated, index
        extra = evaluator.rate([nodes[index] for _, index in live]) if evaluator is not None else [0] * len(live)
        if self._zoned:
            pods_in_zone = [self._zone_pods[nodes[index].zone] for _, index in live]
            fewest = min(pods_in_zone)
            extra = [
                bonus + ZONE_WEIGHT * zone_rating(pods, fewest) for bonus, pods in zip(extra, pods_in_zone, strict=True)
            ]
        _, index, negated = min(
            (negated - bonus, index, negated) for (negated, index), bonus in zip(live, extra, strict=True)
        )
        return -negated, index


def _sample_size(count: int) -> int:
    """Return the number of feasible nodes at which a sampled search stops: 5% of all nodes, with a minimum."""
    return max(_SAMPLE_NODES_MIN, count // 20)
