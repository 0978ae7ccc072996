"""Get, create, update, patch, delete and deletecollection for stored objects, including /status and /finalize.

admission/ and api.deletion decide what is written, and writes.py stores it. Lists are in lists.py, watches in watch.py,
and the other subresources in subresources.py.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8.api import application
from orchestr8.api import patch as patches
from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.custom.kind import CustomKind
from orchestr8.api.encoding import codec
from orchestr8.api.fields import change
from orchestr8.api.machinery import deletion
from orchestr8.api.machinery.deletion import MarkedForDeletion
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import DeleteOptions, ListMeta, Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.jobs import Job
from orchestr8.errors import AlreadyExists, Conflict, NotFound, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.admission import cluster_settings, managed_fields
from orchestr8.master.apiserver.admission.applications import admit_deletion
from orchestr8.master.apiserver.admission.chain import AdmissionChain
from orchestr8.master.apiserver.admission.context import AdmissionContext
from orchestr8.master.apiserver.admission.hooks.dispatch import AdmissionHooks
from orchestr8.master.apiserver.admission.preconditions import check_deletable
from orchestr8.master.apiserver.admission.unclaimed_files import check_keeps_files
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.executor import run_fairly
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.formats import bodies, tables
from orchestr8.master.apiserver.formats.node_roles import with_node_roles
from orchestr8.master.apiserver.messages import HttpError, Request, Response
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.statuses import StatusSubject, success_response
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.node_leases import find_lease
from orchestr8.master.apiserver.verbs.options import (
    WriteOptions,
    delete_options,
    request_field_manager,
    warning_headers,
    write_options,
)
from orchestr8.master.apiserver.verbs.selection import catch_up, parse_revision, parse_selection
from orchestr8.master.apiserver.verbs.writes import REMOVED, ChargedWrite, Removed, Written
from orchestr8.master.apiserver.versions import conversion, local_conversion
from orchestr8.master.controllers.network.service_ranges import ServiceRanges
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_CONCURRENT_DELETES = 32
_ORPHANED_PODS_WARNING = (
    "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set"
    " propagationPolicy=Orphan to suppress this warning"
)

# DELETE returns the object itself for these kinds, and a Status for all others. Source: Kubernetes.
_RETURNED_WHEN_DELETED = frozenset(
    {
        "CSIDriver",
        "CSINode",
        "DeviceClass",
        "DeviceTaintRule",
        "PersistentVolume",
        "PersistentVolumeClaim",
        "Pod",
        "PodTemplate",
        "ResourceClaim",
        "ResourceClaimTemplate",
        "ResourceQuota",
        "ResourceSlice",
        "Service",
        "ServiceAccount",
        "StorageClass",
        "VolumeAttachment",
        "VolumeAttributesClass",
    }
)


class ObjectHandler:
    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._ranges = ServiceRanges.parse(deps.service_cidr, deps.node_port_range, deps.cluster_cidr)

    async def get(self, target: ResourceTarget, request: Request) -> Response:
        """Return an object. The read is linearizable, or served from local state with ``resourceVersion=0``."""
        revision = request.query.text("resourceVersion")
        if revision:
            await catch_up(self._deps.store, parse_revision(revision))
        else:
            await self._deps.store.read_barrier()
        view = self._deps.store.view()
        current = view.stored(*target.key) or find_lease(self._deps, view, target.key)
        if current is None:
            raise NotFound(f'{target.resource} "{target.name}" not found')
        (stored,) = await conversion.to_requested_version(self._deps, target.kind, [current])
        form = tables.requested_table(request)
        if form is None:
            return Response(body=stored.json)
        meta = ListMeta(resource_version=str(stored.revision))
        kind = with_node_roles(target.kind, self._deps.is_master)
        table = tables.table(kind, [stored.obj], meta, form, self._deps.clock.now())
        return Response(body=table, content_type=form.content_type)

    async def create(self, target: ResourceTarget, request: Request) -> Response:
        """Create an object. The ClusterSettings always exist, so creating them sets their initial values."""
        options = write_options(request.query)
        body = await bodies.read(request)
        writer = request_field_manager(target, request, self._deps.clock.now())

        def read() -> tuple[Any, Any, list[str]]:
            obj, unknown = local_conversion.read_request_object(target, bodies.as_object(body.value))
            return (
                obj,
                managed_fields.with_creator(target, obj, writer),
                options.unknown_field_warnings(target.kind, unknown, body.duplicates),
            )

        obj, new, warnings = await run_in_thread_if_large(len(request.body), read)
        try:
            return await self._create(target, request, options, warnings, new)
        except AlreadyExists:
            if not isinstance(obj, ClusterSettings):
                raise
        existing = msgspec.structs.replace(target, name=obj.metadata.name)
        set_values = _propose_in_thread(request, partial(cluster_settings.create_settings, sent=obj))
        response = await self._change(existing, request, options, warnings, set_values)
        return msgspec.structs.replace(response, status=201)

    async def _create(
        self, target: ResourceTarget, request: Request, options: WriteOptions, warnings: list[str], obj: Object
    ) -> Response:
        is_import = request.query.flag("import")
        chain = self._admission(target, request.identity, options.dry_run, options.sent, is_import=is_import)
        admission_warnings: set[str] = set()

        async def admit(view: View) -> Object:
            admitted = await chain.create(obj, view)
            admission_warnings.update(admitted.warnings)
            return admitted.obj  # type: ignore[no-any-return]

        written = await writes.create(self._deps, target, admit, author=request.identity.user, dry_run=options.dry_run)
        return Response(201, written.json, headers=warning_headers(sorted({*warnings, *admission_warnings})))

    async def update(self, target: ResourceTarget, request: Request) -> Response:
        options = write_options(request.query)
        body = await bodies.read(request)
        new, unknown = await run_in_thread_if_large(
            len(request.body), lambda: local_conversion.read_request_object(target, bodies.as_object(body.value))
        )
        warnings = options.unknown_field_warnings(target.kind, unknown, body.duplicates)

        async def propose(old: Object) -> Object:
            return new  # type: ignore[no-any-return]

        return await self._change(target, request, options, warnings, propose)

    async def patch(self, target: ResourceTarget, request: Request) -> Response:
        options = write_options(request.query)
        content_type = patch_type(request, target.kind)
        if content_type == patches.APPLY_PATCH:
            return await self._apply(target, request, options)
        body = await bodies.read_json(request.body)
        mentions_managers = b"managedFields" in request.body  # if not, skip their round trip through JSON
        warnings: set[str] = set()

        def propose(old: Object) -> Object:
            if not mentions_managers:
                old = with_metadata(old, managed_fields=())
            new, unknown = local_conversion.read_patched(target, old, content_type, body.value)
            warnings.update(options.unknown_field_warnings(target.kind, unknown, body.duplicates))
            return new  # type: ignore[no-any-return]

        return await self._change(target, request, options, warnings, _propose_in_thread(request, propose))

    async def _apply(self, target: ResourceTarget, request: Request, options: WriteOptions) -> Response:
        """Handle server-side apply, which creates the object if it does not exist."""
        writer = request_field_manager(target, request, self._deps.clock.now())
        force = request.query.flag("force")
        body = await bodies.read_config(request.body)
        config = bodies.as_object(body.value)
        await run_in_thread_if_large(len(request.body), lambda: managed_fields.check_config(target, config))
        config = local_conversion.to_stored_config(target, config)
        warnings = options.applied_duplicate_warnings(target.kind, body)

        propose = _propose_in_thread(
            request, lambda old: managed_fields.apply_config(target, old, config, writer, force)
        )
        try:
            return await self._change(target, request, options, warnings, propose, config.get("spec"))
        except NotFound:
            if target.subresource:
                raise
        new = await propose(None)
        if new.metadata.uid:
            raise Conflict(
                f'Operation cannot be fulfilled on {target.resource} "{target.name}": uid mismatch: the provided '
                f"object specified uid {new.metadata.uid}, and no existing object was found"
            )
        kind = target.kind
        attributes = Attributes("create", kind.group, kind.plural, namespace=target.namespace, name=target.name)
        authorization.check(request.identity, attributes, self._deps.store.view())
        try:
            return await self._create(target, request, options, warnings, with_metadata(new, name=target.name))
        except AlreadyExists:  # another client created it in the meantime
            return await self._change(target, request, options, warnings, propose, config.get("spec"))

    async def delete(self, target: ResourceTarget, request: Request) -> Response:
        options, dry_run = await delete_options(request)
        written = await self.delete_object(target, options, request.identity, dry_run=dry_run)
        if written.gone and target.kind.kind not in _RETURNED_WHEN_DELETED:
            return success_response(
                StatusSubject(target.name, target.kind.group, target.kind.plural, written.obj.metadata.uid)
            )
        if written.gone and isinstance(written.obj, Pod):
            return Response(body=await writes.encode_object(deletion.mark(written.obj, 0, self._deps.clock.now())))
        has_no_policy = options.propagation_policy is None and options.orphan_dependents is None
        warnings = [_ORPHANED_PODS_WARNING] if has_no_policy and isinstance(written.obj, Job) else []
        return Response(body=written.json, headers=warning_headers(warnings))

    async def delete_object(
        self,
        target: ResourceTarget,
        options: DeleteOptions,
        identity: Identity,
        *,
        dry_run: bool = False,
        with_hooks: bool = True,
        prepare: Callable[[Any], Any] = lambda old: old,
        spend: Callable[[Any, View], tuple[Object, ...]] = lambda old, view: (),
    ) -> Written:
        """Delete one object. Raises NotFound, Conflict, Forbidden or Invalid.

        ``prepare(old)`` returns the object's final state. ``spend(old, view)`` returns the objects that the deletion is
        charged to, as in ``ChargedWrite``. ``with_hooks`` is False if webhooks and policies have seen another request.
        """
        check_deletable(target)
        deletion.propagation(options)
        chain = self._admission(target, identity, dry_run, codec.to_builtins(options))
        replaced: list[ClusterSettings] = []  # the last entry is the deleted object

        async def decide(old: Any, view: View) -> Object | Removed | ChargedWrite:
            await chain.delete(old, view, with_hooks=with_hooks)
            effective = (
                change(options, propagation_policy="Orphan") if deletion.orphans_by_default(old, options) else options
            )
            final = prepare(old)
            if target.kind.name == application.STORED_KIND and deletion.propagation(options) != "Orphan":
                final = admit_deletion(final, view, chain.context)
            outcome = deletion.delete(final, effective, chain.context.now)
            if not isinstance(outcome, MarkedForDeletion) and isinstance(old, ClusterSettings):
                replaced.append(old)
                return cluster_settings.reset_settings(old, view, chain.context)
            if not isinstance(outcome, MarkedForDeletion):
                return ChargedWrite(REMOVED, partial(spend, old))
            return old if outcome.obj == old else ChargedWrite(outcome.obj, partial(spend, old))

        written = await writes.update(self._deps, target, decide, author=identity.user, dry_run=dry_run)
        return Written(replaced[-1], written.json, gone=True) if replaced else written

    async def delete_collection(self, target: ResourceTarget, request: Request) -> Response:
        options, dry_run = await delete_options(request)
        selected = parse_selection(target, request.query)
        await self._deps.store.read_barrier()
        view = self._deps.store.view()
        revision = view.revision
        stored = await conversion.to_requested_version(self._deps, target.kind, await selected.select(self._deps, view))
        failures: list[Orchestr8Error] = []

        async def delete(item: StoredObject) -> None:
            item_target = ResourceTarget(target.kind, item.key.namespace, item.key.name)
            try:
                await self.delete_object(item_target, options, request.identity, dry_run=dry_run)
            except NotFound:
                pass  # another client already deleted it
            except Orchestr8Error as error:
                failures.append(error)

        await _for_each(stored, delete)
        if failures:
            raise failures[0]
        items = b",".join(item.json for item in stored)
        head = f'{{"kind":"{target.kind.list_kind}","apiVersion":"{target.kind.api_version}","metadata":'
        meta = codec.encode(ListMeta(resource_version=str(revision)))
        return Response(body=head.encode() + meta + b',"items":[' + items + b"]}")

    async def _change(
        self,
        target: ResourceTarget,
        request: Request,
        options: WriteOptions,
        warnings: set[str] | list[str],
        propose: Callable[[Object], Awaitable[Object]],
        applied_spec: Any = None,
    ) -> Response:
        is_import = request.query.flag("import")
        chain = self._admission(
            target, request.identity, options.dry_run, options.sent, is_import=is_import, applied_spec=applied_spec
        )
        writer = request_field_manager(target, request, chain.context.now)
        admission_warnings: set[str] = set()
        deleted: list[Object] = []  # the object's final state, if this write deletes it
        before_update = None if options.dry_run or self._deps.real is not None else self._deps.before_update
        prepared: set[int | None] = set()  # generations, so that a conflict with a status update repeats nothing

        async def decide(old: Any, view: View) -> Object | Removed:
            proposed = await propose(old)
            admitted = await chain.update(old, proposed, view)
            await check_keeps_files(self._deps, old, admitted.obj, request.identity, dry_run=options.dry_run)
            admission_warnings.update(admitted.warnings)
            entries = proposed.metadata.managed_fields
            new = await run_in_thread_if_large(
                codec.size(admitted.obj),
                lambda: managed_fields.with_updater(target, old, admitted.obj, entries, writer),
            )
            if new is not old and deletion.is_finished(new):
                deleted.append(new)
                return REMOVED
            force = request.query.flag("force")
            resolved: Object = await managed_fields.resolve_other_versions(self._deps, target, old, new, writer, force)
            if before_update is not None and old.metadata.generation not in prepared:
                more_warnings = await before_update(self._deps, old, resolved)
                if more_warnings is not None:
                    prepared.add(old.metadata.generation)
                    admission_warnings.update(more_warnings)
            return resolved

        written = await writes.update(self._deps, target, decide, author=request.identity.user, dry_run=options.dry_run)
        # The client that removes the last finalizer must get the object back without it, or it would repeat its
        # cleanup.
        body = await writes.encode_object(deleted[-1]) if written.gone else written.json
        return Response(body=body, headers=warning_headers(sorted({*warnings, *admission_warnings})))

    def _admission(
        self,
        target: ResourceTarget,
        identity: Identity,
        dry_run: bool,
        options: dict[str, Any],
        *,
        is_import: bool = False,
        applied_spec: Any = None,
    ) -> AdmissionChain:
        """Return the admission chain for one request."""
        deps = self._deps
        context = AdmissionContext(
            deps.clock.now(),
            deps.names,
            self._ranges,
            identity,
            deps.masters.host_names,
            deps.eviction_seconds,
            is_import,
            applied_spec,
        )
        return AdmissionChain(target, context, AdmissionHooks(deps, target, identity, dry_run, options))


def _propose_in_thread(
    request: Request, propose: Callable[[Any], Object]
) -> Callable[[Object | None], Awaitable[Object]]:
    """Wrap ``propose``, which builds the new object from the old one, to run in a thread for large objects."""

    async def proposed(old: Object | None) -> Object:
        size_bytes = len(request.body) + (codec.size(old) if old is not None else 0)
        return await run_in_thread_if_large(size_bytes, lambda: propose(old))

    return proposed


async def _for_each(objects: list[StoredObject], action: Callable[[StoredObject], Coroutine[Any, Any, None]]) -> None:
    """Call ``action`` for each object, with limited concurrency. Concurrent deletes share log entries."""
    limiter = trio.CapacityLimiter(_CONCURRENT_DELETES)

    async def run(item: StoredObject) -> None:
        async with limiter:
            await run_fairly(action(item))

    async with trio.open_nursery() as nursery:
        for item in objects:
            nursery.start_soon(run, item)


def patch_type(request: Request, kind: Kind) -> str:
    """Return the content type of a patch. Raises HttpError 415, which server-side apply clients expect."""
    content_type = bodies.media_type(request.headers.get("content-type", ""))
    # Strategic merge needs the models of built-in kinds. On a 415 for a custom kind, clients fall back to another patch
    # type.
    is_custom = isinstance(kind, CustomKind)
    accepted = [each for each in patches.CONTENT_TYPES if not (is_custom and each == patches.STRATEGIC_MERGE_PATCH)]
    if content_type not in accepted:
        raise HttpError(
            415,
            "UnsupportedMediaType",
            f"the body of the request was in an unknown format ({content_type or 'no content type'}): "
            f"accepted media types include: {', '.join(accepted)}",
        )
    return content_type
