"""Serve the git sources. The rights for them are those for ConfigMaps in their namespaces.

GET    /orchestr8/v1/sources[/NAMESPACE]          -> {items}
PUT    /orchestr8/v1/sources/NAMESPACE/NAME       a SourceSpec: it runs with the caller's rights from now on
DELETE /orchestr8/v1/sources/NAMESPACE/NAME       its objects stay
POST   /orchestr8/v1/sources/NAMESPACE/NAME/sync  -> the source; the run is over when status.answered >= requested
POST   /orchestr8/v1/wake/NAMESPACE/NAME?token=   the same for a git server's webhook, which has no login
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.clock import to_seconds
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Forbidden, LimitExceeded, NotFound
from orchestr8.master.apiserver.authentication import WAKE_PATH
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.sources import record
from orchestr8.master.sources.record import Owner, Source, SourceSpec, SourceStatus
from orchestr8.pki.bearer_tokens import account_named
from orchestr8.store.command import Delete, Txn

_ATTEMPTS = 8


async def answer(deps: ApiDeps, call: Call) -> Response:
    """Raises BadRequest, Conflict, Forbidden, LimitExceeded and NotFound."""
    match call.request.method, call.rest:
        case "GET", [] | [_]:
            return json_response({"items": _visible(deps, call)})
        case "PUT", [namespace, name]:
            call.require(_right("create", namespace))
            call.require(_right("update", namespace))
            return json_response(await _add(deps, call, namespace, name))
        case "DELETE", [namespace, name]:
            call.require(_right("delete", namespace))
            await deps.store.read_barrier()
            source = _existing(record.read(deps.store.view(), record.key_of(namespace, name)), namespace, name)
            await deps.store.propose(Txn(deps.names.uid(), (), (Delete(source.key),)))
            return json_response(_shown(source))
        case "POST", [namespace, name, "sync"]:
            call.require(_right("update", namespace))
            return json_response(_shown(await _request_run(deps, namespace, name)))
    raise NotFound(NO_SUCH_RESOURCE)


async def wake(deps: ApiDeps, call: Call) -> Response:
    """Ask for a run, and read nothing of what the webhook says. Raises Forbidden, whatever is wrong."""
    source = record.read(deps.store.view(), record.key_of(*call.rest)) if len(call.rest) == 2 else None
    digest = _digest(call.request.query.text("token"))
    if call.request.method != "POST" or source is None or not hmac.compare_digest(source.webhook_digest, digest):
        raise Forbidden("no source has this webhook: `orchestr8 source add` prints its address")
    await _request_run(deps, source.namespace, source.name)
    return Response(202, b"{}")


def _visible(deps: ApiDeps, call: Call) -> list[dict[str, Any]]:
    for namespace in call.rest:
        call.require(_right("list", namespace))
    sources = (each for each in record.all_sources(deps.store.view()) if call.rest in ([], [each.namespace]))
    return [_shown(each) for each in sources if call.may(_right("list", each.namespace))]


async def _add(deps: ApiDeps, call: Call, namespace: str, name: str) -> dict[str, Any]:
    spec = record.checked(name, call.request.json(SourceSpec))
    if unknown := sorted(call.request.json(dict[str, Any]).keys() - set(SourceSpec.__struct_encode_fields__)):
        raise BadRequest(f"unknown field {unknown[0][:80]!r}: a source has {', '.join(spec.__struct_encode_fields__)}")
    if spec.secret:
        call.require(Attributes("get", resource="secrets", namespace=namespace, name=spec.secret))
    caller, token = call.identity, deps.names.uid().replace("-", "")
    named = account_named(caller.user)  # --as names it without its uid
    account = deps.store.view().stored("ServiceAccount", *named) if named else None
    uid = caller.uid or (account.obj.metadata.uid if account is not None else "")
    owner = Owner(caller.user, caller.groups, uid, to_seconds(deps.clock.now()))

    def added(before: Source | None) -> Source:
        view = deps.store.view()
        if view.stored("Namespace", "", namespace) is None:
            raise NotFound(f'namespaces "{namespace}" not found')
        namespaces = [each.namespace for each in record.all_sources(view)]
        is_full = len(namespaces) >= limits.SOURCES or namespaces.count(namespace) >= limits.SOURCES_PER_NAMESPACE
        if before is None and is_full:
            most = f"{limits.SOURCES_PER_NAMESPACE} sources in a namespace and {limits.SOURCES} in all"
            raise LimitExceeded(f"there may be {most}: remove one first")
        if before is not None and not call.request.query.flag("replace"):
            raise Conflict(f'source "{name}" already exists: give another name, or replace it (--replace)')
        return Source(
            namespace=namespace,
            name=name,
            id=deps.names.uid(),
            spec=spec,
            owner=owner,
            webhook_digest=_digest(token),
            requested=1,
            status=SourceStatus(objects=before.status.objects if before is not None else ()),
        )

    source = await _change(deps, namespace, name, added)
    return _shown(source) | {"webhook": f"{WAKE_PATH}{source.full_name}?token={token}"}


async def _request_run(deps: ApiDeps, namespace: str, name: str) -> Source:
    """Count a request. One run may be under way and one wait: further requests are met by that one."""

    def requested(before: Source | None) -> Source:
        source = _existing(before, namespace, name)
        return msgspec.structs.replace(source, requested=min(source.requested + 1, source.status.answered + 2))

    return await _change(deps, namespace, name, requested)


async def _change(deps: ApiDeps, namespace: str, name: str, change: Callable[[Source | None], Source]) -> Source:
    for _ in range(_ATTEMPTS):
        await deps.store.read_barrier()
        before = record.read(deps.store.view(), record.key_of(namespace, name))
        source = change(before)
        with suppress(AlreadyExists, Conflict, NotFound):
            if source != before:
                await deps.store.propose(record.write(deps.store.view(), source, deps.names.uid()))
                await deps.store.read_barrier()  # so that the caller's next list shows it
            return source
    raise Conflict(f'source "{name}" is being changed by others: try again')


def _existing(source: Source | None, namespace: str, name: str) -> Source:
    if source is None:
        raise NotFound(f'there is no source "{name}" in namespace "{namespace}": see `orchestr8 source list -A`')
    return source


def _shown(source: Source) -> dict[str, Any]:
    shown: dict[str, Any] = msgspec.to_builtins(source)
    del shown["webhookDigest"]
    return shown | {"owner": source.owner.user}


def _right(verb: str, namespace: str) -> Attributes:
    return Attributes(verb, resource="configmaps", namespace=namespace)


def _digest(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()
