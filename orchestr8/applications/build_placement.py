"""Chooses the architecture and the node of a build. Pure."""

from __future__ import annotations

import collections
from collections.abc import Sequence

from orchestr8.api.images.builds import CONFINED_FEATURE, CONFINED_NEEDS
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.errors import BadRequest


class CannotBuild(BadRequest):
    """No node can run a build. ``hint`` is the user's next step."""

    def __init__(self, message: str, hint: str) -> None:
        super().__init__(message)
        self.hint = hint


def choose_architecture(nodes: Sequence[Document], previous: str) -> str:
    """Keep the previous architecture, because volumes may tie the pods to it. Otherwise take the most common one."""
    if previous and previous in map(_architecture, nodes):
        return previous
    counts = collections.Counter(sorted(map(_architecture, list(filter(_is_available, nodes)) or nodes)))
    return counts.most_common(1)[0][0] if counts else "amd64"


def choose_node(nodes: Sequence[Document], architecture: str, previous: str, *, is_untrusted: bool = False) -> Document:
    """Prefer the previous node for its cache, and then the node with the most memory. Raises CannotBuild.

    An untrusted build needs a node that confines it, and any other build prefers one.
    """
    available = [each for each in nodes if _is_available(each) and _architecture(each) == architecture]
    if not available:
        raise CannotBuild(f"cannot build: no {architecture} node is ready and schedulable", "orchestr8 get nodes")
    if is_untrusted and not (available := list(filter(_confines, available))):
        raise CannotBuild(
            f"cannot build: no {architecture} node can run a build in a user namespace, which needs {CONFINED_NEEDS}",
            "ask an administrator to deploy the directory, or deploy an image from a registry",
        )
    return max(
        available,
        key=lambda each: (not _is_tainted(each), _confines(each), each["metadata"]["name"] == previous, _memory(each)),
    )


def _architecture(node: Document) -> str:
    return str(node["metadata"].get("labels", {}).get(ARCHITECTURE_LABEL, "amd64"))


def _is_available(node: Document) -> bool:
    return document_is_ready(node) and not node.get("spec", {}).get("unschedulable")


def _confines(node: Document) -> bool:
    return CONFINED_FEATURE in (node["status"].get("declaredFeatures") or ())


def _is_tainted(node: Document) -> bool:
    return bool(node.get("spec", {}).get("taints"))


def _memory(node: Document) -> int:
    return quantity.memory_bytes(node["status"]["allocatable"]["memory"])
