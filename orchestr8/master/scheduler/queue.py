"""Decide which pods to try next: by priority and age. Pure bookkeeping.

A pod is either ready to be tried, or unschedulable until one of the events that its failed filters named.
``retry_after`` moves the pods that an event may help; ``retry_all`` is the slow full pass that makes up for any mistake
in that reasoning.

Pods of one family are one unit of work, so ``pop`` bounds both pods and families. A pod with ResourceClaims is the last
of its round: the next pod must see which devices it took.
"""

from __future__ import annotations

from heapq import heappop, heappush

from orchestr8.master.scheduler.framework import ClusterEvent
from orchestr8.master.scheduler.info import PodFamily, PodInfo, SchedulingOrder

_Key = tuple[str, str]


class SchedulingQueue:
    """Holds pending pods: the ready ones in order, the unschedulable ones with the events that may help them."""

    def __init__(self) -> None:
        self._ready: dict[_Key, PodInfo] = {}
        self._heap: list[tuple[SchedulingOrder, _Key]] = []
        self._parked: dict[_Key, tuple[PodInfo, ClusterEvent]] = {}

    def __len__(self) -> int:
        """Return the number of pods that are ready to be tried."""
        return len(self._ready)

    def add(self, pod: PodInfo) -> None:
        """Add a pod that waits as of now. An unschedulable pod that asks for the same as before stays unschedulable."""
        unschedulable = self._parked.get(pod.key)
        if unschedulable is not None and _asks_the_same(unschedulable[0], pod):
            self._parked[pod.key] = (pod, unschedulable[1])
            return
        self._parked.pop(pod.key, None)
        before = self._ready.get(pod.key)
        self._ready[pod.key] = pod
        if before is None or before.order != pod.order:
            heappush(self._heap, (pod.order, pod.key))

    def discard(self, key: _Key) -> None:
        self._ready.pop(key, None)
        self._parked.pop(key, None)

    def add_unschedulable(self, pod: PodInfo, events: ClusterEvent) -> None:
        """Set aside a pod that fits nowhere now."""
        self._ready.pop(pod.key, None)
        self._parked[pod.key] = (pod, events)

    def retry_after(self, events: ClusterEvent) -> None:
        """Make the unschedulable pods ready that one of these events may help."""
        for pod, helped_by in list(self._parked.values()) if events else ():
            if helped_by & events:
                del self._parked[pod.key]
                self.add(pod)

    def retry_all(self) -> None:
        self.retry_after(ClusterEvent.ANY)

    def pop(self, pods_max: int, families_max: int) -> list[PodInfo]:
        """Remove and return the pods to try now, best first; they come back by ``add`` or ``add_unschedulable``."""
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


def _asks_the_same(one: PodInfo, other: PodInfo) -> bool:
    return one.uid == other.uid and one.family is other.family and one.labels == other.labels
