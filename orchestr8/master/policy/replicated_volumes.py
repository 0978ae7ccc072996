"""Hold back the evictions of a drain while a replicated volume depends on the node. Pure.

`kubectl drain` and automatic reboot tools know only the eviction API, and they retry a rejected eviction.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.redundancy import ReplicatedVolume, as_replicated
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.errors import TooManyRequests
from orchestr8.master.state.object_state import is_active
from orchestr8.store.view import View


def check_volumes_allow_eviction(view: View, pod: Pod) -> None:
    """Raise TooManyRequests if the pod's node is being drained and one of the pod's volumes still needs that node.

    On a node that is not cordoned, an eviction only restarts the pod. A pending pod does not use its volumes yet.
    """
    node = view.get(Node, "", pod.spec.node_name or "")
    if node is None or not node.spec.unschedulable or not is_active(pod) or pod.status.phase in (None, "Pending"):
        return
    for volume in _replicated_volumes(view, pod):
        if volume.depends_on(node.metadata.name):
            # There is no Retry-After, because kubectl would then retry without printing the message.
            raise TooManyRequests(
                f"Cannot evict pod until volume {volume.label} is Protected, because it needs its copy on "
                f"{node.metadata.name} (`orchestr8 drain --ignore-replication` skips this); it is {volume.describe()}",
                retry_after_seconds=None,
            )


def _replicated_volumes(view: View, pod: Pod) -> Iterator[ReplicatedVolume]:
    for use in claims_of(pod):
        claim = view.get(PersistentVolumeClaim, pod.metadata.namespace, use.claim)
        volume = view.get(PersistentVolume, "", claim.spec.volume_name or "") if claim is not None else None
        if volume is not None and (replicated := as_replicated(volume)) is not None:
            yield replicated
