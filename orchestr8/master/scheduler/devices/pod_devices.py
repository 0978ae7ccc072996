"""Check whether a node can satisfy a pod's ResourceClaims, and build the writes for placing the pod there. Pure.

The units of a node's extended resources are also published as devices, and no unit may be allocated both ways. Units
allocated to claims are subtracted from the node's extended resources (scheduler/info.py), and its worker skips them.
Only the worker knows which units it assigned as an extended resource, so claims get no unit of a resource that is in
use that way.
"""

from __future__ import annotations

from functools import cached_property

import msgspec

from orchestr8.api.devices import pod_claims
from orchestr8.api.devices.claims import ResourceClaim
from orchestr8.api.devices.node_devices import DRIVER, attribute_text
from orchestr8.api.pods.matching import term_matches
from orchestr8.api.pods.pod import Pod
from orchestr8.master.scheduler.devices import allocator as allocation
from orchestr8.master.scheduler.devices.index import DeviceIndex, PublishedDevice
from orchestr8.master.scheduler.devices.results import allocated
from orchestr8.master.scheduler.devices.selectors import AllocationFailed, attribute
from orchestr8.master.scheduler.framework import ClusterEvent, FilterResult
from orchestr8.master.scheduler.info import DeviceRefusal, NodeAllocation, NodeInfo, PodFamily
from orchestr8.master.state.batches import TransactionStep, put, unchanged


class PodDevices:
    """Device allocation for one pod. Its cached results are valid until the index changes."""

    def __init__(self, index: DeviceIndex, pod: Pod) -> None:
        self._index = index
        self._pod = pod
        self._results: dict[str, tuple[NodeInfo, frozenset[str], tuple[allocation.Pick, ...] | DeviceRefusal]] = {}

    def refusal(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> DeviceRefusal | None:
        result = self._allocate(family, node, usage)
        return result if isinstance(result, DeviceRefusal) else None

    def step(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> TransactionStep:
        """Return the writes that allocate and reserve the claims on a node that passed the filter.

        The devices' slices are rewritten unchanged. Two transactions that need the same free device therefore conflict,
        even if the scheduler does not know the outcome of the first.
        """
        picks = self._allocate(family, node, usage)
        if isinstance(picks, DeviceRefusal):
            raise ValueError(f"node {node.name} did not pass the device filter: {picks.summary}")
        claims = [each if each.status.allocation else allocated(each, picks, node.name) for each in self._claims]
        slices = [self._index.slices[name] for name in sorted({device.slice.metadata.name for _, device in picks})]
        written = (*(pod_claims.reserved_for(each, self._pod) for each in claims), *slices)
        return TransactionStep(tuple(map(unchanged, written)), tuple(map(put, written)))

    @cached_property
    def _claims(self) -> list[ResourceClaim]:
        """Return the pod's distinct claims. Raises AllocationFailed if one is missing or unusable by the pod."""
        claims: dict[str, ResourceClaim] = {}
        for own_name, name in pod_claims.claim_names(self._pod).items():
            if not name:
                raise AllocationFailed(f'waiting for resourceclaim controller to create resourceclaim "{own_name}"')
            claim = self._index.claims.get((self._pod.metadata.namespace, name))
            if claim is None:
                raise AllocationFailed(f'could not find ResourceClaim "{self._pod.metadata.namespace}/{name}"')
            if problem := pod_claims.why_unusable(self._pod, own_name, claim):
                raise AllocationFailed(problem)
            claims[name] = claim
        return list(claims.values())

    @cached_property
    def _allocator(self) -> allocation.Allocator:
        return allocation.Allocator(self._index, [each for each in self._claims if each.status.allocation is None])

    def _allocate(
        self, family: PodFamily, node: NodeInfo, usage: NodeAllocation
    ) -> tuple[allocation.Pick, ...] | DeviceRefusal:
        in_use = (*usage.extended.items(), *family.requests.extended)
        resources = frozenset(attribute_text(resource) for resource, amount in in_use if amount)
        known = self._results.get(node.name)
        if known is not None and known[0] is node and known[1] == resources:
            return known[2]
        try:
            result = self._search(node, resources)
        except AllocationFailed as error:
            result = DeviceRefusal(str(error), str(error), f"this were resolved: {error}")
        self._results[node.name] = (node, resources, result)
        return result

    def _search(self, node: NodeInfo, resources_in_use: frozenset[str]) -> tuple[allocation.Pick, ...] | DeviceRefusal:
        for claim in self._claims:
            selector = claim.status.allocation.node_selector if claim.status.allocation is not None else None
            if selector is not None and not any(term_matches(term, node) for term in selector.node_selector_terms):
                return DeviceRefusal("elsewhere", "resourceclaim not available on the node")

        def is_busy(published: PublishedDevice) -> bool:
            resource = attribute(published, "resource") if resources_in_use and published.id[0] == DRIVER else None
            return resource is not None and resource.string in resources_in_use

        devices = self._index.reached_from(node)
        picks = self._allocator.allocate(devices, is_busy)
        if picks is not None:
            return picks
        remedy = f"{node.name} had free devices for the pod's claims"
        refusal = DeviceRefusal("none free", "cannot allocate all claims", remedy)
        if any(map(is_busy, devices)) and self._allocator.allocate(devices, lambda _: False) is not None:
            remedy = f"no pod requested these devices on {node.name} as an extended resource"
            return msgspec.structs.replace(refusal, detail="in use as extended resource", remedy=remedy)
        return refusal


class DeviceClaimsFilter:
    """Filter that requires access to the devices of allocated claims, and free devices for unallocated claims.

    Changes to claims, classes or slices need no retry event, because they give pending pods with claims a new family.
    """

    retry_events = ClusterEvent.NODE_CAPACITY | ClusterEvent.POD_REMOVED | ClusterEvent.NODE_LABELS

    def relevant(self, family: PodFamily) -> bool:
        return family.devices is not None

    def passes(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> bool:
        return self.inspect(family, node, usage)[0].ok

    def inspect(self, family: PodFamily, node: NodeInfo, usage: NodeAllocation) -> tuple[FilterResult, ...]:
        refusal = family.devices.refusal(family, node, usage) if family.devices is not None else None
        if refusal is None:
            return (FilterResult("devices", True),)
        return (FilterResult("devices", False, refusal.detail, refusal.summary, refusal.remedy),)
