"""Find the PersistentVolumes of a pod. Pure."""

from __future__ import annotations

from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.store.view import View


def volumes_of_pod(view: View, pod: Pod) -> list[PersistentVolume | None]:
    """Return the volume that each of the pod's claims names, or None if the claim or its volume does not exist."""
    claims = (view.get(PersistentVolumeClaim, pod.metadata.namespace, use.claim) for use in claims_of(pod))
    return [view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim else None for claim in claims]
