"""Find the CSI volumes that pods need, and the nodes that may no longer use theirs. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.mirror_pods import mirrored_uid
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of, is_created_for
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.csi import CSIDriver, CSIDriverSpec
from orchestr8.api.storage.csi_volume import CsiSource, csi_source
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import OUT_OF_SERVICE_TAINT
from orchestr8.store.view import View


class BoundCsiVolume(NamedTuple):
    """A CSI volume that a pod mounts as ``name``."""

    name: str
    claim: PersistentVolumeClaim
    volume: PersistentVolume
    source: CsiSource


def bound_csi_volumes(view: View, pod: Pod) -> Iterator[BoundCsiVolume]:
    """Yield the CSI volumes of the pod's claims. A claim can name any volume, so the volume must name the claim too."""
    for use in claims_of(pod) if not mirrored_uid(pod) else ():
        claim = view.get(PersistentVolumeClaim, pod.metadata.namespace, use.claim)
        if claim is None or (use.own and not is_created_for(claim, pod)):
            continue
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "")
        if volume is None or volume.spec.claim_ref is None or volume.spec.claim_ref.uid != claim.metadata.uid:
            continue
        if (source := csi_source(volume.spec.csi)) is not None:
            yield BoundCsiVolume(use.volume, claim, volume, source)


def may_start_containers(pod: Pod) -> bool:
    return not pod.has_finished and pod.metadata.deletion_timestamp is None


def driver_spec(view: View, name: str) -> CSIDriverSpec:
    """Return a driver's requirements. A driver need not have a CSIDriver object."""
    driver = view.get(CSIDriver, "", name)
    return driver.spec if driver is not None else CSIDriverSpec(attach_required=True)


def is_fenced(node: Node) -> bool:
    """Return whether an operator has declared the node to be off. That does not count while the node reports in."""
    is_reporting = any(
        each.type == "Ready" and each.status != "Unknown" and each.reason != "NodeShutdown"
        for each in node.status.conditions
    )
    return not is_reporting and is_out_of_service(node)


def is_out_of_service(node: Node) -> bool:
    return any(taint.key == OUT_OF_SERVICE_TAINT for taint in node.spec.taints)
