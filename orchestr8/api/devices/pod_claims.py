"""Find the ResourceClaims that a pod uses, and reserve them. Source: Kubernetes, "Dynamic Resource Allocation"."""

from __future__ import annotations

from orchestr8.api.devices.claims import ResourceClaim, ResourceClaimConsumerReference
from orchestr8.api.fields import change
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import is_created_for

PROTECTION = "resource.kubernetes.io/delete-protection"  # finalizer of a claim that a scheduler has allocated
USERS_MAX = 256


def claim_names(pod: Pod) -> dict[str, str]:
    """Map the pod's claim names to ResourceClaim names, or to "" if the ResourceClaim is not created yet."""
    generated = {each.name: each.resource_claim_name for each in pod.status.resource_claim_statuses}
    names = {each.name: each.resource_claim_name or generated.get(each.name, "") for each in pod.spec.resource_claims}
    return {own_name: name for own_name, name in names.items() if name is not None}


def is_reserved_for(claim: ResourceClaim, pod: Pod) -> bool:
    return any(consumer.uid == pod.metadata.uid for consumer in claim.status.reserved_for)


def reserved_for(claim: ResourceClaim, pod: Pod) -> ResourceClaim:
    """Return the claim with the pod added to its consumers."""
    if is_reserved_for(claim, pod):
        return claim
    consumer = ResourceClaimConsumerReference(resource="pods", name=pod.metadata.name, uid=pod.metadata.uid)
    return change(claim, status=change(claim.status, reserved_for=(*claim.status.reserved_for, consumer)))


def why_unusable(pod: Pod, own_name: str, claim: ResourceClaim) -> str:
    """Return why the pod cannot use the claim that it refers to as ``own_name``, or "" if it can."""
    if is_reserved_for(claim, pod):
        return ""
    name = claim.metadata.name
    is_own = any(each.name == own_name and not each.resource_claim_name for each in pod.spec.resource_claims)
    if is_own and not is_created_for(claim, pod):
        return f'resourceclaim "{name}" was not created for the pod'
    if claim.metadata.deletion_timestamp is not None:
        return f'resourceclaim "{name}" is being deleted'
    return "resourceclaim in use" if len(claim.status.reserved_for) >= USERS_MAX else ""
