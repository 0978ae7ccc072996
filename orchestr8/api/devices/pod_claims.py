"""Tell which ResourceClaims a pod uses, and reserve them for it. Source: Kubernetes, "Dynamic Resource Allocation"."""

from __future__ import annotations

from orchestr8.api.devices.claims import ResourceClaim, ResourceClaimConsumerReference
from orchestr8.api.fields import change
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod

PROTECTION = "resource.kubernetes.io/delete-protection"  # the finalizer of a claim that a scheduler has allocated
USERS_MAX = 256


def claim_names(pod: Pod) -> dict[str, str]:
    """Map the pod's own names for its claims to those of the ResourceClaims; to "" for one that is not made yet."""
    made = {each.name: each.resource_claim_name for each in pod.status.resource_claim_statuses}
    names = {each.name: each.resource_claim_name or made.get(each.name, "") for each in pod.spec.resource_claims}
    return {own_name: name for own_name, name in names.items() if name is not None}


def is_made_for(claim: ResourceClaim, pod: Pod) -> bool:
    owner = controller_of(claim)
    return owner is not None and owner.uid == pod.metadata.uid


def is_reserved_for(claim: ResourceClaim, pod: Pod) -> bool:
    return any(user.uid == pod.metadata.uid for user in claim.status.reserved_for)


def reserved_for(claim: ResourceClaim, pod: Pod) -> ResourceClaim:
    """Return the claim with the pod among its users."""
    if is_reserved_for(claim, pod):
        return claim
    user = ResourceClaimConsumerReference(resource="pods", name=pod.metadata.name, uid=pod.metadata.uid)
    return change(claim, status=change(claim.status, reserved_for=(*claim.status.reserved_for, user)))


def why_unusable(pod: Pod, own_name: str, claim: ResourceClaim) -> str:
    """Return why the pod cannot become a user of the claim that it calls ``own_name``, or ""."""
    if is_reserved_for(claim, pod):
        return ""
    name = claim.metadata.name
    is_own = any(each.name == own_name and not each.resource_claim_name for each in pod.spec.resource_claims)
    if is_own and not is_made_for(claim, pod):
        return f'resourceclaim "{name}" was not created for the pod'
    if claim.metadata.deletion_timestamp is not None:
        return f'resourceclaim "{name}" is being deleted'
    return "resourceclaim in use" if len(claim.status.reserved_for) >= USERS_MAX else ""
