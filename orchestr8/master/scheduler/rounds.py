"""Plan one scheduling round without blocking the event loop, whatever its pods ask for.

A round ends when it has used its CPU time. A single pod can take seconds if it has thousands of affinity terms or slow
device selectors, so a round that may include such a pod runs in a thread.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from datetime import datetime
from functools import partial

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.master.policy.disruption import EvictionAllowance, eviction_allowance
from orchestr8.master.scheduler.cache import SchedulerCache
from orchestr8.master.scheduler.cycle import SchedulingPlan, schedule
from orchestr8.master.scheduler.explain import FitFailure
from orchestr8.master.scheduler.framework import ClusterEvent
from orchestr8.master.scheduler.info import PodInfo
from orchestr8.master.scheduler.queue import SchedulingQueue
from orchestr8.store.view import View
from orchestr8.util.clock import Clock

ROUND_PODS = 500
_ROUND_RATINGS = 15_000  # families times nodes per round
_ROUND_COMPARISONS = 50_000  # pods times nodes per round with inter-pod constraints
_ROUND_CPU_SECONDS = 0.03
_INLINE_POD_WEIGHT = 8 * limits.KIB  # at most about 40 ms on 50 nodes
_INLINE_AFFINITY_TERMS = 200  # of all pods, because they can slow down the search for any other pod

RETRY_AFTER_ERROR = ClusterEvent.NODE_ADDED  # a rare event, so that the periodic full pass retries the pod

RunInThread = Callable[[Callable[[], SchedulingPlan]], Awaitable[SchedulingPlan]]


class RoundMeter:
    """Measures the CPU time that each namespace's pods use in a round."""

    def __init__(self, clock: Clock) -> None:
        self.seconds: dict[str, float] = defaultdict(float)
        self.clock = clock
        self._started = self._last = 0.0

    def start(self) -> None:
        self._started = self._last = self.clock.processor_seconds()

    def charge(self, pod: PodInfo) -> bool:
        """Charge the time since the previous pod to this one, and return whether the round may continue."""
        previous, self._last = self._last, self.clock.processor_seconds()
        self.seconds[pod.namespace] += self._last - previous
        return self._last - self._started < _ROUND_CPU_SECONDS


async def plan_round(
    queue: SchedulingQueue,
    cluster: SchedulerCache,
    view: View,
    *,
    now: datetime,
    meter: RoundMeter,
    run_in_thread: RunInThread,
    cursor: int = 0,
) -> SchedulingPlan:
    """Take pods from the queue and decide where they go. ``cluster`` must not change until this returns."""
    pods = _next_pods(queue, cluster)

    def run(protection: Callable[[], EvictionAllowance]) -> SchedulingPlan:
        meter.start()
        tried = pods
        while True:  # after an error, halve the round until it succeeds or only the offending pod is left
            with ErrorBoundary("the scheduling of a pod", pods=[pod.key for pod in tried[:3]]) as boundary:
                return schedule(tried, cluster, cursor, protection, meter.charge)
            if len(tried) <= 1:
                failure = FitFailure(boundary.message, RETRY_AFTER_ERROR)
                return SchedulingPlan((), tuple((pod, failure) for pod in tried), cursor)
            tried = tried[: len(tried) // 2]

    if not meter.clock.is_simulated and _may_be_slow(pods, cluster, view):
        # A thread must not read the view, so compute the disruption budgets here if a pod could preempt another.
        highest = max(pod.priority for pod in pods)
        may_preempt = any(each.priority < highest for each in cluster.pods.values())
        allowance = eviction_allowance(view, now) if may_preempt else EvictionAllowance()
        plan = await run_in_thread(partial(run, lambda: allowance))
    else:
        plan = run(partial(eviction_allowance, view, now))
    decided = {each.pod.key for each in plan.placements} | {pod.key for pod, _ in plan.unschedulable}
    for pod in pods:
        if pod.key not in decided:
            queue.add(pod)
    return plan


def pod_weight(view: View, pod: PodInfo) -> int:
    stored = view.stored("Pod", *pod.key)
    return stored.weight if stored is not None else 0


def _next_pods(queue: SchedulingQueue, cluster: SchedulerCache) -> list[PodInfo]:
    nodes = max(1, len(cluster.nodes()))
    pods_max = ROUND_PODS
    if cluster.affinity.has_constraints:
        pods_max = min(pods_max, max(1, _ROUND_COMPARISONS // nodes))
    return queue.pop(pods_max, max(1, _ROUND_RATINGS // nodes))


def _may_be_slow(pods: Sequence[PodInfo], cluster: SchedulerCache, view: View) -> bool:
    has_many_terms = cluster.affinity.term_count > _INLINE_AFFINITY_TERMS
    return any(
        has_many_terms or pod.family.devices is not None or pod_weight(view, pod) > _INLINE_POD_WEIGHT for pod in pods
    )
