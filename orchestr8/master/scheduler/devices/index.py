"""Index of the cluster's ResourceClaims, DeviceClasses and ResourceSlices, updated incrementally. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from orchestr8.api.cluster.node import Node
from orchestr8.api.devices.claims import DeviceClass, ResourceClaim
from orchestr8.api.devices.node_devices import DRIVER, device_name
from orchestr8.api.devices.slices import Device, DeviceTaint, DeviceTaintRule, ResourceSlice, ResourceSliceSpec
from orchestr8.api.devices.taints import DeviceId, selects
from orchestr8.api.meta import Object
from orchestr8.api.pods.matching import LabelledNode, term_matches
from orchestr8.store.command import Key

DEVICE_KINDS = ("DeviceClass", "DeviceTaintRule", "ResourceSlice", "ResourceClaim")


@dataclass(frozen=True, slots=True, eq=False)
class PublishedDevice:
    """One device in a slice. ``verdicts`` caches each expression's result for it, or the error message."""

    id: DeviceId
    device: Device
    slice: ResourceSlice
    verdicts: dict[str, bool | str] = field(default_factory=dict)

    @property
    def reach(self) -> Device | ResourceSliceSpec:
        """Return the device or its slice's spec, whichever defines the nodes that can access the device."""
        return self.device if self.slice.spec.per_device_node_selection else self.slice.spec


class DeviceIndex:
    """Index of the devices that each node can access, and of the allocated devices."""

    def __init__(self) -> None:
        self.claims: dict[tuple[str, str], ResourceClaim] = {}
        self.classes: dict[str, DeviceClass] = {}
        self.slices: dict[str, ResourceSlice] = {}
        # number of claims, which can exceed one because other clients can write claim status
        self.allocated: Counter[DeviceId] = Counter()
        self._rules: dict[str, DeviceTaintRule] = {}
        self._devices: dict[str, tuple[PublishedDevice, ...]] = {}  # by slice
        self._current: dict[str | None, list[str]] | None = None  # node name, or None if shared -> slices

    def apply(self, key: Key, obj: Object | None) -> set[str]:
        """Apply a change; ``obj`` None means deleted. Return the nodes whose own devices were allocated or freed."""
        match obj:
            case DeviceClass():
                self.classes[key.name] = obj
            case DeviceTaintRule():
                self._rules[key.name] = obj
            case ResourceSlice():
                self._put_slice(obj)
            case _ if key.kind == "ResourceClaim":
                return self._put_claim((key.namespace, key.name), obj)
            case _ if key.kind == "ResourceSlice":
                self.slices.pop(key.name, None)
                self._devices.pop(key.name, None)
                self._current = None
            case _:
                (self.classes if key.kind == "DeviceClass" else self._rules).pop(key.name, None)
        return set()

    def reached_from(self, node: LabelledNode) -> list[PublishedDevice]:
        """Return the node's own devices, then the shared devices that it can access, in pool and slice order."""
        current = self._current_slices()
        own = [each for name in current.get(node.name, ()) for each in self._devices[name]]
        shared = (each for name in current.get(None, ()) for each in self._devices[name])
        return [*own, *(each for each in shared if _reaches(node, each.reach))]

    def taints(self, published: PublishedDevice) -> Iterator[DeviceTaint]:
        yield from published.device.taints
        yield from (rule.spec.taint for rule in self._rules.values() if selects(rule, published.id))

    def claimed_counts(self, node: Node) -> dict[str, int]:
        """Return how many units of each of the node's extended resources are allocated to claims."""
        name = node.metadata.name
        return {
            resource: sum((DRIVER, name, device_name(resource, each)) in self.allocated for each in unit_ids)
            for resource, unit_ids in (node.status.devices.items() if self.allocated else ())
        }

    def _put_claim(self, name: tuple[str, str], claim: Object | None) -> set[str]:
        before, after = _allocated(self.claims.pop(name, None)), _allocated(claim)
        if isinstance(claim, ResourceClaim):
            self.claims[name] = claim
        if before != after:
            self.allocated -= Counter(before)
            self.allocated += Counter(after)
        return {pool for driver, pool, _ in before ^ after if driver == DRIVER}

    def _put_slice(self, new: ResourceSlice) -> None:
        name, spec = new.metadata.name, new.spec
        before = self.slices.get(name)
        self.slices[name] = new
        if before is None or before.spec != spec:
            devices = (PublishedDevice((spec.driver, spec.pool.name, each.name), each, new) for each in spec.devices)
            self._devices[name] = tuple(devices)
            self._current = None

    def _current_slices(self) -> dict[str | None, list[str]]:
        """Return the slices of each pool's newest generation, if that generation is complete."""
        if self._current is None:
            pools: dict[tuple[str, str], list[ResourceSlice]] = {}
            for _, each in sorted(self.slices.items()):
                pools.setdefault((each.spec.driver, each.spec.pool.name), []).append(each)
            self._current = {}
            for _, slices in sorted(pools.items()):
                generation = max(each.spec.pool.generation for each in slices)
                newest = [each for each in slices if each.spec.pool.generation == generation]
                for each in newest if len(newest) == newest[0].spec.pool.resource_slice_count else ():
                    self._current.setdefault(each.spec.node_name, []).append(each.metadata.name)
        return self._current


def _allocated(claim: Object | None) -> set[DeviceId]:
    allocation = claim.status.allocation if isinstance(claim, ResourceClaim) else None
    results = allocation.devices.results if allocation is not None else ()
    return {(each.driver, each.pool, each.device) for each in results if not each.admin_access}


def _reaches(node: LabelledNode, reach: Device | ResourceSliceSpec) -> bool:
    if reach.node_selector is not None:
        return any(term_matches(term, node) for term in reach.node_selector.node_selector_terms)
    return bool(reach.all_nodes) or reach.node_name == node.name
