"""Build the pods of a StatefulSet and the claims for each ordinal. Pure.

Two pods never share a name. A new pod waits until the old Pod object is gone, which means that its node or an operator
has confirmed that the containers stopped.

A claim is created once per template and ordinal, and is looked up by name. It outlives its pod, so the next pod with
that ordinal gets the same data. persistentVolumeClaimRetentionPolicy is implemented with owner references, to the set
(whenDeleted) or to the pod that is being scaled down (whenScaled).

Source: Kubernetes, "StatefulSets" (pod identity, PersistentVolumeClaim retention).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

import msgspec

from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.meta import Object, ObjectMeta, OwnerReference, owner_reference, with_metadata
from orchestr8.api.pods.pod import PersistentVolumeClaimVolumeSource, Pod, PodTemplateSpec, Volume
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.master.controllers.workloads.revisions import REVISION_LABEL
from orchestr8.store.plan import Create, Update, Write
from orchestr8.store.view import View

POD_NAME_LABEL = "statefulset.kubernetes.io/pod-name"
POD_INDEX_LABEL = "apps.kubernetes.io/pod-index"
_NUMBERED = re.compile(r"(.*)-(0|[1-9][0-9]{0,8})")


def ordinal(stateful_set: StatefulSet, pod: Pod) -> int | None:
    """Return the pod's ordinal, or None if its name does not belong to this set."""
    match = _NUMBERED.fullmatch(pod.metadata.name)
    return int(match[2]) if match is not None and match[1] == stateful_set.metadata.name else None


def numbers(stateful_set: StatefulSet) -> range:
    """Return the desired ordinals."""
    spec = stateful_set.spec
    start = spec.ordinals.start if spec.ordinals is not None else 0
    return range(start, start + (1 if spec.replicas is None else spec.replicas))


def pod_name(stateful_set: StatefulSet, number: int) -> str:
    return f"{stateful_set.metadata.name}-{number}"


def new_pod(stateful_set: StatefulSet, number: int, template: PodTemplateSpec, revision: str) -> Pod:
    name = pod_name(stateful_set, number)
    own = {REVISION_LABEL: revision, POD_NAME_LABEL: name, POD_INDEX_LABEL: str(number)}
    metadata = ObjectMeta(
        name=name,
        namespace=stateful_set.metadata.namespace,
        labels={**template.metadata.labels, **own},
        annotations=template.metadata.annotations,
        finalizers=template.metadata.finalizers,
        owner_references=(owner_reference(stateful_set),),
    )
    spec = msgspec.structs.replace(template.spec, hostname=name, subdomain=stateful_set.spec.service_name or None)
    return apply_defaults(Pod(metadata=metadata, spec=spec))


def claims_for_pod(view: View, stateful_set: StatefulSet, number: int, pod: Pod) -> tuple[list[Write], Pod]:
    """Return the claims to create before the pod, and the pod with its volumes."""
    writes: list[Write] = []
    volumes = {volume.name: volume for volume in pod.spec.volumes}
    for template in _templates(stateful_set):
        name = _claim_name(template, stateful_set, number)
        source = PersistentVolumeClaimVolumeSource(claim_name=name)
        volumes[template.metadata.name] = Volume(name=template.metadata.name, persistent_volume_claim=source)
        if view.get(PersistentVolumeClaim, stateful_set.metadata.namespace, name) is None:
            writes.append(Create(_new_claim(template, stateful_set, name)))
    spec = msgspec.structs.replace(pod.spec, volumes=tuple(volumes.values()))
    return writes, msgspec.structs.replace(pod, spec=spec)


def retention_writes(view: View, stateful_set: StatefulSet, pods: list[Pod]) -> Iterator[Write]:
    """Yield updates for the claims whose owner references do not match the retention policy."""
    policy = stateful_set.spec.persistent_volume_claim_retention_policy
    when_deleted = policy.when_deleted if policy is not None else None
    when_scaled = policy.when_scaled if policy is not None else None
    desired_ordinals = numbers(stateful_set)
    for pod in pods:
        number = ordinal(stateful_set, pod)
        if number is None:
            continue
        owners: list[Object] = []
        if number not in desired_ordinals and when_scaled == "Delete":
            owners = [pod]
        elif when_deleted == "Delete":
            owners = [stateful_set]
        for template in _templates(stateful_set):
            name = _claim_name(template, stateful_set, number)
            claim = view.get(PersistentVolumeClaim, stateful_set.metadata.namespace, name)
            if claim is None or claim.metadata.deletion_timestamp is not None:
                continue
            others = [
                each for each in claim.metadata.owner_references if not _is_retention_owner(each, stateful_set, pod)
            ]
            references = (*others, *map(_reference, owners))
            if references != claim.metadata.owner_references:
                yield Update(with_metadata(claim, owner_references=references))


def _templates(stateful_set: StatefulSet) -> Iterable[PersistentVolumeClaim]:
    """Return the claim templates. If two have the same name, the last wins."""
    return {each.metadata.name: each for each in stateful_set.spec.volume_claim_templates}.values()


def _claim_name(template: PersistentVolumeClaim, stateful_set: StatefulSet, number: int) -> str:
    return f"{template.metadata.name}-{pod_name(stateful_set, number)}"


def _new_claim(template: PersistentVolumeClaim, stateful_set: StatefulSet, name: str) -> PersistentVolumeClaim:
    selector = stateful_set.spec.selector
    labels = {**template.metadata.labels, **(selector.match_labels if selector is not None else {})}
    claim = with_metadata(template, name=name, namespace=stateful_set.metadata.namespace, labels=labels)
    policy = stateful_set.spec.persistent_volume_claim_retention_policy
    if policy is not None and policy.when_deleted == "Delete":
        claim = with_metadata(claim, owner_references=(_reference(stateful_set),))
    return apply_defaults(claim)


def _reference(owner: Object) -> OwnerReference:
    meta = owner.metadata
    return OwnerReference(api_version=owner.api_version, kind=owner.kind, name=meta.name, uid=meta.uid)


def _is_retention_owner(reference: OwnerReference, stateful_set: StatefulSet, pod: Pod) -> bool:
    return reference.uid == stateful_set.metadata.uid or (
        reference.kind == "Pod" and reference.name == pod.metadata.name
    )
