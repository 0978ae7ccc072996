"""Write the devices that were picked for a claim into its status. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestr8.api.devices.claims import (
    AllocationResult,
    DeviceAllocationConfiguration,
    DeviceAllocationResult,
    DeviceRequestAllocationResult,
    ResourceClaim,
)
from orchestr8.api.devices.pod_claims import PROTECTION
from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.placement import NodeSelector, NodeSelectorRequirement, NodeSelectorTerm
from orchestr8.master.scheduler.devices.allocator import Pick
from orchestr8.master.scheduler.devices.index import PublishedDevice


def allocated(claim: ResourceClaim, picks: Sequence[Pick], node_name: str) -> ResourceClaim:
    """Return the claim with those of ``picks`` that are its own, protected from deletion."""
    own = [(way, device) for way, device in picks if way.claim is claim]
    results = tuple(
        DeviceRequestAllocationResult(
            request=way.name,
            driver=device.id[0],
            pool=device.id[1],
            device=device.id[2],
            admin_access=way.has_admin_access or None,
            tolerations=way.wish.tolerations,
        )
        for way, device in own
    )
    allocation = AllocationResult(
        devices=DeviceAllocationResult(results=results, config=tuple(_settings(claim, own))),
        node_selector=_nodes_reaching([device for _, device in own], node_name),
    )
    claim = with_metadata(claim, finalizers=tuple(dict.fromkeys((*claim.metadata.finalizers, PROTECTION))))
    return change(claim, status=change(claim.status, allocation=allocation))


def _settings(claim: ResourceClaim, picks: Sequence[Pick]) -> Iterator[DeviceAllocationConfiguration]:
    ways = {way.name: way for way, _ in picks}.values()
    for way in ways:
        for of_class in way.device_class.spec.config:
            yield DeviceAllocationConfiguration(source="FromClass", requests=(way.name,), opaque=of_class.opaque)
    for config in claim.spec.devices.config:
        if not config.requests or any(way.is_among(config.requests) for way in ways):
            yield DeviceAllocationConfiguration(source="FromClaim", requests=config.requests, opaque=config.opaque)


def _nodes_reaching(devices: Sequence[PublishedDevice], node_name: str) -> NodeSelector | None:
    if any(each.reach.node_name or each.device.binds_to_node for each in devices):
        by_name = NodeSelectorRequirement(key="metadata.name", operator="In", values=(node_name,))
        return NodeSelector(node_selector_terms=(NodeSelectorTerm(match_fields=(by_name,)),))
    selectors = [each.reach.node_selector for each in devices if each.reach.node_selector is not None]
    terms = [term for selector in selectors for term in selector.node_selector_terms]  # a slice has exactly one
    together = NodeSelectorTerm(
        match_expressions=tuple(dict.fromkeys(each for term in terms for each in term.match_expressions)),
        match_fields=tuple(dict.fromkeys(each for term in terms for each in term.match_fields)),
    )
    return NodeSelector(node_selector_terms=(together,)) if terms else None
