"""Computes a node's capacity and allocatable resources. Pure.

The default system reservation grows with the host. The host's own configuration overrides the cluster settings, which
override the default. As in Kubernetes ("Reserve Compute Resources"), the hard eviction thresholds are subtracted too.
"""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.machinery import quantity
from orchestr8.limits import MIB
from orchestr8.worker.agent.context import AgentSettings
from orchestr8.worker.agent.eviction.thresholds import hard_amount
from orchestr8.worker.agent.host.base import HostFacts
from orchestr8.worker.runtime.isolation import ResourceLimits, cpu_shares

_MEMORY_BYTES_MIN, _MEMORY_BYTES_MAX = 128 * MIB, 2048 * MIB
_STORAGE_BYTES_MAX = 10 * 1024 * MIB
_CPU_MILLIS_FIRST, _CPU_MILLIS_FURTHER = 100, 10
_SMALL_HOST_SHARE = 4  # at most a quarter of a small host is reserved


class SystemReserve(msgspec.Struct, frozen=True, kw_only=True):
    cpu_millis: int
    memory_bytes: int
    storage_bytes: int


def reserve(facts: HostFacts, settings: AgentSettings, nodes: NodeSettings) -> SystemReserve:
    configured = nodes.system_reserved
    default = default_reserve(facts)
    cpu = quantity.cpu_millis(configured["cpu"]) if "cpu" in configured else default.cpu_millis
    memory = quantity.memory_bytes(configured["memory"]) if "memory" in configured else default.memory_bytes
    storage = (
        quantity.memory_bytes(configured["ephemeral-storage"])
        if "ephemeral-storage" in configured
        else default.storage_bytes
    )
    return SystemReserve(
        cpu_millis=cpu if settings.reserved_cpu_millis is None else settings.reserved_cpu_millis,
        memory_bytes=memory if settings.reserved_memory_bytes is None else settings.reserved_memory_bytes,
        storage_bytes=storage,
    )


def default_reserve(facts: HostFacts) -> SystemReserve:
    memory = min(max(facts.memory_bytes // 20, _MEMORY_BYTES_MIN), _MEMORY_BYTES_MAX)
    cpu = _CPU_MILLIS_FIRST + _CPU_MILLIS_FURTHER * (facts.cpu_count - 1)
    return SystemReserve(
        cpu_millis=min(cpu, 1000 * facts.cpu_count // _SMALL_HOST_SHARE),
        memory_bytes=min(memory, facts.memory_bytes // _SMALL_HOST_SHARE),
        storage_bytes=min(facts.storage_bytes // 20, _STORAGE_BYTES_MAX),
    )


def capacity(facts: HostFacts, settings: AgentSettings) -> dict[str, str]:
    """Return the node's total capacity."""
    return {
        "cpu": quantity.format_cpu(1000 * facts.cpu_count),
        "memory": _format_bytes(facts.memory_bytes),
        "ephemeral-storage": _format_bytes(facts.storage_bytes),
        "pods": str(settings.max_pods),
        **{f"hugepages-{size}": quantity.format_bytes(count) for size, count in facts.huge_pages.items()},
    }


def allocatable(facts: HostFacts, settings: AgentSettings, nodes: NodeSettings) -> dict[str, str]:
    """Return the resources that the scheduler may allocate to pods. Huge pages do not count as memory."""
    reserved = reserve(facts, settings, nodes)
    memory_hard = hard_amount(nodes, "memory.available", facts.memory_bytes)
    storage_hard = hard_amount(nodes, "nodefs.available", facts.storage_bytes)
    huge = sum(facts.huge_pages.values())
    return {
        **capacity(facts, settings),
        "cpu": quantity.format_cpu(max(1000 * facts.cpu_count - reserved.cpu_millis, 0)),
        "memory": _format_bytes(max(facts.memory_bytes - reserved.memory_bytes - memory_hard - huge, 0)),
        "ephemeral-storage": _format_bytes(max(facts.storage_bytes - reserved.storage_bytes - storage_hard, 0)),
    }


def all_pods_limits(facts: HostFacts, settings: AgentSettings, nodes: NodeSettings) -> ResourceLimits:
    """Return the cgroup limits for all pods together.

    The memory limit includes the eviction threshold, so that pods are normally evicted before the kernel kills one. If
    the reservation leaves no memory for pods, no limit is set: the node rejects pods that have a request and evicts the
    others.
    """
    reserved = reserve(facts, settings, nodes)
    return ResourceLimits(
        memory_bytes=max(facts.memory_bytes - reserved.memory_bytes - sum(facts.huge_pages.values()), 0),
        cpu_shares=cpu_shares(1000 * facts.cpu_count - reserved.cpu_millis),
    )


def _format_bytes(count: int) -> str:
    return quantity.format_bytes(count // 1024 * 1024)
