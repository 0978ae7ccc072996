"""Decide which queued applications wake now, and which idle ones sleep early to make room. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from orchestr8.limits import MIB

HEADROOM_BYTES = 128 * MIB  # beyond the node's eviction threshold, because estimates are rough and applications grow
_STARTS_PER_NODE = 4  # more would only delay each other, and fail their probes


class Sleeper(NamedTuple):
    """An application that needs ``memory_bytes`` on ``node``, or on any node for ""."""

    key: tuple[str, str]
    node: str
    memory_bytes: int


class MemoryPlan(NamedTuple):
    """``woken`` has the node on which each application is expected. The ``blocked`` ones lack memory."""

    woken: list[Sleeper]
    blocked: list[Sleeper]
    stopped: list[Sleeper]


def plan_memory(
    spare_bytes: Mapping[str, int],
    *,
    queued: Sequence[Sleeper],
    starting: Sequence[Sleeper],
    stopping: Sequence[Sleeper],
    idle: Sequence[Sleeper],
    is_crowded: bool = False,
) -> MemoryPlan:
    """``queued`` and ``idle`` begin with the longest wait. ``spare_bytes`` omits the nodes that have not answered.

    The ``starting`` applications have yet to take their memory, and the ``stopping`` ones to return theirs.
    ``is_crowded`` means that a pod fits on no node, because of what the other pods have requested.
    """
    free = {node: spare - HEADROOM_BYTES for node, spare in spare_bytes.items()}
    starts = Counter(each.node for each in starting)
    for each in (each for each in starting if each.node in free):
        free[each.node] -= each.memory_bytes
    plan, full, wanted = MemoryPlan([], [], []), set[str](), Counter[str]()
    for each in queued:
        node = each.node or max(free, key=lambda name: (starts[name] < _STARTS_PER_NODE, free[name]), default="")
        if node not in free:  # the scheduler reports why its pods cannot start
            plan.woken.append(each)
        elif node in full or free[node] < each.memory_bytes:  # a small one must not overtake a large one forever
            full.add(node)
            plan.blocked.append(each._replace(node=node))
            wanted[node] += each.memory_bytes if _count(plan.blocked, node) <= _STARTS_PER_NODE else 0
        elif starts[node] < _STARTS_PER_NODE:
            free[node], starts[node] = free[node] - each.memory_bytes, starts[node] + 1
            plan.woken.append(each._replace(node=node))
    missing = {node: wanted[node] - left for node, left in free.items()}
    for each in (each for each in stopping if each.node in missing):
        missing[each.node] -= each.memory_bytes
    for each in idle:
        if missing.get(each.node, 0) > 0 or (is_crowded and not stopping and not plan.stopped):
            missing[each.node] = missing.get(each.node, 0) - each.memory_bytes
            plan.stopped.append(each)
    return plan


def _count(sleepers: Collection[Sleeper], node: str) -> int:
    return sum(each.node == node for each in sleepers)
