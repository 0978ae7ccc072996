"""Scheduling constraints from CSI objects: installed drivers, volume limits and storage capacity. Pure.

Source: Kubernetes, "Node-specific Volume Limits" and "Storage Capacity".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.machinery import quantity, selectors
from orchestr8.api.meta import Object
from orchestr8.api.storage.csi import CSIDriver, CSINode, CSIStorageCapacity
from orchestr8.api.storage.volume import StorageClass
from orchestr8.master.scheduler.framework import ClusterEvent, FilterResult
from orchestr8.master.scheduler.info import NodeAllocation, NodeInfo, PodFamily
from orchestr8.store.command import Key

CSI_KINDS = ("CSIDriver", "CSIStorageCapacity")


class CsiIndex:
    """Index of the CSI drivers and their published storage capacity."""

    def __init__(self) -> None:
        self._objects: dict[str, dict[tuple[str, str], Object]] = {kind: {} for kind in CSI_KINDS}

    def apply(self, key: Key, obj: Object | None) -> None:
        """Apply a change, where ``obj`` None means deleted."""
        if obj is None:
            self._objects[key.kind].pop((key.namespace, key.name), None)
        else:
            self._objects[key.kind][key.namespace, key.name] = obj

    def must_be_on_node(self, driver_name: str) -> bool:
        driver = self._objects["CSIDriver"].get(("", driver_name))
        return isinstance(driver, CSIDriver) and bool(driver.spec.prevent_pod_scheduling_if_missing)

    def nodes_with_capacity(
        self, storage_class: StorageClass | None, size_bytes: int
    ) -> tuple[selectors.Selector, ...] | None:
        """Return selectors for the nodes with capacity for such a volume, or None if the driver publishes none."""
        if storage_class is None:
            return None
        driver = self._objects["CSIDriver"].get(("", storage_class.provisioner))
        if not isinstance(driver, CSIDriver) or not driver.spec.storage_capacity:
            return None
        return tuple(
            selectors.from_object(each.node_topology)
            for each in self._objects["CSIStorageCapacity"].values()
            if isinstance(each, CSIStorageCapacity)
            and each.storage_class_name == storage_class.metadata.name
            and each.node_topology is not None
            and quantity.memory_bytes(each.maximum_volume_size or each.capacity or "0") >= size_bytes
        )


def volume_limits(csi_node: Object | None) -> dict[str, int | None]:
    """Return the volume limit of each driver on a node. None means unlimited."""
    drivers = csi_node.spec.drivers if isinstance(csi_node, CSINode) else ()
    return {each.name: each.allocatable.count if each.allocatable is not None else None for each in drivers}


class NodeVolumeLimitsFilter:
    """Filter that enforces the volume limits of the node's CSI drivers. A shared volume counts once.

    A node without a driver has no limit for it, unless the driver sets preventPodSchedulingIfMissing.
    """

    retry_events = ClusterEvent.VOLUMES | ClusterEvent.POD_REMOVED

    def relevant(self, family: PodFamily) -> bool:
        return bool(family.requirements.volumes.csi_volumes)

    def passes(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> bool:
        return not any(_failures(family, node, usage))

    def inspect(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> tuple[FilterResult, ...]:
        return (next(_failures(family, node, usage), FilterResult("csi", True)),)


def _failures(family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> Iterator[FilterResult]:
    volumes = family.requirements.volumes
    for driver in volumes.required_drivers:
        if driver not in node.volume_limits:
            summary = f"{driver} CSI driver is not installed on the node"
            yield FilterResult("csi", False, f"no {driver}", summary, f"{node.name} had the driver {driver}")
    attached = set(usage.csi_volumes)
    for driver in sorted({driver for driver, _ in set(volumes.csi_volumes) - attached}):
        limit = node.volume_limits.get(driver)
        count = sum(each == driver for each, _ in attached.union(volumes.csi_volumes))
        if limit is not None and count > limit:
            remedy = f"{node.name} had fewer volumes of {driver}"
            yield FilterResult("csi", False, f"{count}/{limit} volumes", "node(s) exceed max volume count", remedy)
