"""Resolves the devices that a container gets through its pod's ResourceClaims.

Source: Kubernetes, "Dynamic Resource Allocation".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.devices import pod_claims
from orchestr8.api.devices.claims import DeviceRequestAllocationResult, ResourceClaim
from orchestr8.api.devices.node_devices import DRIVER
from orchestr8.api.pods.pod import Container, Pod
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.environment import ConfigMissing
from orchestr8.worker.agent.pods.devices import ClaimedDevice


def claimed_devices(pod: Pod, container: Container, assignments: Assignments, node_name: str) -> list[ClaimedDevice]:
    """Return the node's own devices among the claims and requests that the container refers to.

    Raises ConfigMissing unless all of the pod's claims are reserved for it and contain no other node's own devices.
    """
    devices: list[ClaimedDevice] = []
    for claim, requests in _reserved_claims(pod, container, assignments):
        for result in (each for each in _results(claim) if each.driver == DRIVER):
            if result.pool != node_name:
                raise ConfigMissing(f'resourceclaim "{claim.metadata.name}" has a device of node {result.pool}')
            if not requests.isdisjoint((None, result.request.partition("/")[0])):
                devices.append(ClaimedDevice(result.device, claim.metadata.uid, bool(result.admin_access)))
    return devices


def plugin_claims(
    pod: Pod, container: Container, assignments: Assignments
) -> Iterator[tuple[ResourceClaim, str, set[str | None]]]:
    """Yield each of the pod's claims with each DRA driver that must prepare it, and the container's requests."""
    for claim, requests in _reserved_claims(pod, container, assignments):
        for driver in sorted({each.driver for each in _results(claim)} - {DRIVER}):
            yield claim, driver, requests


def _reserved_claims(
    pod: Pod, container: Container, assignments: Assignments
) -> Iterator[tuple[ResourceClaim, set[str | None]]]:
    """Yield the pod's claims with the requests that the container uses, where None means all. Raises ConfigMissing."""
    if not pod.spec.resource_claims:
        return
    # Use the assigned pod: masters put the claim names in the status, which a running pod's task overwrites.
    assigned = assignments.pods().get(pod.metadata.uid, pod)
    uses = container.resources.claims if container.resources is not None else ()
    for own_name, name in pod_claims.claim_names(assigned).items():
        claim = assignments.resource_claim(pod.metadata.namespace, name)
        if claim is None or not pod_claims.is_reserved_for(claim, pod):
            raise ConfigMissing(f'resourceclaim "{name or own_name}" is not allocated and reserved for the pod')
        yield claim, {use.request or None for use in uses if use.name == own_name}


def allocated_device_names(assignments: Assignments, node_name: str) -> Iterator[str]:
    """Yield this node's devices that are allocated to claims, whether or not a container uses them yet."""
    for claim in assignments.resource_claims():
        for result in _results(claim):
            if (result.driver, result.pool) == (DRIVER, node_name) and not result.admin_access:
                yield result.device


def _results(claim: ResourceClaim) -> tuple[DeviceRequestAllocationResult, ...]:
    return claim.status.allocation.devices.results if claim.status.allocation is not None else ()
