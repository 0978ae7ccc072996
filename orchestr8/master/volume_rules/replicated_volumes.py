"""Hold back the evictions of a drain while a replicated volume depends on the node. Pure.

`kubectl drain` and automatic reboot tools know only the eviction API, and they retry a rejected eviction.
"""

from __future__ import annotations

from orchestr8.api.cluster.node import Node
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.redundancy import replicated_volumes
from orchestr8.errors import TooManyRequests
from orchestr8.master.state.object_state import is_active
from orchestr8.master.volume_rules.pod_volumes import volumes_of_pod
from orchestr8.store.view import View


def check_volumes_allow_eviction(view: View, pod: Pod) -> None:
    """Raise TooManyRequests if the pod's node is being drained and one of the pod's volumes still needs that node.

    On a node that is not cordoned, an eviction only restarts the pod. A pending pod does not use its volumes yet.
    """
    node = view.get(Node, "", pod.spec.node_name or "")
    if node is None or not node.spec.unschedulable or not is_active(pod) or pod.status.phase in (None, "Pending"):
        return
    for volume in replicated_volumes(filter(None, volumes_of_pod(view, pod))):
        if volume.depends_on(node.metadata.name):
            # There is no Retry-After, because kubectl would then retry without printing the message.
            raise TooManyRequests(
                f"Cannot evict pod until volume {volume.label} is Protected, because it needs its copy on "
                f"{node.metadata.name} (`orchestr8 drain --ignore-replication` skips this); it is {volume.describe()}",
                retry_after_seconds=None,
            )
