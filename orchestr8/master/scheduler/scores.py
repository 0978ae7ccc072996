"""Scores that rank the feasible nodes for a pod, each from 0 to 10,000 (Kubernetes' 0 to 100, in hundredths).

Scores are integers, so that the fast search and the slow one agree exactly. Each score depends only on its own node, so
placing a pod changes only one node's score. The exception is the zone spread, which is added when zones are compared
(``zone_rating``).

Source: kube-scheduler's default plugins and weights. Scores here are absolute instead of normalised across nodes.
"""

from __future__ import annotations

from typing import Protocol

from orchestr8.api.pods.matching import term_matches, tolerates
from orchestr8.master.scheduler.info import (
    SCORED_CPU_MILLIS,
    SCORED_MEMORY_BYTES,
    NodeAllocation,
    NodeInfo,
    NodeRequirements,
    PodFamily,
)

MAX_RATING = 10_000
ZONE_WEIGHT = 4  # twice the weight of the node spread, because losing a zone costs more
_MIB = 1 << 20
_IMAGE_FLOOR_BYTES = 23 * _MIB  # smaller images are too cheap to pull to affect placement
_IMAGE_CEILING_BYTES = 1_000 * _MIB  # per container; larger images are capped at this size


class StaticScore(Protocol):
    """A score that depends only on the Node object.

    ``unrestricted_rating`` is the constant score of every unrestricted node (info.py), or None if it must be computed.
    """

    name: str
    weight: int
    unrestricted_rating: int | None

    def relevant(self, requirements: NodeRequirements) -> bool: ...
    def rate(self, requirements: NodeRequirements, node: NodeInfo) -> int: ...


class DynamicScore(Protocol):
    """A score that depends on the pods on the node."""

    name: str
    weight: int

    def relevant(self, family: PodFamily) -> bool: ...
    def rate(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> int: ...


class NodeAffinityScore:
    """Score by the share of the preferred node affinity weights that the node matches."""

    name = "affinity"
    weight = 2
    unrestricted_rating: int | None = None

    def relevant(self, requirements: NodeRequirements) -> bool:
        return bool(requirements.preferred_terms)

    def rate(self, requirements: NodeRequirements, node: NodeInfo) -> int:
        matched = total = 0
        for term in requirements.preferred_terms:
            total += term.weight
            # An empty preferred term matches every node (an empty required term matches none).
            empty = not term.preference.match_expressions and not term.preference.match_fields
            if empty or term_matches(term.preference, node):
                matched += term.weight
        return MAX_RATING * matched // total if total else 0


class TaintTolerationScore:
    """Score of 1 / (1 + n) for n untolerated PreferNoSchedule taints."""

    name = "taints"
    weight = 3
    unrestricted_rating: int | None = MAX_RATING

    def relevant(self, requirements: NodeRequirements) -> bool:
        return True

    def rate(self, requirements: NodeRequirements, node: NodeInfo) -> int:
        untolerated = sum(
            1
            for taint in node.taints
            if taint.effect == "PreferNoSchedule" and not tolerates(requirements.tolerations, taint)
        )
        return MAX_RATING // (1 + untolerated)


class ImageLocalityScore:
    """Score by the total size of the pod's images that the node already has."""

    name = "image"
    weight = 1
    unrestricted_rating: int | None = None

    def relevant(self, requirements: NodeRequirements) -> bool:
        return bool(requirements.images)

    def rate(self, requirements: NodeRequirements, node: NodeInfo) -> int:
        if not node.images:
            return 0
        present = sum(node.images.get(image, 0) for image in requirements.images)
        ceiling = _IMAGE_CEILING_BYTES * len(requirements.images)
        if present <= _IMAGE_FLOOR_BYTES:
            return 0
        return MAX_RATING * (min(present, ceiling) - _IMAGE_FLOOR_BYTES) // (ceiling - _IMAGE_FLOOR_BYTES)


class LeastAllocatedScore:
    """Score by the free share of CPU or memory, whichever is scarcer, after placing the pod.

    This combines Kubernetes' least-allocated and balanced-allocation scores. With used shares c and m,
    `(1 - (c + m) / 2) + (1 - |c - m| / 2)` equals `2 - max(c, m)`.
    """

    name = "free"
    weight = 1

    def relevant(self, family: PodFamily) -> bool:
        return True

    def rate(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> int:
        requests = family.requests
        cpu_used = usage.scored_cpu_millis + (requests.cpu_millis or SCORED_CPU_MILLIS)
        memory_used = usage.scored_memory_bytes + (requests.memory_bytes or SCORED_MEMORY_BYTES)
        if cpu_used >= node.cpu_millis or memory_used >= node.memory_bytes:
            return 0
        cpu = MAX_RATING * cpu_used // node.cpu_millis
        memory = MAX_RATING * memory_used // node.memory_bytes
        return MAX_RATING - (cpu if cpu > memory else memory)


class ControllerSpreadScore:
    """Score of 1 / (1 + n) for n pods of the same controller on the node."""

    name = "spread"
    weight = 2

    def relevant(self, family: PodFamily) -> bool:
        return bool(family.owner)

    def rate(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> int:
        return MAX_RATING // (1 + usage.owners.get(family.owner, 0))


def zone_rating(pods_in_zone: int, fewest_in_a_zone: int) -> int:
    """Score a zone by how many more of the controller's pods it has than the emptiest zone."""
    return MAX_RATING // (1 + pods_in_zone - fewest_in_a_zone)


STATIC_SCORES: tuple[StaticScore, ...] = (NodeAffinityScore(), TaintTolerationScore(), ImageLocalityScore())
DYNAMIC_SCORES: tuple[DynamicScore, ...] = (LeastAllocatedScore(), ControllerSpreadScore())
