"""Tests of the scheduling queue: its order, and the events that requeue unschedulable pods."""

from __future__ import annotations

from orchestr8.master.scheduler.framework import ClusterEvent
from orchestr8.master.scheduler.queue import SchedulingQueue
from tests.support.scheduler.cluster import cluster, pod, waiting


def facts(*pods: object) -> list:
    return waiting(cluster([], pods))  # type: ignore[arg-type]


def test_queue_orders_by_priority_then_age_then_name() -> None:
    queue = SchedulingQueue()
    for each in facts(pod("a", age=1), pod("b", age=9), pod("c", priority=5), pod("d", age=1)):
        queue.add(each)
    assert [each.name for each in queue.pop(10, 10)] == ["c", "b", "a", "d"]
    assert queue.pop(10, 10) == []


def test_batch_is_limited_by_pods_and_by_families() -> None:
    queue = SchedulingQueue()
    for each in facts(*(pod(f"p{i}", age=9 - i, owner=f"rs{i // 2}") for i in range(6))):
        queue.add(each)
    assert [each.name for each in queue.pop(10, 2)] == ["p0", "p1", "p2", "p3"]
    assert [each.name for each in queue.pop(1, 10)] == ["p4"]
    assert len(queue) == 1


def test_unschedulable_pod_is_requeued_only_by_a_relevant_event() -> None:
    queue = SchedulingQueue()
    (one,) = facts(pod("p"))
    queue.add(one)
    queue.pop(1, 1)
    queue.add_unschedulable(one, ClusterEvent.POD_REMOVED | ClusterEvent.NODE_ADDED)
    queue.retry_after(ClusterEvent.NODE_LABELS)
    assert len(queue) == 0
    queue.retry_after(ClusterEvent.POD_REMOVED)
    assert [each.name for each in queue.pop(1, 1)] == ["p"]


def test_retry_all_requeues_unschedulable_pods() -> None:
    queue = SchedulingQueue()
    (one,) = facts(pod("p"))
    queue.add_unschedulable(one, ClusterEvent.NODE_ADDED)
    queue.retry_all()
    assert len(queue) == 1


def test_unchanged_pod_stays_unschedulable() -> None:
    queue = SchedulingQueue()
    made = cluster([], [pod("p", cpu="1")])
    (one,) = waiting(made)
    queue.add_unschedulable(one, ClusterEvent.NODE_ADDED)
    made.put_pod(pod("p", cpu="1"))
    queue.add(*waiting(made))
    assert len(queue) == 0
    made.put_pod(pod("p", cpu="2"))
    queue.add(*waiting(made))
    assert len(queue) == 1


def test_discard_removes_active_and_unschedulable_pods() -> None:
    queue = SchedulingQueue()
    one, two = facts(pod("a"), pod("b"))
    queue.add(one)
    queue.add_unschedulable(two, ClusterEvent.ANY)
    queue.discard(one.key)
    queue.discard(two.key)
    queue.retry_all()
    assert queue.pop(10, 10) == []


def test_pod_added_twice_is_popped_once() -> None:
    queue = SchedulingQueue()
    (one,) = facts(pod("a"))
    queue.add(one)
    queue.add(one)
    assert len(queue.pop(10, 10)) == 1
