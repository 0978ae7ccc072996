"""Decide what a replicated volume means for its pods: where they hold it, and which of them must go. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, timedelta

from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.replication import Replication, read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.policy.disruption import with_disruption_target
from orchestr8.master.state.pod_volumes import volumes_of_pod
from orchestr8.store.plan import NOTHING, Plan, PlannedEvent, Remove, merge
from orchestr8.store.view import View

# A template with a nodeName yields the same misplaced pod again and again, so a new pod is not evicted at once.
_MIN_AGE = timedelta(seconds=5)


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
    """Return whether the pod is being deleted on a lost node, and a replacement can start without that node.

    A StatefulSet's replacement waits until the pod is gone, which needs all of its claims to be taken from the node.
    """
    is_lost, owner = pod.metadata.deletion_timestamp is not None and pod.spec.node_name not in ready, controller_of(pod)
    return is_lost and (owner is None or owner.kind != "StatefulSet" or None not in _records(view, pod))


def _is_fenced(view: View, record: Replication | None, pod: Pod) -> bool:
    return record is not None and record.is_verified(view.revision) and pod.spec.node_name not in record.current


def _records(view: View, pod: Pod) -> list[Replication | None]:
    """Return the record of each of the pod's claims, or None for a claim that is not replicated."""
    return [read_replication(volume) if volume is not None else None for volume in volumes_of_pod(view, pod)]
