"""Resolves the devices that a container gets through its pod's ResourceClaims.

Source: Kubernetes, "Dynamic Resource Allocation". The kubelet calls a driver for this; we read the assignments.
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
    """Return the devices of the claims and requests that the container refers to.

    Raises ConfigMissing unless all of the pod's claims are reserved for it and contain only this node's devices.
    """
    if not pod.spec.resource_claims:
        return []
    # Use the assigned pod: masters put the claim names in the status, which a running pod's task overwrites.
    assigned = assignments.pods().get(pod.metadata.uid, pod)
    uses = container.resources.claims if container.resources is not None else ()
    devices: list[ClaimedDevice] = []
    for own_name, name in pod_claims.claim_names(assigned).items():
        claim = assignments.resource_claim(pod.metadata.namespace, name)
        if claim is None or not pod_claims.is_reserved_for(claim, pod):
            raise ConfigMissing(f'resourceclaim "{name or own_name}" is not allocated and reserved for the pod')
        requests = {use.request or None for use in uses if use.name == own_name}
        for result in _results(claim):
            if (result.driver, result.pool) != (DRIVER, node_name):
                raise ConfigMissing(
                    f'resourceclaim "{name}" has device {result.driver}/{result.pool}/{result.device}, but this node '
                    f"does not call driver plugins and supports only the devices of {DRIVER}/{node_name}"
                )
            if not requests.isdisjoint((None, result.request.partition("/")[0])):
                devices.append(ClaimedDevice(result.device, claim.metadata.uid, bool(result.admin_access)))
    return devices


def allocated_device_names(assignments: Assignments, node_name: str) -> Iterator[str]:
    """Yield this node's devices that are allocated to claims, whether or not a container uses them yet."""
    for claim in assignments.resource_claims():
        for result in _results(claim):
            if (result.driver, result.pool) == (DRIVER, node_name) and not result.admin_access:
                yield result.device


def _results(claim: ResourceClaim) -> tuple[DeviceRequestAllocationResult, ...]:
    return claim.status.allocation.devices.results if claim.status.allocation is not None else ()
