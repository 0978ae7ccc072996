"""Create pods' ResourceClaims from their templates, and release the claims when the pods finish. Pure.

The scheduler normally allocates and reserves claims. This controller only reserves an already allocated claim for a pod
that sets its own nodeName. Source: Kubernetes, "Dynamic Resource Allocation".
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from orchestr8.api.devices import pod_claims
from orchestr8.api.devices.claims import (
    ResourceClaim,
    ResourceClaimConsumerReference,
    ResourceClaimStatus,
    ResourceClaimTemplate,
)
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, controller_of, owner_reference, without_finalizer
from orchestr8.api.pods.device_claims import PodResourceClaimStatus
from orchestr8.api.pods.pod import Pod
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.object_state import is_active
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, PlannedEvent, Remove, Update, UpdateStatus, Write
from orchestr8.store.view import Change, View

WATCHED_KINDS = ("Pod", "ResourceClaim", "ResourceClaimTemplate")
_NAME_IN_POD = "resource.kubernetes.io/pod-claim-name"
_PREFIX_CHARS = 57  # with a hyphen and five characters, the name fits in a DNS label


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one pod or one ResourceClaim."""
    if key.kind == "Pod":
        pod = view.get(Pod, key.namespace, key.name)
        return _reconcile_pod(view, pod) if pod is not None and is_active(pod) else NOTHING
    claim = view.get(ResourceClaim, key.namespace, key.name)
    return _reconcile_claim(view, claim) if claim is not None else NOTHING


def affected(changed: Change, view: View) -> Iterator[Key]:
    last = changed.after or changed.before
    obj = last.obj if last is not None else None
    namespace = changed.key.namespace
    if isinstance(obj, Pod):
        if obj.spec.resource_claims:
            yield changed.key
            if changed.after is None or _is_done(obj):
                yield from (Key("ResourceClaim", namespace, name) for name in pod_claims.claim_names(obj).values())
    elif isinstance(obj, ResourceClaim):
        yield changed.key
        owner = controller_of(obj)
        if owner is not None and owner.kind == "Pod":
            yield Key("Pod", namespace, owner.name)
        elif obj.status.allocation is not None:
            yield from (key_of(pod) for pod in _waiting_pods(view, namespace) if pod.spec.node_name)
    elif changed.before is None:
        yield from map(key_of, _waiting_pods(view, namespace))


def all_keys(view: View) -> Iterator[Key]:
    yield from (stored.key for stored in view.stored_list("ResourceClaim"))
    if view.count("ResourceClaim") or view.count("ResourceClaimTemplate"):
        yield from map(key_of, _waiting_pods(view, None))


def _waiting_pods(view: View, namespace: str | None) -> Iterator[Pod]:
    pods = view.list(Pod, namespace)
    return (pod for pod in pods if pod.spec.resource_claims and pod.status.phase in (None, "Pending"))


def _is_done(pod: Pod) -> bool:
    """Return whether the pod will never run a container again."""
    return pod.has_finished or (pod.metadata.deletion_timestamp is not None and not pod.spec.node_name)


def _reconcile_pod(view: View, pod: Pod) -> Plan:
    namespace, names = pod.metadata.namespace, pod_claims.claim_names(pod)
    writes: dict[str, Write] = {}  # keyed by claim, because a pod can reference one twice
    created: list[PodResourceClaimStatus] = []
    events: list[PlannedEvent] = []
    for use in (each for each in pod.spec.resource_claims if each.name in names):
        name = names[use.name] or _own_claim_name(pod, use.name)
        claim = view.get(ResourceClaim, namespace, name)
        if claim is None and use.resource_claim_template_name:
            template = view.get(ResourceClaimTemplate, namespace, use.resource_claim_template_name)
            if template is None:
                message = (
                    f'PodResourceClaim {use.name}: resource claim template "{use.resource_claim_template_name}":'
                    f' resourceclaimtemplate.resource.k8s.io "{use.resource_claim_template_name}" not found'
                )
                events.append(PlannedEvent(pod, "Warning", "FailedResourceClaimCreation", message))
                continue
            writes[name] = Create(_claim_from_template(template, name, pod, use.name))
        elif claim is not None and pod.spec.node_name and _can_reserve(pod, use.name, claim):
            writes[name] = UpdateStatus(pod_claims.reserved_for(claim, pod))
        if not names[use.name]:
            created.append(PodResourceClaimStatus(name=use.name, resource_claim_name=name))
    status = change(pod.status, resource_claim_statuses=(*pod.status.resource_claim_statuses, *created))
    status_writes = (UpdateStatus(change(pod, status=status)),) if created else ()
    return Plan((*writes.values(), *status_writes), tuple(events))


def _can_reserve(pod: Pod, own_name: str, claim: ResourceClaim) -> bool:
    return (
        claim.status.allocation is not None
        and not pod_claims.is_reserved_for(claim, pod)
        and not pod_claims.why_unusable(pod, own_name, claim)
    )


def _own_claim_name(pod: Pod, own_name: str) -> str:
    """Return a name that looks generated but is derived from the pod, so that a claim is never created twice."""
    suffix = hashlib.sha256(f"{pod.metadata.uid}/{own_name}".encode()).hexdigest()[:5]
    return f"{f'{pod.metadata.name}-{own_name}'[:_PREFIX_CHARS].rstrip('.-')}-{suffix}"


def _claim_from_template(template: ResourceClaimTemplate, name: str, pod: Pod, own_name: str) -> ResourceClaim:
    metadata = ObjectMeta(
        name=name,
        namespace=pod.metadata.namespace,
        labels=template.spec.metadata.labels,
        annotations={**template.spec.metadata.annotations, _NAME_IN_POD: own_name},
        owner_references=(owner_reference(pod),),
    )
    return ResourceClaim(metadata=metadata, spec=template.spec.spec)


def _reconcile_claim(view: View, claim: ResourceClaim) -> Plan:
    meta, before = claim.metadata, claim.status.reserved_for
    users = tuple(user for user in before if _may_use(view, meta.namespace, user))
    is_deleted = meta.deletion_timestamp is not None
    # Keep an allocated claim that has never been reserved, because another scheduler may be about to reserve it.
    if not users and (before or is_deleted) and pod_claims.PROTECTION in meta.finalizers:
        freed = without_finalizer(change(claim, status=ResourceClaimStatus()), pod_claims.PROTECTION)
        return Plan((Update(freed),))
    if users != before:
        return Plan((UpdateStatus(change(claim, status=change(claim.status, reserved_for=users))),))
    owner = controller_of(claim)
    if users or is_deleted or owner is None or owner.kind != "Pod":
        return NOTHING
    pod = view.get(Pod, meta.namespace, owner.name)  # if the pod is gone, the garbage collector deletes the claim
    return Plan((Remove(claim),)) if pod is not None and pod.metadata.uid == owner.uid and _is_done(pod) else NOTHING


def _may_use(view: View, namespace: str, user: ResourceClaimConsumerReference) -> bool:
    if user.api_group or user.resource != "pods":
        return True
    pod = view.get(Pod, namespace, user.name)
    return pod is not None and pod.metadata.uid == user.uid and not _is_done(pod)
