"""Write a claim's allocated devices into its status. Pure."""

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
    """Return the claim with its own devices from ``picks`` allocated, and the delete protection finalizer."""
    own = [(option, device) for option, device in picks if option.claim is claim]
    results = tuple(
        DeviceRequestAllocationResult(
            request=option.name,
            driver=device.id[0],
            pool=device.id[1],
            device=device.id[2],
            admin_access=option.has_admin_access or None,
            tolerations=option.request.tolerations,
        )
        for option, device in own
    )
    allocation = AllocationResult(
        devices=DeviceAllocationResult(results=results, config=tuple(_configurations(claim, own))),
        node_selector=_nodes_reaching([device for _, device in own], node_name),
    )
    claim = with_metadata(claim, finalizers=tuple(dict.fromkeys((*claim.metadata.finalizers, PROTECTION))))
    return change(claim, status=change(claim.status, allocation=allocation))


def _configurations(claim: ResourceClaim, picks: Sequence[Pick]) -> Iterator[DeviceAllocationConfiguration]:
    options = {option.name: option for option, _ in picks}.values()
    for option in options:
        for class_config in option.device_class.spec.config:
            yield DeviceAllocationConfiguration(source="FromClass", requests=(option.name,), opaque=class_config.opaque)
    for config in claim.spec.devices.config:
        if not config.requests or any(option.is_among(config.requests) for option in options):
            yield DeviceAllocationConfiguration(source="FromClaim", requests=config.requests, opaque=config.opaque)


def _nodes_reaching(devices: Sequence[PublishedDevice], node_name: str) -> NodeSelector | None:
    if any(each.reach.node_name or each.device.binds_to_node for each in devices):
        by_name = NodeSelectorRequirement(key="metadata.name", operator="In", values=(node_name,))
        return NodeSelector(node_selector_terms=(NodeSelectorTerm(match_fields=(by_name,)),))
    selectors = [each.reach.node_selector for each in devices if each.reach.node_selector is not None]
    # a slice's selector has exactly one term
    terms = [term for selector in selectors for term in selector.node_selector_terms]
    combined = NodeSelectorTerm(
        match_expressions=tuple(dict.fromkeys(each for term in terms for each in term.match_expressions)),
        match_fields=tuple(dict.fromkeys(each for term in terms for each in term.match_fields)),
    )
    return NodeSelector(node_selector_terms=(combined,)) if terms else None
