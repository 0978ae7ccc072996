"""Serve /orchestr8/v1/clones.

GET  clones                              {items}: the copies whose Namespace the caller may read
POST clones/NS   NamespaceCloneRequest   start the operation and follow it, or change a copy's TTL
"""

from __future__ import annotations

import datetime as dt
from shlex import quote

import msgspec
from msgspec.structs import replace

from orchestr8.api.access.rules import Attributes
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.validation import syntax
from orchestr8.applications.objects import host_problem, normalize_host
from orchestr8.errors import BadRequest, Conflict, NotFound
from orchestr8.master.access.operation_requests import operation_permission
from orchestr8.master.apiserver.copy_permissions import NEEDS_ADMINISTRATOR, check_may_clone
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.clones import record
from orchestr8.master.clones.operation import already_exists
from orchestr8.master.clones.request import CLONE, NamespaceCloneRequest
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.operations.writes import propose_steps
from orchestr8.master.state.batches import TransactionStep
from orchestr8.store.view import View
from orchestr8.util.clock import to_seconds


async def answer(deps: FeatureDeps, call: Call) -> AnyResponse:
    await deps.store.read_barrier()
    match call.request.method, call.rest:
        case "GET", []:
            copies = record.all_copies(deps.store.view())
            return json_response({"items": [each for each in copies if call.may(_to_read(each.name))]})
        case "POST", [source]:
            call.require(operation_permission("create", source), NEEDS_ADMINISTRATOR)
            return await _clone(deps, call, source, call.request.json(NamespaceCloneRequest))
    raise NotFound(NO_SUCH_RESOURCE)


def _to_read(name: str) -> Attributes:
    return Attributes("get", resource="namespaces", namespace=name, name=name)


async def _clone(deps: FeatureDeps, call: Call, source: str, request: NamespaceCloneRequest) -> AnyResponse:
    def check_new() -> None:
        view = deps.store.view()
        if (existing := view.get(Namespace, "", request.copy)) is None:
            return
        if existing.metadata.deletion_timestamp is not None:
            raise Conflict(f"namespace {request.copy} is still being deleted: try again when it is gone")
        if (unfinished := record.find_copy(view, request.copy)) is not None and not unfinished.is_complete:
            raise Conflict(f"operation {unfinished.operation} is creating {request.copy} with other options")
        raise already_exists(request.copy)

    for name in (source, request.copy):
        if problem := syntax.label(name):
            raise BadRequest(f"namespace {name[:80]!r}: {problem}")
    if source.startswith("kube-") or request.copy.startswith("kube-"):
        raise BadRequest("namespaces that start with kube- belong to the cluster, and cannot take part in a clone")
    if request.host and (problem := host_problem(request.host)):
        raise BadRequest(f"host {request.host[:80]!r}: {problem}")
    request = replace(request, host=normalize_host(request.host), from_backup=request.from_backup or bool(request.at))
    check_may_clone(deps.store.view(), call.identity, source, request.copy)
    copy = record.find_copy(deps.store.view(), request.copy)
    if copy is not None and copy.is_complete and copy.source == source:
        return json_response({"result": {"isNew": False, "expiresAt": await _repeat(deps, copy, request)}})
    spec = operation_spec(CLONE, f"namespace/{request.copy}", request)
    return start_operation(deps, call, source, spec, check=check_new)


async def _repeat(deps: FeatureDeps, copy: record.NamespaceCopy, request: NamespaceCloneRequest) -> dt.datetime | None:
    """Change only the TTL of an existing copy, and return when it expires."""
    if copy.preview is not None:
        raise Conflict(f"namespace {copy.name} is the preview of a branch, and is deleted with that branch")
    if (
        request.host not in ("", copy.host)
        or request.from_backup > copy.from_backup
        or request.at not in (msgspec.UNSET, copy.at)
    ):
        raise Conflict(
            f"{copy.name} is already a copy of {copy.source} with other options. To start again, first run: "
            f"orchestr8 delete namespace {quote(copy.name)}"
        )
    if (ttl := request.ttl_seconds) is None:
        return copy.expires_at
    expires_at = to_seconds(deps.clock.now()) + dt.timedelta(seconds=ttl) if ttl else None

    def change(view: View) -> TransactionStep:
        current = record.find_copy(view, copy.name)
        if current is None or current.uid != copy.uid:
            raise Conflict(f"namespace {copy.name} is being deleted")
        return record.write_step(view, replace(current, expires_at=expires_at), deps.names.uid())

    await propose_steps(deps, change)
    return expires_at
