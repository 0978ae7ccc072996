"""The interfaces and result types of scheduling filters, shared by the filters, the queue and the explanations."""

from __future__ import annotations

import enum
from typing import Protocol

import msgspec

from orchestr8.api.storage.layout import THIN_FEATURE
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, NodeRequirements, PodFamily


class ClusterEvent(enum.Flag):
    """Cluster changes after which an unschedulable pod may fit."""

    NONE = 0
    NODE_ADDED = enum.auto()
    NODE_READY = enum.auto()
    NODE_LABELS = enum.auto()
    NODE_TAINTS = enum.auto()
    NODE_CAPACITY = enum.auto()
    POD_REMOVED = enum.auto()
    VOLUMES = enum.auto()
    POD_AFFINITY = enum.auto()  # a pod was placed, or the labels of a pod or namespace changed
    ANY = NODE_ADDED | NODE_READY | NODE_LABELS | NODE_TAINTS | NODE_CAPACITY | POD_REMOVED | VOLUMES | POD_AFFINITY


class FilterResult(msgspec.Struct, frozen=True):
    """One result of one filter for one node.

    ``column`` and ``detail`` are the header and the cell in the table of ``orchestr8 why``. The one-line message counts
    nodes by ``summary``, and ``remedy`` completes "Would fit if ...". Both are empty if the node passed. ``remedy`` is
    also empty if there is no fix.
    """

    column: str
    ok: bool
    detail: str = ""
    summary: str = ""
    remedy: str = ""


class StaticFilter(Protocol):
    """A filter that depends only on the Node object.

    If ``passes_unrestricted`` is set, the filter is skipped for ready, uncordoned and untainted nodes, which always
    pass.
    """

    retry_events: ClusterEvent
    passes_unrestricted: bool

    def relevant(self, requirements: NodeRequirements) -> bool: ...
    def passes(self, requirements: NodeRequirements, node: NodeInfo) -> bool: ...
    def inspect(self, requirements: NodeRequirements, node: NodeInfo) -> tuple[FilterResult, ...]: ...


class DynamicFilter(Protocol):
    """A filter that depends on the pods on the node."""

    retry_events: ClusterEvent

    def relevant(self, family: PodFamily) -> bool: ...
    def passes(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> bool: ...
    def inspect(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> tuple[FilterResult, ...]: ...


def short_size(amount: int) -> str:
    """Format a byte count in the largest binary unit that fits, with at most one decimal."""
    for unit, factor in (("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)):
        if amount >= factor:
            return f"{amount / factor:.1f}".rstrip("0").rstrip(".") + unit
    return str(amount)


def free_storage_bytes(node: NodeInfo, usage: NodeAllocation) -> int:
    """Return the node's free disk space, after the pods' requests and the space allocated to volumes."""
    new_bytes = usage.thin_volume_bytes if THIN_FEATURE in node.features else usage.volume_bytes
    promised_bytes = node.disk_bytes - node.free_volume_bytes + new_bytes
    return node.storage_bytes - promised_bytes - usage.storage_bytes
