"""The scheduling queue, which orders pending pods by priority and age. Pure.

A pod is either ready, or unschedulable until one of its failed filters' retry events occurs. ``retry_after`` requeues
the pods that an event may help. ``retry_all`` is the periodic fallback in case a retry event is missed.

The pods of one family are one unit of work, so ``pop`` limits both pods and families. A pod with ResourceClaims ends
its round, because the next pod must see which devices it was allocated.

While a namespace is throttled for exceeding its share of CPU time, the pods of other namespaces go first.
"""

from __future__ import annotations

import math
from heapq import heappop, heappush

from orchestr8.master.scheduler.framework import ClusterEvent
from orchestr8.master.scheduler.info import PodFamily, PodInfo, SchedulingOrder

_Key = tuple[str, str]


class SchedulingQueue:
    """Pending pods: the ready ones in order, and the unschedulable ones with their retry events."""

    def __init__(self) -> None:
        self._ready: dict[_Key, PodInfo] = {}
        self._heap: list[tuple[SchedulingOrder, _Key]] = []
        self._parked: dict[_Key, tuple[PodInfo, ClusterEvent]] = {}
        self._throttled: dict[_Key, PodInfo] = {}
        self._throttled_until: dict[str, float] = {}  # by namespace

    def __len__(self) -> int:
        """Return the number of ready pods."""
        return len(self._ready)

    def add(self, pod: PodInfo) -> None:
        """Add or update a pending pod. An unschedulable pod stays unschedulable if its requirements are unchanged."""
        unschedulable = self._parked.get(pod.key)
        if unschedulable is not None and _has_same_requirements(unschedulable[0], pod):
            self._parked[pod.key] = (pod, unschedulable[1])
            return
        self._parked.pop(pod.key, None)
        if pod.namespace in self._throttled_until:
            self._throttled[pod.key] = pod
            return
        before = self._ready.get(pod.key)
        self._ready[pod.key] = pod
        if before is None or before.order != pod.order:
            heappush(self._heap, (pod.order, pod.key))

    def discard(self, key: _Key) -> None:
        self._ready.pop(key, None)
        self._parked.pop(key, None)
        self._throttled.pop(key, None)

    def throttle(self, namespace: str, until: float) -> None:
        """Hold back the namespace's pods, including new ones, until ``end_throttling`` is called at that time."""
        self._throttled_until[namespace] = until
        for key in [key for key in self._ready if key[0] == namespace]:
            self._throttled[key] = self._ready.pop(key)

    @property
    def throttled_until(self) -> float:
        return min(self._throttled_until.values(), default=math.inf)

    def end_throttling(self, now: float) -> None:
        if now >= self.throttled_until:
            self._throttled_until = {name: until for name, until in self._throttled_until.items() if until > now}
            pods, self._throttled = self._throttled, {}
            for pod in pods.values():
                self.add(pod)

    def add_unschedulable(self, pod: PodInfo, events: ClusterEvent) -> None:
        """Park a pod that fits nowhere until one of ``events`` occurs."""
        self._ready.pop(pod.key, None)
        self._parked[pod.key] = (pod, events)

    def retry_after(self, events: ClusterEvent) -> None:
        """Requeue the unschedulable pods that one of these events may help."""
        for pod, helped_by in list(self._parked.values()) if events else ():
            if helped_by & events:
                del self._parked[pod.key]
                self.add(pod)

    def retry_all(self) -> None:
        self.retry_after(ClusterEvent.ANY)

    def pop(self, pods_max: int, families_max: int) -> list[PodInfo]:
        """Remove and return the next pods, in order. Put them back with ``add`` or ``add_unschedulable``."""
        taken: list[PodInfo] = []
        families: set[PodFamily] = set()
        while self._heap and len(taken) < pods_max:
            order, key = self._heap[0]
            pod = self._ready.get(key)
            if pod is None or pod.order != order:
                heappop(self._heap)
                continue
            if pod.family not in families and len(families) >= families_max:
                break
            families.add(pod.family)
            heappop(self._heap)
            del self._ready[key]
            taken.append(pod)
            if pod.family.devices is not None:
                break
        return taken


def _has_same_requirements(one: PodInfo, other: PodInfo) -> bool:
    return one.uid == other.uid and one.family is other.family and one.labels == other.labels
