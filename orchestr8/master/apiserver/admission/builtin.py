"""Built-in defaulting and validation, which run before and after the mutating webhooks and policies (chain.py).

An object is first prepared: it gets the server-owned fields, values from the cluster state, and defaults. It is then
validated, and every error names its field. The server-owned fields (uid, creationTimestamp, generation,
deletionTimestamp) are set here, never by clients.

``spec`` and ``status`` are written separately. Creating or updating the object ignores its status; a status update
ignores everything else, except what status_updates.py allows.

Source: Kubernetes API conventions, "Metadata", "Spec and Status".
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec

from orchestr8.api import application
from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.apply.status_updates import with_metadata_of_status_update
from orchestr8.api.cluster.node import Node, default_node
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.custom.object import CustomObject, with_status
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults, carry_over
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.network.ingress import DEFAULT_CLASS, OLD_CLASS, Ingress, IngressClass
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.api.network.service_validation import default_service_status
from orchestr8.api.pods.app_armor import spec_with_annotated_profiles
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.resize import resized
from orchestr8.api.pods.status import PodCondition
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume, StorageClass, class_of
from orchestr8.api.validation import objects
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.replication_controller import PodTemplate
from orchestr8.api.workloads.stored_templates import keep_stored_templates
from orchestr8.errors import BadRequest, Cause, Forbidden
from orchestr8.master.apiserver.admission.application_rollbacks import check_suits_data, with_deploy_options
from orchestr8.master.apiserver.admission.applications import admit_application
from orchestr8.master.apiserver.admission.certificates import DECISIONS, with_requester
from orchestr8.master.apiserver.admission.checks import check
from orchestr8.master.apiserver.admission.context import AdmissionContext, AdmissionRequest, Admitted
from orchestr8.master.apiserver.admission.escalation import check_no_escalation
from orchestr8.master.apiserver.admission.host_names import with_host_approvals
from orchestr8.master.apiserver.admission.imports import check_causes, import_warnings, is_trusted_import
from orchestr8.master.apiserver.admission.operations import with_operation_requester
from orchestr8.master.apiserver.admission.owners import with_distinct_owners
from orchestr8.master.apiserver.admission.preconditions import (
    check_not_terminating,
    check_preconditions,
    keep_server_fields,
    raise_invalid,
    with_request_namespace,
)
from orchestr8.master.apiserver.admission.size_limit import too_complex, too_large
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.versions.local_conversion import fit_to_schema
from orchestr8.master.controllers.network import service_addresses
from orchestr8.master.policy import pod_admission
from orchestr8.master.volume_rules.matching import awaits_class, default_class, with_class
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

_GENERATE_NAME_CHARS = 58  # 63 characters with the random suffix
_GATED = PodCondition(
    type="PodScheduled",
    status="False",
    reason="SchedulingGated",
    message="Scheduling is blocked due to non-empty scheduling gates",
)


def prepare_create(target: ResourceTarget, obj: Any, view: View, context: AdmissionContext) -> Any:
    """Fill in a new object's server-owned fields, values from the cluster state, and defaults.

    Raises BadRequest, or Forbidden for a problem with the namespace or service account. Safe to call again after a
    webhook or policy has mutated the object.
    """
    obj = with_request_namespace(target, obj)
    meta = obj.metadata
    raise_invalid(target, meta.name, too_large(obj, codec.size(obj)))  # check before defaulting makes it larger
    if (meta.resource_version or "").isdecimal() and (meta.resource_version or "").strip("0"):
        raise BadRequest("metadata.resourceVersion: should not be set on objects to be created")
    check_not_terminating(view, target, meta.name)
    name = meta.name
    if not name and meta.generate_name:
        name = meta.generate_name[:_GENERATE_NAME_CHARS] + context.names.suffix()
    obj = with_metadata(
        obj,
        name=name,
        uid=context.names.uid(),
        creation_timestamp=to_seconds(context.now),
        deletion_timestamp=None,
        deletion_grace_period_seconds=None,
        resource_version=None,
        generation=1 if target.kind.generation else None,
        self_link=None,
    )
    if target.kind.subresource("status") is not None and not isinstance(obj, Node):  # a node supplies its own status
        obj = with_status(obj, None if isinstance(obj, CustomObject) else type(obj.status)())
    obj = apply_defaults(_fill_from_cluster(with_requester(obj, context.identity), view))
    if isinstance(target.kind, CustomKind) and _has_default_status(target.kind):
        obj = fit_to_schema(target.kind, obj)
    elif isinstance(obj, PersistentVolume):
        status = msgspec.structs.replace(obj.status, last_phase_transition_time=to_seconds(context.now))
        obj = with_status(obj, status)
    elif isinstance(obj, Pod):
        obj = msgspec.structs.replace(obj, spec=spec_with_annotated_profiles(obj))
        obj = pod_admission.apply_admission(obj, view, context.eviction_seconds)
        if obj.spec.scheduling_gates:
            gated = msgspec.structs.replace(_GATED, last_transition_time=to_seconds(context.now))
            obj = with_status(obj, msgspec.structs.replace(obj.status, conditions=(gated,)))
    return obj


async def check_create(target: ResourceTarget, obj: Any, view: View, context: AdmissionContext) -> Admitted:
    """Validate a prepared object and return the object to store. Raises Forbidden or Invalid."""
    distinct = with_distinct_owners(obj)
    obj = with_host_approvals(None, distinct.obj, context.identity, view)
    size_bytes = codec.size(obj)
    is_import, excesses = is_trusted_import(context, view), too_complex(None, obj, size_bytes)
    raise_invalid(target, obj.metadata.name, () if is_import else excesses)

    def check_fields() -> tuple[Cause, ...]:
        return (*objects.validate_create(obj), *too_large(obj, size_bytes))

    causes = await run_in_thread_if_large(size_bytes, check_fields)
    tolerated = (*import_warnings(excesses), *await check_causes(target, obj, causes, is_import=is_import))
    request = AdmissionRequest("CREATE", target, None, obj, view, context)
    warnings = (*distinct.warnings, *tolerated, *check(request))
    await check_no_escalation(request)
    obj = with_operation_requester(request)
    if target.kind.name == application.STORED_KIND:
        obj = admit_application(request, obj)
    if isinstance(obj, Service):
        obj = service_addresses.allocate(obj, view, context.current_ranges(view))
    return Admitted(obj, warnings)


def prepare_update(target: ResourceTarget, old: Any, new: Any) -> Any:
    """Build the updated object from the request. Like ``prepare_create``, it is safe to call again.

    Raises BadRequest, or Conflict if the UID or resourceVersion differs from the stored one.
    """
    new = with_request_namespace(target, new)
    check_preconditions(target, old, new)
    raise_invalid(target, target.name, too_large(new, codec.size(new)))
    if target.subresource == "status":
        old = with_metadata_of_status_update(target.kind, old, new)
        if isinstance(old, CertificateSigningRequest):
            new = _with_stored_decision(old, new)
        elif isinstance(new, Service):
            new = default_service_status(new)
        elif isinstance(new, Node):
            new = default_node(new)
        return with_status(old, new.status)
    if target.subresource == "finalize":
        return msgspec.structs.replace(old, spec=msgspec.structs.replace(old.spec, finalizers=new.spec.finalizers))
    if target.subresource == "ephemeralcontainers":
        spec = msgspec.structs.replace(old.spec, ephemeral_containers=new.spec.ephemeral_containers)
        return apply_defaults(msgspec.structs.replace(old, spec=spec))
    if target.subresource == "resize":
        return apply_defaults(resized(old, new))
    return keep_stored_templates(old, apply_defaults(carry_over(old, keep_server_fields(target, old, new))))


async def check_update(target: ResourceTarget, old: Any, new: Any, view: View, context: AdmissionContext) -> Admitted:
    """Validate a prepared update and return the object to store (``old`` if unchanged). Raises Invalid."""
    distinct = Admitted(new) if target.subresource else with_distinct_owners(new)
    check_suits_data(old, new, context.identity, view)
    kept = with_deploy_options(old, distinct.obj, context.identity, view)
    new = with_host_approvals(old, kept.obj, context.identity, view)
    if new == old:
        return Admitted(old, distinct.warnings)
    size_bytes = codec.size(new)
    is_import, excesses = is_trusted_import(context, view), too_complex(old, new, size_bytes)
    raise_invalid(target, target.name, () if is_import else excesses)
    causes = await run_in_thread_if_large(size_bytes, partial(_check_changed, target.subresource, old, new, size_bytes))
    tolerated = (*import_warnings(excesses), *await check_causes(target, new, causes, is_import=is_import))
    request = AdmissionRequest("UPDATE", target, old, new, view, context)
    warnings = (*distinct.warnings, *kept.warnings, *tolerated, *check(request))
    await check_no_escalation(request)
    if isinstance(new, Service) and not target.subresource:
        new = service_addresses.allocate(new, view, context.current_ranges(view))
    if old.metadata.generation is not None and _generation_content(target, new) != _generation_content(target, old):
        new = with_metadata(new, generation=old.metadata.generation + 1)
    if target.kind.name == application.STORED_KIND:
        new = admit_application(request, new)
    return Admitted(new, warnings)


def _has_default_status(kind: CustomKind) -> bool:
    status = kind.schema.properties.get("status")
    return status is not None and status.default is not None


def _with_stored_decision(old: CertificateSigningRequest, new: CertificateSigningRequest) -> CertificateSigningRequest:
    """Return ``new`` with the stored approval or denial, which a signer may have repeated with different text."""
    decided = {each.type: each for each in old.status.conditions if each.type in DECISIONS}
    conditions = tuple(decided.get(each.type, each) for each in new.status.conditions)
    return msgspec.structs.replace(new, status=msgspec.structs.replace(new.status, conditions=conditions))


def _check_changed(subresource: str, old: Any, new: Any, size_bytes: int) -> tuple[Cause, ...]:
    if subresource == "ephemeralcontainers":
        causes = objects.validate_ephemeral_containers(old, new)
    elif subresource == "resize":
        causes = objects.validate_resize(old, new)
    else:
        causes = objects.validate_update(old, new)
    return (*causes, *too_large(new, size_bytes))


def _generation_content(target: ResourceTarget, obj: Any) -> Any:
    """Return the parts of an object whose changes increment metadata.generation."""
    if isinstance(obj, Deployment) and not target.subresource:
        return obj.spec, obj.metadata.annotations  # the annotations are copied to its ReplicaSet
    if isinstance(obj, EndpointSlice):
        return obj.endpoints, obj.ports, obj.metadata.labels
    if isinstance(obj, PodTemplate):
        return obj.template
    if not isinstance(obj, CustomObject):
        return _spec(obj)
    return with_status(obj, None).content if target.kind.subresource("status") is not None else obj.content


def _spec(obj: Object) -> Any:
    return getattr(obj, "spec", None)


def _fill_from_cluster(obj: Any, view: View) -> Any:
    """Fill in omitted fields from the cluster state, before defaulting.

    Raises Forbidden if the object references something that does not exist.
    """
    step = _FILL_STEPS.get(type(obj))
    return obj if step is None else step(obj, view)


def _with_service_account(pod: Pod, view: View) -> Pod:
    if problem := pod_admission.missing_account(pod.spec, pod.metadata.namespace, view):
        raise Forbidden(f'pods "{pod.metadata.name}" is forbidden: {problem}')
    return pod_admission.with_service_account(pod, view)


def _with_storage_class(claim: PersistentVolumeClaim, view: View) -> PersistentVolumeClaim:
    """Set the default storage class if the claim names none. An empty name explicitly means no class."""
    default = default_class(view.list(StorageClass)) if class_of(claim) is None else None
    return claim if default is None or awaits_class(claim, default) else with_class(claim, default.metadata.name)


def _with_ingress_class(ingress: Ingress, view: View) -> Ingress:
    """Set the default class on an Ingress that names none. If there are several defaults, the newest wins.

    Source: Kubernetes, "Ingress".
    """
    if ingress.spec.ingress_class_name is not None or OLD_CLASS in ingress.metadata.annotations:
        return ingress
    defaults = [each for each in view.list(IngressClass) if each.metadata.annotations.get(DEFAULT_CLASS) == "true"]
    if not defaults:
        return ingress
    newest = max(defaults, key=lambda each: (str(each.metadata.creation_timestamp or ""), each.metadata.name))
    spec = msgspec.structs.replace(ingress.spec, ingress_class_name=newest.metadata.name)
    return msgspec.structs.replace(ingress, spec=spec)


_FILL_STEPS: dict[type[Any], Callable[[Any, View], Any]] = {
    Ingress: _with_ingress_class,
    PersistentVolumeClaim: _with_storage_class,
    Pod: _with_service_account,
}
