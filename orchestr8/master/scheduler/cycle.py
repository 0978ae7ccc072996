"""Place pending pods in one scheduling round: ``schedule(pending, cluster) -> SchedulingPlan``. Pure.

Pods are placed one by one in order of priority and age, each on the node with the highest score among those that pass
every filter. The cluster is not changed.

Two things make a round fast. A pod family rates all nodes once, into one heap per zone; after that it rates again only
the nodes on which this round has placed something. And within a round free capacity only shrinks, so a family that fits
nowhere is not tried again until the next round. Above ``SAMPLE_ABOVE_NODES`` nodes, families of few pods stop after
some hundred nodes that pass and begin where the last search stopped; ``cursor`` carries that position from round to
round.

Pods that other pods matter to (affinity/) have a heap per topology domain instead of per zone, and the domains are
rated each time the best nodes of all heaps are compared. A pod that may only go where another pod of this round went is
tried again in the next round.

A pod that fits nowhere may preempt pods of lower priority (preemption.py). The node nominated for it counts as having
it from then on, so that no less important pod takes what becomes free.

Source: kube-scheduler's semantics (priority queue, percentageOfNodesToScore); the heaps are ours.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from heapq import heapify, heappop, heappush

import msgspec

from orchestr8.master.batches import TransactionStep
from orchestr8.master.controllers.disruption import EvictionAllowance
from orchestr8.master.scheduler.affinity.constraints import NO_CONSTRAINTS, PodConstraints
from orchestr8.master.scheduler.affinity.evaluator import AffinityEvaluator, PlacedPods
from orchestr8.master.scheduler.affinity.index import EffectiveConstraints
from orchestr8.master.scheduler.cluster import UNFIT, SchedulerCache
from orchestr8.master.scheduler.explain import FitFailure, describe_failure
from orchestr8.master.scheduler.filters import DYNAMIC_FILTERS
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, PodFamily, PodInfo
from orchestr8.master.scheduler.preemption import Nomination, Preemption
from orchestr8.master.scheduler.scores import DYNAMIC_SCORES, ZONE_WEIGHT, zone_rating

SAMPLE_ABOVE_NODES = 500
SAMPLE_PODS_MAX = 20  # a family with more pods in the round is worth looking at every node
_SAMPLE_NODES_MIN = 100

_Kind = PodFamily | tuple[PodFamily, EffectiveConstraints]  # pods that one search can serve
_Cell = str | tuple[str | None, ...]


class Placement(msgspec.Struct, frozen=True):
    """Assigns a pod to a node.

    ``score``: the node's own, in the units of scores.py, without zones and other domains. ``devices``: the writes for
    its ResourceClaims.
    """

    pod: PodInfo
    node_name: str
    score: int
    devices: TransactionStep | None = None


class SchedulingPlan(msgspec.Struct, frozen=True):
    """Holds the result of one round.

    ``unschedulable``: why each pod that is left fits nowhere; pods of one family share theirs. ``nominations``: the
    nodes on which pods of lower priority make room.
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
) -> SchedulingPlan:
    """Place the pods that can be placed.

    ``pending``: in any order, without pods that have scheduling gates; only the last in scheduling order may have
    ResourceClaims. ``protection``: returns what disruption budgets allow; called only when a pod may preempt others.
    """
    state = _Round(cluster, cursor)
    preemption = Preemption(cluster, state.nodes, state.usage, protection, state.evaluator)
    nominations: list[Nomination] = []
    tried = {pod.key for pod in pending} if cluster.nominated_pods else set()
    held = {key: pod for key, pod in cluster.nominated_pods.items() if key not in tried}
    pods_of = Counter(pod.family for pod in pending)
    searches: dict[_Kind, _Search] = {}
    refusals: dict[_Kind, FitFailure] = {}
    bindings: list[Placement] = []
    explanations: list[tuple[PodInfo, FitFailure]] = []
    for pod in in_scheduling_order([*pending, *held.values()]):
        family = pod.family
        if pod.key in held:
            state.hold(pod, pod.nominated_node)
            continue
        constraints = state.constraints(pod)
        kind: _Kind = family if constraints is None else (family, constraints)
        refusal = refusals.get(kind)
        if refusal is None:
            search = searches.get(kind)
            if search is None:
                evaluator = state.evaluator(pod, constraints) if constraints is not None else None
                searches[kind] = search = _Search(family, state, pods_of[family], evaluator)
            best = search.best()
            if best is not None:
                score, index = best
                node = state.nodes[index]
                devices = None if family.devices is None else family.devices.step(family, node, state.usage[index])
                bindings.append(Placement(pod, node.name, score, devices))
                state.place(pod, index)
                continue
            del searches[kind]
            refusals[kind] = refusal = describe_failure(family, state.nodes, state.usage, search.evaluator)
        explanations.append((pod, refusal))
        nomination = preemption.nominate(pod, constraints)
        if nomination is not None:
            nominations.append(nomination)
            state.hold(pod, nomination.node_name)
    return SchedulingPlan(tuple(bindings), tuple(explanations), state.cursor, tuple(nominations))


def in_scheduling_order(pending: Sequence[PodInfo]) -> list[PodInfo]:
    """Sort pods by priority and age.

    Pods of the same priority and second go family by family, which makes a round cheap.
    """
    ordered = sorted(pending, key=lambda pod: pod.order)
    rank: dict[tuple[int, int, PodFamily], int] = {}
    return sorted(ordered, key=lambda pod: rank.setdefault((pod.priority, pod.created_seconds, pod.family), len(rank)))


