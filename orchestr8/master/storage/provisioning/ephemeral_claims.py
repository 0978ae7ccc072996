"""Create the claims for generic ephemeral volumes. Each claim is owned by one pod and deleted with it.

The claim is named after the pod and the volume. If a claim with that name has another owner, it is left unchanged and
the pod waits. Source: Kubernetes, "Ephemeral Volumes".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import ObjectMeta, owner_reference
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import is_created_for, own_claim_name
from orchestr8.api.storage.claim import PersistentVolumeClaim, PersistentVolumeClaimTemplate
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.object_state import is_active
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Write
from orchestr8.store.view import Change, View


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile the ephemeral claims of one pod."""
    pod = view.get(Pod, key.namespace, key.name)
    if pod is None or not is_active(pod):
        return NOTHING
    writes: list[Write] = []
    events: list[PlannedEvent] = []
    for volume in pod.spec.volumes:
        template = volume.ephemeral.volume_claim_template if volume.ephemeral is not None else None
        if template is None:
            continue
        name = own_claim_name(pod, volume)
        claim = view.get(PersistentVolumeClaim, key.namespace, name)
        if claim is None:
            writes.append(Create(apply_defaults(_claim(pod, name, template))))
        elif not is_created_for(claim, pod) and claim.metadata.deletion_timestamp is None and not pod.spec.node_name:
            message = f'PVC "{name}" was not created for the pod: delete it, or rename the pod or the volume'
            events.append(PlannedEvent(pod, "Warning", "FailedBinding", message))
    return Plan(tuple(writes), tuple(events))


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield a new pod, or the pod whose claim was deleted."""
    if change.key.kind == "Pod":
        pod = change.after.obj if change.after is not None else None
        if change.before is None and isinstance(pod, Pod) and _has_ephemeral_volume(pod):
            yield change.key
    elif change.after is None and change.before is not None:
        for owner in change.before.obj.metadata.owner_references:
            if owner.kind == "Pod":
                yield Key("Pod", change.key.namespace, owner.name)


def all_keys(view: View) -> Iterator[Key]:
    return (key_of(pod) for pod in view.list(Pod) if _has_ephemeral_volume(pod))


def _has_ephemeral_volume(pod: Pod) -> bool:
    return any(volume.ephemeral is not None for volume in pod.spec.volumes)


def _claim(pod: Pod, name: str, template: PersistentVolumeClaimTemplate) -> PersistentVolumeClaim:
    metadata = template.metadata or ObjectMeta()
    return PersistentVolumeClaim(
        metadata=ObjectMeta(
            name=name,
            namespace=pod.metadata.namespace,
            labels=metadata.labels,
            annotations=metadata.annotations,
            owner_references=(owner_reference(pod),),
        ),
        spec=template.spec,
    )
