"""The subresources that are not just a part of their object: scale, binding and eviction.

A binding assigns a pod to a node, once. An eviction, as used by drain, is a delete that respects disruption budgets. A
scale exposes a workload's replica count to clients that do not know its kind.

Source: Kubernetes API reference.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api import kinds
from orchestr8.api import patch as patches
from orchestr8.api.custom import kind as custom_kind
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.encoding import codec
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.conditions import replace_condition
from orchestr8.api.meta import DeleteOptions, Object, with_metadata
from orchestr8.api.pods.pod import Binding, Eviction, Pod, PodCondition
from orchestr8.api.validation import objects as validation
from orchestr8.api.well_known import IGNORE_REPLICATION
from orchestr8.api.workloads.replicas import Scale, new_scale
from orchestr8.errors import BadRequest, Conflict, Invalid
from orchestr8.master.apiserver.admission import managed_fields
from orchestr8.master.apiserver.admission.checks import check_custom_object
from orchestr8.master.apiserver.admission.hooks.dispatch import AdmissionHooks
from orchestr8.master.apiserver.admission.preconditions import (
    check_preconditions,
    raise_invalid,
    with_request_namespace,
)
from orchestr8.master.apiserver.admission.running_operations import check_edit
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats import bodies
from orchestr8.master.apiserver.messages import Request, Response
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.statuses import success_response
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.objects import ObjectHandler, patch_type
from orchestr8.master.apiserver.verbs.options import request_field_manager, warning_headers, write_options
from orchestr8.master.apiserver.versions.conversion import to_requested_version
from orchestr8.master.policy.disruption import spend_disruption, with_disruption_target
from orchestr8.master.volume_rules.replicated_volumes import check_volumes_allow_eviction
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds

_LEGACY_EVICTION_VERSION = "policy/v1beta1"  # sent by kubectl before 1.22; the fields are the same


class SubresourceHandler:
    def __init__(self, deps: ApiDeps, objects: ObjectHandler) -> None:
        self._deps = deps
        self._objects = objects

    async def get_scale(self, target: ResourceTarget) -> Response:
        await self._deps.store.read_barrier()
        (stored,) = await to_requested_version(self._deps, target.kind, [await writes.find_stored(self._deps, target)])
        return Response(body=codec.encode(_scale(target, stored.obj)))

    async def change_scale(self, target: ResourceTarget, request: Request) -> Response:
        """Handle PUT and PATCH on /scale.

        Only ``spec.replicas`` is used, and its field manager is recorded on the workload.
        """
        options = write_options(request.query)
        content_type = patch_type(request, target.kind) if request.method == "PATCH" else ""
        writer, force = request_field_manager(target, request, self._deps.clock.now()), request.query.flag("force")
        if content_type == patches.APPLY_PATCH:
            body = await bodies.read_config(request.body)
        else:
            body = await bodies.read_json(request.body) if content_type else await bodies.read(request)
        warnings: list[str] = []
        hooks = AdmissionHooks(self._deps, target, request.identity, options.dry_run, options.sent)

        async def decide(old: Any, view: View) -> Object:
            value = body.value
            if content_type and writer.operation != "Apply":
                current = codec.to_builtins(_scale(target, old))
                # A patch that names the workload's own kind still applies to its Scale.
                patched = bodies.as_object(patches.apply_patch(content_type, Scale, current, value))
                value = {**patched, "kind": current["kind"], "apiVersion": current["apiVersion"]}
            scale, unknown = codec.read("Scale", bodies.as_object(value))
            warnings[:] = options.unknown_field_warnings(target.kind, unknown, body.duplicates)
            check_preconditions(target, old, scale)
            before = _scale(target, old)
            if writer.operation == "Apply":
                scale = msgspec.structs.replace(before, spec=scale.spec)
            scale = await hooks.mutate("UPDATE", before, with_request_namespace(target, scale), view)
            causes = validation.validate_create(scale)
            if causes:
                raise Invalid(f'Scale "{target.name}" is invalid: {causes[0].field}: {causes[0].message}', causes)
            replicas = scale.spec.replicas or 0
            changed = old
            if replicas != before.spec.replicas:
                changed = _with_replicas(target, old, replicas)
                await check_custom_object(target, old, changed)
                check_edit(view, request.identity, old, changed)
                changed = with_metadata(changed, generation=(old.metadata.generation or 0) + 1)
            await hooks.validate("UPDATE", before, _scale(target, changed), view)
            return managed_fields.with_scaler(target, old, changed, _replicas_config(target, replicas), writer, force)  # type: ignore[no-any-return]

        written = await writes.update(self._deps, target, decide, author=request.identity.user, dry_run=options.dry_run)
        return Response(body=codec.encode(_scale(target, written.obj)), headers=warning_headers(warnings))

    async def bind(self, target: ResourceTarget, request: Request) -> Response:
        """Assign a pod to a node. Raises Conflict if the pod already has a node or is being deleted."""
        options = write_options(request.query)
        binding: Binding = codec.from_builtins("Binding", await bodies.read_object(request))
        hooks = AdmissionHooks(self._deps, target, request.identity, options.dry_run, options.sent)
        binding = await hooks.admit("CREATE", None, with_request_namespace(target, binding), self._deps.store.view())
        if not target.subresource:  # a POST to /bindings names the pod only in the body
            if not binding.metadata.name:
                raise Invalid("metadata.name: Required value: the pod to bind")
            target = ResourceTarget(kinds.by_class(Pod), target.namespace, binding.metadata.name, "binding")
        node = binding.target.name
        if not node or binding.target.kind not in (None, "", "Node"):
            raise Invalid("target.name: Required value: the node to bind the pod to")
        if binding.metadata.name and binding.metadata.name != target.name:
            raise BadRequest(f"the binding is for {binding.metadata.name}, but the URL names {target.name}")
        now = to_seconds(self._deps.clock.now())

        def decide(pod: Any, view: View) -> Object:
            check_preconditions(target, pod, binding)
            if pod.metadata.deletion_timestamp is not None:
                raise Conflict(f"pod {target.name} is being deleted, cannot be assigned to a node")
            if pod.spec.node_name:
                raise Conflict(f"pod {target.name} is already assigned to node {pod.spec.node_name}")
            bound = with_binding_metadata(_bind_to_node(pod, node, now), binding)
            raise_invalid(target, target.name, validation.validate_mutation(pod, bound))
            return bound

        await writes.update(self._deps, target, decide, author=request.identity.user, dry_run=options.dry_run)
        return success_response(code=201)

    async def evict(self, target: ResourceTarget, request: Request) -> Response:
        """Delete a pod. Raises TooManyRequests if a disruption budget or a replicated volume currently forbids it."""
        options = write_options(request.query)
        body = await bodies.read_object(request)
        if body.get("apiVersion") == _LEGACY_EVICTION_VERSION:
            body = {**body, "apiVersion": Eviction().api_version}
        eviction: Eviction = codec.from_builtins("Eviction", body)
        if eviction.metadata.name and eviction.metadata.name != target.name:
            raise BadRequest(f"the eviction is for {eviction.metadata.name}, but the URL names {target.name}")
        dry_run = options.dry_run or bool(eviction.delete_options and eviction.delete_options.dry_run)
        hooks = AdmissionHooks(self._deps, target, request.identity, dry_run, options.sent)
        eviction = await hooks.admit("CREATE", None, with_request_namespace(target, eviction), self._deps.store.view())
        delete_options = eviction.delete_options or DeleteOptions()
        pod = ResourceTarget(target.kind, target.namespace, target.name)
        now = self._deps.clock.now()

        def with_condition(old: Any) -> Any:
            if old.metadata.deletion_timestamp is not None:
                return old
            return with_disruption_target(old, "EvictionByEvictionAPI", "Eviction API: evicting", now)

        def spend(old: Any, view: View) -> tuple[Object, ...]:
            if eviction.metadata.annotations.get(IGNORE_REPLICATION) != "true":
                check_volumes_allow_eviction(view, old)
            return spend_disruption(view, old, now) if old.metadata.deletion_timestamp is None else ()

        dry_run = dry_run or bool(delete_options.dry_run)
        await self._objects.delete_object(
            pod,
            delete_options,
            request.identity,
            dry_run=dry_run,
            with_hooks=False,
            prepare=with_condition,
            spend=spend,
        )
        return success_response(code=201)


def _scale(target: ResourceTarget, obj: Any) -> Scale:
    return custom_kind.scale_of(target.kind, obj) if isinstance(target.kind, CustomKind) else scale_of(obj)


def _with_replicas(target: ResourceTarget, obj: Any, replicas: int) -> Any:
    if isinstance(target.kind, CustomKind):
        return custom_kind.with_replicas(target.kind, obj, replicas)
    return msgspec.structs.replace(obj, spec=msgspec.structs.replace(obj.spec, replicas=replicas))


def _replicas_config(target: ResourceTarget, replicas: int) -> dict[str, Any]:
    """Return a partial workload that contains only the replica count."""
    if isinstance(target.kind, CustomKind):
        return custom_kind.with_replicas(target.kind, CustomObject(), replicas).content
    return {"spec": {"replicas": replicas}}


def scale_of(workload: Any) -> Scale:
    """Return the Scale of a built-in workload."""
    return new_scale(
        workload.metadata,
        desired=workload.spec.replicas or 0,
        current=workload.status.replicas or 0,
        selector=str(selectors.from_workload(workload.spec.selector)) or None,
    )


def with_binding_metadata(pod: Pod, binding: Binding) -> Pod:
    """Copy a binding's annotations to its pod. Webhooks use them to tell the pod about its node."""
    return with_metadata(pod, annotations={**pod.metadata.annotations, **binding.metadata.annotations})


def _bind_to_node(pod: Pod, node: str, now: Any) -> Pod:
    scheduled = PodCondition(type="PodScheduled", status="True", last_transition_time=now)
    placed = msgspec.structs.replace(
        pod,
        spec=msgspec.structs.replace(pod.spec, node_name=node),
        status=msgspec.structs.replace(pod.status, conditions=replace_condition(pod.status.conditions, scheduled)),
    )
    return with_metadata(placed, generation=(pod.metadata.generation or 0) + 1)
