"""List the PersistentVolumeClaims that a pod uses. Pure. Source: Kubernetes, "Ephemeral Volumes", for their names."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import Pod, Volume

MOUNT_ONLY_CONTAINER = "orchestr8-mount"


class ClaimUse(msgspec.Struct, frozen=True):
    """A pod's use of a claim.

    ``own`` means that the claim is created for this pod (a generic ephemeral volume). ``read_only`` means that the pod
    never writes to it.
    """

    volume: str
    claim: str
    own: bool = False
    read_only: bool = False


def claims_of(pod: Pod) -> tuple[ClaimUse, ...]:
    return tuple(_claim_uses(pod))


def uses_claim(pod: Pod, claim_name: str) -> bool:
    return any(use.claim == claim_name for use in claims_of(pod))


def claims_tied_to(claim_name: str, pods: Iterable[Pod]) -> set[str]:
    """Return the claim, and all claims that pods need on the same node as it, also by way of other claims."""
    groups = [{use.claim for use in claims_of(pod) if not use.own} for pod in pods if not pod.has_finished]
    tied = {claim_name}
    while added := {name for group in groups if group & tied for name in group} - tied:
        tied |= added
    return tied


def is_mount_pod(pod: Pod) -> bool:
    """Return whether the pod only mounts its volumes, for a backup or restore. Its container's name is immutable."""
    return any(container.name == MOUNT_ONLY_CONTAINER for container in pod.spec.containers)


def own_claim_name(pod: Pod, volume: Volume) -> str:
    return f"{pod.metadata.name}-{volume.name}"


def is_created_for(claim: Object, pod: Pod) -> bool:
    """Return whether the claim was created for this exact pod, rather than for an earlier pod or by a user."""
    owner = controller_of(claim)
    return owner is not None and owner.uid == pod.metadata.uid


def _claim_uses(pod: Pod) -> Iterator[ClaimUse]:
    for volume in pod.spec.volumes:
        if volume.persistent_volume_claim is not None:
            source = volume.persistent_volume_claim
            yield ClaimUse(volume.name, source.claim_name, read_only=bool(source.read_only))
        elif volume.ephemeral is not None:
            yield ClaimUse(volume.name, own_claim_name(pod, volume), own=True)
