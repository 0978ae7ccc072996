"""Add the default tolerations that set how long a pod stays on a not-ready or unreachable node.

Source: Kubernetes, "Taints and Tolerations" (taint-based evictions) and its admission plugin DefaultTolerationSeconds.
"""

from __future__ import annotations

from itertools import pairwise

from orchestr8.api.fields import change
from orchestr8.api.pods.pod import PodSpec, Toleration
from orchestr8.api.well_known import NOT_READY_TAINT, UNREACHABLE_TAINT
from orchestr8.limits import NOT_READY_EVICTION_SECONDS


def with_default_tolerations(spec: PodSpec, eviction_seconds: int) -> PodSpec:
    """Return ``spec`` with a toleration for each of the two taints that it does not already mention."""
    named = {each.key or None for each in spec.tolerations if each.effect in (None, "", "NoExecute")}
    if None in named:
        return spec
    added = tuple(each for each in (_NOT_READY, _unreachable(eviction_seconds)) if each.key not in named)
    return change(spec, tolerations=(*spec.tolerations, *added)) if added else spec


def has_default_tolerations(spec: PodSpec, eviction_seconds: int) -> bool:
    """Return whether the pod's unreachable toleration is the cluster's default rather than the user's.

    A pod created before ``eviction_seconds`` changed is recognised by having both tolerations exactly as we add them.
    """
    return _unreachable(eviction_seconds) in spec.tolerations or any(
        first == _NOT_READY
        and second.toleration_seconds is not None
        and second == _unreachable(second.toleration_seconds)
        for first, second in pairwise(spec.tolerations)
    )


def _unreachable(seconds: int) -> Toleration:
    return Toleration(key=UNREACHABLE_TAINT, operator="Exists", effect="NoExecute", toleration_seconds=seconds)


_NOT_READY = change(_unreachable(NOT_READY_EVICTION_SECONDS), key=NOT_READY_TAINT)
