"""Decide what a replicated volume means for its pods: where they hold it, and which of them must go. Pure."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from datetime import datetime, timedelta

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.replication import INTACT, Replication, read_replication, read_reports
from orchestr8.api.storage.volume import PersistentVolume, is_locally_provisioned
from orchestr8.master.policy.disruption import with_disruption_target
from orchestr8.master.volume_rules.pod_volumes import volumes_of_pod
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Remove, merge
from orchestr8.store.view import View

# A template with a nodeName yields the same misplaced pod again and again, so a new pod is not evicted at once.
_MIN_AGE = timedelta(seconds=5)


class Standby(enum.Enum):
    """Whether the second copies of a pod's volumes could take over from the pod's node."""

    NONE = enum.auto()  # the pod has no replicated volume, or a volume that cannot leave the node
    READY = enum.auto()
    LINK_LOST = enum.auto()  # ready, and a copy has lost its link, which freezes the pod's writes


def standby_of(view: View, pod: Pod) -> Standby:
    volumes = [each for each in volumes_of_pod(view, pod) if each is not None and is_locally_provisioned(each)]
    found = {_standby_of_volume(view, each, pod.spec.node_name or "") for each in volumes}
    if not found or Standby.NONE in found or needs_fencing(view, pod):
        return Standby.NONE
    return Standby.LINK_LOST if Standby.LINK_LOST in found else Standby.READY


def _standby_of_volume(view: View, volume: PersistentVolume, node: str) -> Standby:
    record = read_replication(volume)
    if record is None or record.stage != "Active" or not record.is_verified(view.revision):
        return Standby.NONE
    peer = view.get(Node, "", record.peer_of(node))
    if peer is None or not peer.is_ready or peer.metadata.name not in record.current:
        return Standby.NONE
    report = read_reports(volume).get(peer.metadata.name)
    is_cut = report is not None and report.epoch == record.epoch and report.disk in INTACT and not report.is_connected
    return Standby.LINK_LOST if is_cut else Standby.READY


def needs_fencing(view: View, pod: Pod) -> bool:
    """Return whether the pod's replacement would wait for `orchestr8 node fence` if the pod's node were lost.

    A StatefulSet's replacement waits until the pod is gone, which needs all of its claims to be taken from the node.
    """
    owner = controller_of(pod)
    if owner is None or owner.kind != "StatefulSet":
        return False
    records = _records(view, pod)
    return not records or None in records


def pods_of(view: View, volume: PersistentVolume) -> list[Pod]:
    """Return the unfinished pods that name the volume's claim, whether or not they are scheduled."""
    claim = volume.spec.claim_ref
    if claim is None or not claim.namespace:
        return []
    return [
        pod for pod in view.list(Pod, claim.namespace) if not pod.has_finished and uses_claim(pod, claim.name or "")
    ]


def nodes_in_use(view: View, pods: Sequence[Pod], ready: frozenset[str]) -> frozenset[str]:
    """Return the nodes on which a pod holds the volume or waits for it."""
    return frozenset(pod.spec.node_name for pod in pods if pod.spec.node_name and not _is_replaceable(view, pod, ready))


def evictions(view: View, record: Replication, pods: Sequence[Pod], ready: frozenset[str], now: datetime) -> Plan:
    """Delete the pods that can never get the volume on their node, so that their controllers replace them."""
    if record.stage != "Active" or not record.is_verified(view.revision):
        return NOTHING
    is_held = any(pod.spec.node_name == record.primary and not pod.metadata.deletion_timestamp for pod in pods)
    allowed = (record.primary,) if is_held else record.current
    plans = []
    for pod in (pod for pod in pods if pod.spec.node_name and pod.spec.node_name not in allowed):
        if _is_replaceable(view, pod, ready) and all(_is_fenced(view, each, pod) for each in _records(view, pod)):
            message = f"Deleting pod: node {pod.spec.node_name} is lost and can no longer write to the pod's volumes"
            plans.append(Plan((Remove(pod, 0),), (PlannedEvent(pod, "Normal", "VolumeFailover", message),)))
        elif pod.metadata.deletion_timestamp is None and controller_of(pod) is not None:
            plans.append(_evict(pod, record, now))
    return merge(plans)


def _evict(pod: Pod, record: Replication, now: datetime) -> Plan:
    due = (pod.metadata.creation_timestamp or now) + _MIN_AGE
    if now < due:
        return Plan(wake_at=due)
    message = f"Deleting pod: its replicated volume is on node {record.primary}"
    marked = with_disruption_target(pod, "VolumeFailover", message, now)
    return Plan((Remove(marked),), (PlannedEvent(pod, "Normal", "VolumeFailover", message),))


def _is_replaceable(view: View, pod: Pod, ready: frozenset[str]) -> bool:
    """Return whether the pod is being deleted on a lost node, and a replacement can start without that node."""
    is_lost = pod.metadata.deletion_timestamp is not None and pod.spec.node_name not in ready
    return is_lost and not needs_fencing(view, pod)


def _is_fenced(view: View, record: Replication | None, pod: Pod) -> bool:
    return record is not None and record.is_verified(view.revision) and pod.spec.node_name not in record.current


def _records(view: View, pod: Pod) -> list[Replication | None]:
    """Return the record of each of the pod's claims, or None for a claim that is not replicated."""
    return [read_replication(volume) if volume is not None else None for volume in volumes_of_pod(view, pod)]