class _Round:
    """Tracks how allocations grow with this round's placements, and which nodes were touched, in order."""

    def __init__(self, cluster: SchedulerCache, cursor: int) -> None:
        self.cluster = cluster
        self.nodes: list[NodeInfo] = cluster.nodes()
        self.usage: list[NodeAllocation] = [cluster.allocation(node.name) for node in self.nodes]
        self.touched: list[tuple[int, str, PodInfo]] = []  # (node index, owner of the pod placed there, that pod)
        self._stances: dict[tuple[str, frozenset[tuple[str, str]], PodConstraints], EffectiveConstraints | None] = {}
        self._placements = PlacedPods()
        self._noted = 0  # how many of ``touched`` are in there: none where nobody asks
        self.cursor = cursor
        self.zoned = len({node.zone for node in self.nodes}) > 1

    def constraints(self, pod: PodInfo) -> EffectiveConstraints | None:
        index = self.cluster.affinity
        if pod.constraints is NO_CONSTRAINTS and not index.has_constraints:
            return None
        key = (pod.namespace, frozenset(pod.labels.items()), pod.constraints)
        if key not in self._stances:
            self._stances[key] = index.effective_constraints(pod)
        return self._stances[key]

    def evaluator(self, pod: PodInfo, constraints: EffectiveConstraints) -> AffinityEvaluator | None:
        """Return an evaluator that knows all placements of this round so far."""
        evaluator = self.cluster.affinity_evaluator(pod, constraints)
        if evaluator is not None:
            for index, _, placed in self.touched[self._noted :]:
                self._placements.add(placed, self.nodes[index])
            self._noted = len(self.touched)
            evaluator.add_placed(self._placements)
        return evaluator

    def hold(self, pod: PodInfo, node_name: str) -> None:
        """Reserve the node's capacity for a pod that is not placed yet."""
        index = next((index for index, node in enumerate(self.nodes) if node.name == node_name), None)
        if index is not None:
            self.place(pod, index)

    def place(self, pod: PodInfo, index: int) -> None:
        self.usage[index] = self.usage[index].plus(pod.family)
        self.touched.append((index, pod.family.owner, pod))


class _Search:
    """Keeps the nodes where one family fits, best first, in one heap per zone, or per set of topology domains.

    An entry of a heap is (minus score, node index, version); one whose version is not the node's newest is outdated.
    """

    def __init__(self, family: PodFamily, state: _Round, pods: int, evaluator: AffinityEvaluator | None) -> None:
        self.evaluator = evaluator
        self._family = family
        self._state = state
        self._passes = tuple(each.passes for each in DYNAMIC_FILTERS if each.relevant(family))
        self._rates = tuple((each.rate, each.weight) for each in DYNAMIC_SCORES if each.relevant(family))
        self._zoned = bool(family.owner) and state.zoned and not (evaluator is not None and evaluator.has_preferences)
        self._sampled = len(state.nodes) > SAMPLE_ABOVE_NODES and pods <= SAMPLE_PODS_MAX
        self._fill()

    def best(self) -> tuple[int, int] | None:
        """Return (score, node index) of the best node now, or None when no node passes every filter."""
        self._follow()
        top = self._top()
        if top is None and self._sampled:
            self._sampled = False
            self._fill()
            top = self._top()
        return top

    def _fill(self) -> None:
        """Rate every node, or enough of them."""
        state, family = self._state, self._family
        nodes, usage, evaluator = state.nodes, state.usage, self.evaluator
        self._seen = len(state.touched)
        self._version: dict[int, int] = {}
        self._static: dict[int, int] = {}
        self._heaps: dict[_Cell, list[tuple[int, int, int]]] = {}
        self._zone_pods: Counter[str] = Counter()
        if self._zoned:
            for node, used in zip(nodes, usage, strict=True):
                self._zone_pods[node.zone] += used.owners.get(family.owner, 0)
        count = len(nodes)
        start = state.cursor % count if self._sampled else 0
        enough = _enough(count) if self._sampled else count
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
            score = self._rate(index)
            if score is None:
                continue
            cell = node.zone if evaluator is None else evaluator.domains(node)
            self._heaps.setdefault(cell, []).append((-score, index, 0))
            passed += 1
            if passed >= enough:
                break
        if self._sampled:
            state.cursor = (start + step + 1) % count if count else 0
        for heap in self._heaps.values():
            heapify(heap)

    def _rate(self, index: int) -> int | None:
        """Return the node's score without its zone's, or None when a dynamic filter refuses it."""
        family, node, usage = self._family, self._state.nodes[index], self._state.usage[index]
        for passes in self._passes:
            if not passes(family, node, usage):
                return None
        score = self._static[index]
        for rate, weight in self._rates:
            score += weight * rate(family, node, usage)
        return score

    def _follow(self) -> None:
        """Rate again the nodes that were touched since this family last looked."""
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
            score = self._rate(index)
            if score is not None:
                cell = nodes[index].zone if evaluator is None else evaluator.domains(nodes[index])
                heappush(self._heaps[cell], (-score, index, version))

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
            minus, index = min(live)
            return -minus, index
        extra = evaluator.rate([nodes[index] for _, index in live]) if evaluator is not None else [0] * len(live)
        if self._zoned:
            pods_in_zone = [self._zone_pods[nodes[index].zone] for _, index in live]
            fewest = min(pods_in_zone)
            extra = [
                more + ZONE_WEIGHT * zone_rating(pods, fewest) for more, pods in zip(extra, pods_in_zone, strict=True)
            ]
        _, index, minus = min((minus - more, index, minus) for (minus, index), more in zip(live, extra, strict=True))
        return -minus, index


def _enough(count: int) -> int:
    """Return how many passing nodes a sampled search wants: a twentieth. The next one-off pod looks at the following
    ones."""
    return max(_SAMPLE_NODES_MIN, count // 20)
