"""Decide which operations must wait for which. Pure.

An operation gets all that it wants at once, or nothing. It waits only for an operation that holds something, or that is
ahead of it in one total order. There is no deadlock, because a holder does not wait. The exception is a drain between
two reboots, but only one such drain exists at a time, and it waits only for holders.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from orchestr8.api.meta import ObjectMeta
from orchestr8.api.operation import CHANGES, CLUSTER_KINDS, Use


class Demand(NamedTuple):
    """What an operation holds, and what it is waiting for. ``rank`` is its place in the order of arrival."""

    meta: ObjectMeta
    type: str
    rank: tuple[float, float]
    held: tuple[Use, ...] = ()
    wanted: tuple[Use, ...] = ()
    is_cluster_wide: bool = False


class Blocker(NamedTuple):
    """The operation to wait for, and the use that conflicts with it."""

    demand: Demand
    use: Use


_Users = dict[tuple[str, str, str], list[tuple[Demand, str]]]  # the operations and their access, by resource


def find_blockers(demands: Iterable[Demand]) -> dict[str, Blocker]:
    """Return the first blocker of each operation that must wait, by its UID."""
    ordered = sorted(demands, key=lambda each: (not each.held, each.rank, each.meta.name))
    holders: _Users = defaultdict(list)
    waiters: _Users = defaultdict(list)
    for demand in ordered:
        _add(holders, demand, demand.held)
    blockers: dict[str, Blocker] = {}
    awaited_namespaces: dict[str, set[str]] = {}

    def holds_back(waiter: Demand, demand: Demand) -> bool:
        """A namespace can keep a drain waiting for days, which must not delay the other namespaces."""
        is_foreign = waiter.is_cluster_wide and not demand.is_cluster_wide
        return not is_foreign or awaited_namespaces[waiter.meta.uid] <= {demand.meta.namespace}

    for demand in ordered:
        found = list(_conflicts(holders, demand))
        found += (each for each in _conflicts(waiters, demand) if holds_back(each.demand, demand))
        if found:
            blockers[demand.meta.uid] = found[0]
        awaited_namespaces[demand.meta.uid] = {each.demand.meta.namespace for each in found}
        _add(waiters, demand, demand.wanted)
    return blockers


def _conflicts(users: _Users, demand: Demand) -> Iterator[Blocker]:
    for use in demand.wanted:
        for other, access in users.get(_resource(demand, use), ()):
            if other.meta.uid != demand.meta.uid and (access != use.access or access == CHANGES):
                yield Blocker(other, use)


def _add(users: _Users, demand: Demand, uses: Iterable[Use]) -> None:
    for use in uses:
        users[_resource(demand, use)].append((demand, use.access))


def _resource(demand: Demand, use: Use) -> tuple[str, str, str]:
    return use.kind, "" if use.kind in CLUSTER_KINDS else demand.meta.namespace, use.name
