"""Find the objects that pods need in order to start, so that a sync does not prune them. Pure."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

import msgspec

from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.pods.pod import Pod, PodSpec
from orchestr8.api.storage.csi_volume import csi_source
from orchestr8.api.workloads.stateful import ControllerRevision
from orchestr8.master.nodes.assignments import referenced_objects
from orchestr8.store.command import Key
from orchestr8.store.view import View

KINDS = frozenset(
    {"ConfigMap", "Secret", "ServiceAccount", "ResourceClaim", "ResourceClaimTemplate", "PriorityClass", "RuntimeClass"}
)
_SCALED_KINDS = ("ReplicaSet", "ReplicationController", "Deployment", "StatefulSet")
_POD_KINDS = (*_SCALED_KINDS, "DaemonSet", "CronJob", "Job", "Pod")


def find_users(view: View, namespace: str | None) -> Iterator[dict[Key, str]]:
    """Yield the objects that each pod or workload refers to, with its name, such as ``pod/web``."""
    # The caller may yield to other tasks between two objects, and a pod must not slip between two lists.
    for stored in [each for kind in _POD_KINDS for each in view.stored_list(kind, namespace)]:
        keys = (key for spec in _pod_specs(view, stored.obj) for key in _references(stored.key.namespace, spec))
        yield dict.fromkeys(keys, f"{stored.key.kind.lower()}/{stored.name}")


def startable_specs(view: View, namespace: str) -> Iterator[tuple[str, PodSpec]]:
    """Yield the name and spec of each workload, even if it is scaled to zero, and then of the objects that they own."""
    stored = [each for kind in _POD_KINDS for each in view.stored_list(kind, namespace)]
    for each in sorted(stored, key=lambda it: bool(it.obj.metadata.owner_references)):
        obj: Any = each.obj
        is_stopped = obj.kind in ("Deployment", "StatefulSet") and obj.spec.replicas == 0
        for spec in [obj.spec.template.spec] if is_stopped else _pod_specs(view, obj):
            yield f"{obj.kind.lower()}/{each.name}", spec


def _pod_specs(view: View, obj: Any) -> Iterator[PodSpec]:
    """Yield the specs from which the object can still start a container."""
    if obj.kind == "Pod":
        if obj.status.phase not in ("Succeeded", "Failed"):
            yield obj.spec
        return
    is_finished = obj.kind == "Job" and (has_condition(obj, "Complete") or has_condition(obj, "Failed"))
    if is_finished or obj.metadata.deletion_timestamp or (obj.kind in _SCALED_KINDS and obj.spec.replicas == 0):
        return
    if template := (obj.spec.job_template if obj.kind == "CronJob" else obj).spec.template:
        yield template.spec
    if obj.kind == "StatefulSet":  # it recreates the pods below its partition from the previous revision
        revision = view.get(ControllerRevision, obj.metadata.namespace, obj.status.current_revision or "")
        with contextlib.suppress(LookupError, TypeError, msgspec.ValidationError):  # users can write any data
            yield from [msgspec.convert(revision.data["spec"]["template"]["spec"], PodSpec)] if revision else ()


def _references(namespace: str, spec: PodSpec) -> Iterator[Key]:
    yield from referenced_objects(Pod(metadata=ObjectMeta(namespace=namespace), spec=spec))
    yield Key("ServiceAccount", namespace, spec.service_account_name or "default")
    yield Key("PriorityClass", "", spec.priority_class_name or "")
    yield Key("RuntimeClass", "", spec.runtime_class_name or "")
    for claim in spec.resource_claims:
        yield Key("ResourceClaimTemplate", namespace, claim.resource_claim_template_name or "")
    for source in (csi_source(volume.csi) for volume in spec.volumes if volume.csi is not None):
        if source is not None and source.node_publish_secret_ref is not None:
            yield Key("Secret", namespace, source.node_publish_secret_ref.name or "")
