"""Find the PersistentVolumes of a pod. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.redundancy import as_replicated
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.store.view import View


def volumes_of_pod(view: View, pod: Pod) -> list[PersistentVolume | None]:
    """Return the volume that each of the pod's claims names, or None if the claim or its volume does not exist."""
    claims = (view.get(PersistentVolumeClaim, pod.metadata.namespace, use.claim) for use in claims_of(pod))
    return [view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim else None for claim in claims]


def is_pinned(view: View, pod: Pod, nodes: Sequence[Node]) -> bool:
    """Return whether the pod has a volume that exists on only one of these nodes."""
    volumes = filter(None, volumes_of_pod(view, pod))
    return any(as_replicated(each) is None and node_holding(each, nodes) is not None for each in volumes)
