"""Compute how far each ReplicaSet of a Deployment can scale in one rollout step. Pure arithmetic.

Two invariants hold after every step, whatever the pods do meanwhile: at most ``replicas + max_surge`` pods are
requested, and no step removes an available pod if fewer than ``replicas - max_unavailable`` would remain.

Source: Kubernetes, "Deployments" (rolling update, proportional scaling).
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from orchestr8.api.workloads.percentages import resolve_percentage


class RolloutBounds(msgspec.Struct, frozen=True):
    replicas: int
    max_surge: int
    max_unavailable: int


class ReplicaSetSize(msgspec.Struct, frozen=True):
    """The desired and available pod counts of one ReplicaSet. ``available`` never exceeds ``replicas``."""

    replicas: int
    available: int


def rollout_bounds(replicas: int, max_surge: int | str | None, max_unavailable: int | str | None) -> RolloutBounds:
    """Resolve percentages into counts, rounding maxSurge up and maxUnavailable down.

    If both are zero the rollout could not progress, so one pod is allowed to be unavailable.
    """
    surge = resolve_percentage(max_surge, replicas, up=True)
    unavailable = resolve_percentage(max_unavailable, replicas, up=False)
    if surge == 0 and unavailable == 0:
        unavailable = 1
    return RolloutBounds(replicas, surge, min(unavailable, replicas))


def new_replicas(bounds: RolloutBounds, new: int, old: Sequence[int]) -> int:
    """Return the next replica count of the new ReplicaSet."""
    if new > bounds.replicas:
        return bounds.replicas
    capacity = bounds.replicas + bounds.max_surge - new - sum(old)
    return new + max(0, min(capacity, bounds.replicas - new))


def old_replicas(bounds: RolloutBounds, new: ReplicaSetSize, old: Sequence[ReplicaSetSize]) -> list[int]:
    """Return the next replica count of each old ReplicaSet, oldest first.

    Unavailable pods are removed first, because removing them does not reduce availability.
    """
    min_available = bounds.replicas - bounds.max_unavailable
    kept = [share.replicas for share in old]
    # Only available new pods count. Old replicas beyond the minimum availability can be removed.
    budget = new.available + sum(kept) - min_available
    for index, share in enumerate(old):
        removed = max(0, min(budget, share.replicas - share.available))
        kept[index] -= removed
        budget -= removed
    spare = new.available + sum(share.available for share in old) - min_available
    for index, share in enumerate(old):
        removed = max(0, min(budget, spare, min(share.available, kept[index])))
        kept[index] -= removed
        budget -= removed
        spare -= removed
    return kept


def proportional(bounds: RolloutBounds, shares: Sequence[int], largest_totals: Sequence[int]) -> list[int]:
    """Distribute a new total over the ReplicaSets of an unfinished rollout, in proportion to their sizes.

    ``largest_totals`` holds the total (replicas + surge) that each share was computed from. The largest share gets the
    remainder.
    """
    if bounds.replicas == 0:
        return [0] * len(shares)
    total = bounds.replicas + bounds.max_surge
    missing = total - sum(shares)
    result = list(shares)
    remaining = missing
    order = sorted(range(len(shares)), key=lambda index: -shares[index])
    for index in order:
        fraction = round(shares[index] * total / max(1, largest_totals[index])) - shares[index]
        step = max(0, min(fraction, remaining)) if missing > 0 else min(0, max(fraction, remaining))
        result[index] += step
        remaining -= step
    if order:
        result[order[0]] = max(0, result[order[0]] + remaining)
    return result
