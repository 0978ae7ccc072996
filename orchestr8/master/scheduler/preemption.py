"""Select the lower-priority pods to preempt so that an unschedulable pod fits on a node. Pure.

On each node that passes the static filters, the search simulates removing all lower-priority pods. It then adds back as
many as possible, starting with those whose eviction would violate a disruption budget, then by priority. The node with
the lowest cost wins, so a budget is violated only if every node requires that. Terminating pods cost nothing, so a pod
that is waiting for them preempts no others.

Source: Kubernetes, "Pod Priority and Preemption".
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec

from orchestr8.master.policy.disruption import EvictionAllowance
from orchestr8.master.scheduler.affinity.evaluator import AffinityEvaluator
from orchestr8.master.scheduler.affinity.index import EffectiveConstraints
from orchestr8.master.scheduler.cache import UNFIT, SchedulerCache
from orchestr8.master.scheduler.filters import DYNAMIC_FILTERS
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, PodFamily, PodInfo

NOMINATIONS_MAX = 50  # per round, to keep it short; other pods are retried when a pod is removed
_ABOVE_ANY_PRIORITY = 2**31  # makes every priority positive, so that an extra victim always raises the sum


class Nomination(msgspec.Struct, frozen=True):
    """A nomination of ``node_name`` for ``pod``, which fits there once ``victims`` are deleted.

    ``victims`` is empty if the pods that must leave are already terminating.
    """

    pod: PodInfo
    node_name: str
    victims: tuple[PodInfo, ...] = ()


class Preemption:
    """The preemption search for one round.

    ``usage`` is in the order of ``nodes`` and is updated by the caller. ``evaluator`` returns a current evaluator for a
    pod's inter-pod constraints.
    """

    def __init__(
        self,
        cluster: SchedulerCache,
        nodes: Sequence[NodeInfo],
        usage: Sequence[NodeAllocation],
        protection: Callable[[], EvictionAllowance],
        evaluator: Callable[[PodInfo, EffectiveConstraints], AffinityEvaluator | None],
    ) -> None:
        self._cluster = cluster
        self._nodes = nodes
        self._usage = usage
        self._read_protection = protection
        self._protection: EvictionAllowance | None = None
        self._on_node: dict[str, list[PodInfo]] | None = None
        self._lowest = 0
        self._evaluator = evaluator
        # the highest priority for which preemption has failed
        self._failed_priority: dict[tuple[PodFamily, EffectiveConstraints | None], int] = {}
        self._nominations = 0

    def has_lower_priority_pods(self, pod: PodInfo) -> bool:
        """Return whether any scheduled pod has a lower priority."""
        if self._on_node is None:
            self._on_node = {}
            for each in self._cluster.pods.values():
                if each.occupies_node:
                    self._on_node.setdefault(each.node_name, []).append(each)
            priorities = (each.priority for pods in self._on_node.values() for each in pods)
            self._lowest = min(priorities, default=_ABOVE_ANY_PRIORITY)
        return pod.priority > self._lowest

    def nominate(self, pod: PodInfo, constraints: EffectiveConstraints | None) -> Nomination | None:
        """Return the cheapest nomination, or None if preemption cannot help or the round's limit is reached.

        ``constraints`` holds the constraints between this pod and others.
        """
        family = pod.family
        if not pod.may_preempt or self._nominations >= NOMINATIONS_MAX or not self.has_lower_priority_pods(pod):
            return None
        kind = (family, constraints)
        if pod.priority <= self._failed_priority.get(kind, -_ABOVE_ANY_PRIORITY):
            return None
        evaluator = self._evaluator(pod, constraints) if constraints is not None else None
        static = self._cluster.static_scores(family.requirements)
        passes = [each.passes for each in DYNAMIC_FILTERS if each.relevant(family)]
        best: tuple[tuple[int, ...], str, list[PodInfo]] | None = None
        for node, used in zip(self._nodes, self._usage, strict=True):
            if static.score_of(node) == UNFIT:
                continue

            def fits(remaining: NodeAllocation, node: NodeInfo = node) -> bool:
                return all(each(family, node, remaining) for each in passes) and (
                    evaluator is None or evaluator.passes(node)
                )

            def move(other: PodInfo, sign: int, node: NodeInfo = node) -> None:
                if evaluator is not None:
                    evaluator.add(self._cluster.pods[other.key], node, sign)

            victims = self._victims(pod, node.name, used, fits, move)
            if victims is None:
                continue
            cost = (*self._cost(victims), int(node.name != pod.nominated_node))
            if best is None or cost < best[0]:
                best = (cost, node.name, victims)
        if best is None:
            self._failed_priority[kind] = pod.priority
            return None
        self._nominations += 1
        self._mark_victims(best[1], best[2])
        return Nomination(pod, best[1], tuple(best[2]))

    def _victims(
        self,
        pod: PodInfo,
        node_name: str,
        used: NodeAllocation,
        fits: Callable[[NodeAllocation], bool],
        move: Callable[[PodInfo, int], None],
    ) -> list[PodInfo] | None:
        """Return a minimal set of victims, or None if the pod would not fit even without all lower-priority pods.

        ``move`` updates ``fits`` when a pod is removed (-1) or added back (1). All pods are added back before
        returning.
        """
        lower = [each for each in (self._on_node or {}).get(node_name, ()) if each.priority < pod.priority]
        for each in lower:
            used = used.minus(each.family)
            move(each, -1)
        if not lower or not fits(used):
            for each in lower:
                move(each, 1)
            return None
        staying = sorted((each for each in lower if not each.is_terminating), key=lambda each: each.order)
        violating = self._budget_violations(staying)
        victims: list[PodInfo] = []
        for each in sorted(staying, key=lambda each: each.key not in violating):
            restored = used.plus(each.family)
            move(each, 1)
            if fits(restored):
                used = restored
            else:
                move(each, -1)
                victims.append(each)
        for each in (*victims, *(each for each in lower if each.is_terminating)):
            move(each, 1)
        return victims

    def _cost(self, victims: Sequence[PodInfo]) -> tuple[int, ...]:
        """Return the cost: budget violations, highest victim priority, sum of priorities, then victim age."""
        priorities = [each.priority + _ABOVE_ANY_PRIORITY for each in victims]
        top = max(priorities, default=0)
        oldest = min(
            (each.created_seconds for each in victims if each.priority + _ABOVE_ANY_PRIORITY == top), default=0
        )
        return (len(self._budget_violations(victims)), top, sum(priorities), -oldest)

    def _budget_violations(self, pods: Sequence[PodInfo]) -> set[tuple[str, str]]:
        """Return the pods whose eviction would violate a budget, if ``pods`` are evicted in this order."""
        if self._protection is None:
            self._protection = self._read_protection()
        allowed = dict(self._protection.evictions_allowed)
        violating: set[tuple[str, str]] = set()
        for each in pods:
            for budget in self._protection.budgets_of_pod.get(each.key, ()):
                allowed[budget] -= 1
                if allowed[budget] < 0:
                    violating.add(each.key)
        return violating

    def _mark_victims(self, node_name: str, victims: Sequence[PodInfo]) -> None:
        """Mark the victims as terminating and charge their budgets, for the rest of this round."""
        victim_keys = {each.key for each in victims}
        node_pods = (self._on_node or {}).get(node_name, [])
        node_pods[:] = [
            msgspec.structs.replace(each, is_terminating=True) if each.key in victim_keys else each
            for each in node_pods
        ]
        if self._protection is not None:
            for each in victims:
                for budget in self._protection.budgets_of_pod.get(each.key, ()):
                    self._protection.evictions_allowed[budget] -= 1
