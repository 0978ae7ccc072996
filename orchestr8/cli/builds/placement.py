"""Chooses the architecture and the node of a build. Pure."""

from __future__ import annotations

import collections
from collections.abc import Sequence

from orchestr8.api.images.builds import BUILD_FEATURE, BUILDKIT_FEATURE, LOCAL_HINT
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.cli.failures import Failure
from orchestr8.compose.objects import Object


def choose_architecture(nodes: Sequence[Object], previous: str) -> str:
    """Keep the previous architecture, because volumes may tie the pods to it. Otherwise take the most common one."""
    if previous and previous in map(_architecture, nodes):
        return previous
    counts = collections.Counter(sorted(map(_architecture, list(filter(_is_available, nodes)) or nodes)))
    return counts.most_common(1)[0][0] if counts else "amd64"


def choose_node(nodes: Sequence[Object], architecture: str, previous: str, needs: str = "") -> Object:
    """Prefer the previous node for its cache, and then the node with the most memory. Raises Failure.

    ``needs`` names an action of this build that only a node with BUILDKIT_FEATURE can perform.
    """
    available = [each for each in nodes if _is_available(each) and _architecture(each) == architecture]
    if not available:
        raise Failure(f"cannot build: no {architecture} node is ready and schedulable", "orchestr8 get nodes")
    feature = BUILDKIT_FEATURE if needs else BUILD_FEATURE
    capable = [each for each in available if feature in (each["status"].get("declaredFeatures") or ())]
    if not capable:
        raise upgrade_needed("the nodes run", needs or "build images")
    return max(capable, key=lambda each: (not _is_tainted(each), each["metadata"]["name"] == previous, _memory(each)))


def upgrade_needed(subject: str, action: str = "build images") -> Failure:
    return Failure(f"{subject} a release that cannot {action}", f"run `orchestr8 upgrade`, or {LOCAL_HINT}")


def _architecture(node: Object) -> str:
    return str(node["metadata"].get("labels", {}).get(ARCHITECTURE_LABEL, "amd64"))


def _is_available(node: Object) -> bool:
    return document_is_ready(node) and not node.get("spec", {}).get("unschedulable")


def _is_tainted(node: Object) -> bool:
    return bool(node.get("spec", {}).get("taints"))


def _memory(node: Object) -> int:
    return quantity.memory_bytes(node["status"]["allocatable"]["memory"])
