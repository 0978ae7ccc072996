"""Serve the git source API. The caller's permissions on ConfigMaps in the source's namespace apply.

GET    /orchestr8/v1/sources[/NAMESPACE]          -> {items}
PUT    /orchestr8/v1/sources/NAMESPACE/NAME       takes a SourceSpec; syncs use the caller's permissions
DELETE /orchestr8/v1/sources/NAMESPACE/NAME       keeps the source's objects
POST   /orchestr8/v1/sources/NAMESPACE/NAME/sync  -> the source; the sync is done when status.answered >= requested
POST   /orchestr8/v1/sources/NAMESPACE/NAME/webhook  -> {webhook, publicUrl}; the earlier URL stops working
POST   /orchestr8/v1/wake/NAMESPACE/NAME?token=   the same for a git server's webhook, which cannot log in
"""

from __future__ import annotations

import functools
import hashlib
import hmac
from collections.abc import Callable
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.access.rules import ALL, Attributes
from orchestr8.api.operation import FINAL_PHASES
from orchestr8.applications.public_host import WAKE_PATH
from orchestr8.errors import BadRequest, Conflict, Forbidden, LimitExceeded, NotFound
from orchestr8.master.access.identity import Identity
from orchestr8.master.access.owners import new_owner
from orchestr8.master.access.public_host import public_url
from orchestr8.master.apiserver.authorization import check, is_admin, is_allowed
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.versions.catalog import KindCatalog
from orchestr8.master.sources import record
from orchestr8.master.sources.logins import has_developers, protection_step, read_protected_login, related_sources
from orchestr8.master.sources.record import FollowedApplication, Source, SourceFailure, SourceStatus
from orchestr8.master.sources.release_history import find_undo_cause, is_overridden, status_with_releases, with_outcomes
from orchestr8.master.sources.sealed_errors import with_unsealed_error
from orchestr8.master.sources.spec import SourceSpec, checked_spec, without_user_name
from orchestr8.master.state.batches import TransactionStep, transaction
from orchestr8.store.command import Delete, Txn
from orchestr8.store.view import View
from orchestr8.util.retries import OUTDATED_VIEW, Attempts

_ATTEMPTS = 8
_CATALOG = KindCatalog()


async def answer(deps: FeatureDeps, call: Call) -> Response:
    """Handle a request. Raises BadRequest, Conflict, Forbidden, LimitExceeded and NotFound."""
    match call.request.method, call.rest:
        case "GET", [] | [_]:
            return json_response({"items": await _visible_sources(deps, call)})
        case "PUT", [namespace, name]:
            call.require(_permission("create", namespace))
            call.require(_permission("update", namespace))
            return json_response(await _add(deps, call, namespace, name))
        case "DELETE", [namespace, name]:
            call.require(_permission("delete", namespace))
            await deps.store.read_barrier()
            source = _existing(record.read(deps.store.view(), record.key_of(namespace, name)), namespace, name)
            await deps.store.propose(Txn(deps.names.uid(), (), (Delete(source.key),)))
            return json_response(_to_json(deps, call.identity, source))
        case "POST", [namespace, name, "sync"]:
            call.require(_permission("update", namespace))
            return json_response(
                _to_json(deps, call.identity, await _request_run(deps, namespace, name, releases_again=True))
            )
        case "POST", [namespace, name, "webhook"]:
            call.require(_permission("update", namespace))
            return json_response(await _replace_webhook(deps, namespace, name))
    raise NotFound(NO_SUCH_RESOURCE)


async def _replace_webhook(deps: FeatureDeps, namespace: str, name: str) -> dict[str, str]:
    token = _new_token(deps)

    def changed(before: Source | None) -> Source:
        return msgspec.structs.replace(_existing(before, namespace, name), webhook_digest=_digest(token))

    return _webhook(deps, await _change(deps, namespace, name, changed), token)


def _new_token(deps: FeatureDeps) -> str:
    return deps.names.uid().replace("-", "")


def _webhook(deps: FeatureDeps, source: Source, token: str) -> dict[str, str]:
    path = f"{WAKE_PATH}{source.full_name}?token={token}"
    return {"webhook": path, "publicUrl": public_url(deps.store.view(), WAKE_PATH)}


async def wake(deps: FeatureDeps, call: Call) -> Response:
    """Request a sync, ignoring the webhook's body. Raises Forbidden for every kind of error."""
    source = record.read(deps.store.view(), record.key_of(*call.rest)) if len(call.rest) == 2 else None
    digest = _digest(call.request.query.text("token"))
    if call.request.method != "POST" or source is None or not hmac.compare_digest(source.webhook_digest, digest):
        raise Forbidden("unknown webhook: use the URL that `orchestr8 source add` prints")
    await _request_run(deps, source.namespace, source.name)
    return Response(202, b"{}")


async def _visible_sources(deps: FeatureDeps, call: Call) -> list[msgspec.Raw]:
    for namespace in call.rest:
        call.require(_permission("list", namespace))
    items = []
    for each in record.all_sources(deps.store.view()):
        if call.rest in ([], [each.namespace]) and call.may(_permission("list", each.namespace)):
            items.append(msgspec.Raw(msgspec.json.encode(_to_json(deps, call.identity, each))))
            await trio.lowlevel.checkpoint()
    return items


async def _add(deps: FeatureDeps, call: Call, namespace: str, name: str) -> dict[str, Any]:
    given = call.request.json(SourceSpec)
    spec = checked_spec(name, msgspec.structs.replace(given, url=without_user_name(given.url)))
    if unknown := sorted(call.request.json(dict[str, Any]).keys() - set(SourceSpec.__struct_encode_fields__)):
        raise BadRequest(
            f"unknown field {unknown[0][:80]!r}: valid fields are {', '.join(spec.__struct_encode_fields__)}"
        )

    def describe(before: Source | None) -> tuple[SourceSpec, None]:
        if before is not None and before.application is not None:
            raise Conflict(f'source "{name}" releases an application: change it with `deploy`, or choose another name')
        if before is not None and not call.request.query.flag("replace"):
            raise Conflict(f'source "{name}" already exists: choose another name, or use --replace')
        return spec, None

    return await store_source(deps, call.identity, namespace, name, describe)


async def store_source(
    deps: FeatureDeps,
    user: Identity,
    namespace: str,
    name: str,
    describe: Callable[[Source | None], tuple[SourceSpec, FollowedApplication | None]],
) -> dict[str, Any]:
    """Add or replace a source that acts as the user. ``describe`` gets the existing one.

    An application keeps its webhook, because its command is repeated for every change of an option. After
    `--replace-keys`, it has none.
    """
    _require_writer(deps.store.view(), user, namespace)
    owner, token = new_owner(user, deps.store.view(), deps.clock.now()), _new_token(deps)

    def added(before: Source | None) -> Source:
        view, (spec, application) = deps.store.view(), describe(before)
        _check_may_store(view, user, namespace, spec, is_new=before is None)
        old = before.status if before is not None else SourceStatus()
        return Source(
            namespace=namespace,
            name=name,
            id=deps.names.uid(),
            spec=spec,
            owner=owner,
            webhook_digest=(before.webhook_digest if before and application else "") or _digest(token),
            requested=1,
            status=SourceStatus(objects=old.objects, jobs=old.jobs, tools=old.tools),
            application=application,
            is_url_approved=bool(application) and before is not None and _has_approved(view, before, spec.url),
        )

    source = await _change(deps, namespace, name, added)
    is_new = source.webhook_digest == _digest(token)
    return _to_json(deps, user, source) | (_webhook(deps, source, token) if is_new else {})


async def restore_source(deps: FeatureDeps, user: Identity, source: Source) -> None:
    """Store a deleted source again. The caller must have checked that it may act as the source's owner."""

    def restored(before: Source | None) -> Source:
        _require_writer(deps.store.view(), user, source.namespace)
        _check_may_store(deps.store.view(), user, source.namespace, source.spec, is_new=before is None)
        return before or source

    await _change(deps, source.namespace, source.name, restored)


def _has_approved(view: View, source: Source, url: str) -> bool:
    return source.spec.url == url and (source.is_url_approved or is_admin(source.owner.identity, view))


def _check_may_store(view: View, user: Identity, namespace: str, spec: SourceSpec, *, is_new: bool) -> None:
    for secret in filter(None, (spec.secret, spec.decryption_secret)):
        check(user, _secret_permission(namespace, secret), view)
    try:
        read_protected_login(view, namespace, spec)
    except SourceFailure as failure:
        raise Forbidden(f"{failure.cause}: {failure.remedy}") from failure
    if (stored := view.stored("Namespace", "", namespace)) is None:
        raise NotFound(f'namespaces "{namespace}" not found')
    if stored.obj.metadata.deletion_timestamp is not None:
        raise Forbidden(f"cannot add a source to namespace {namespace}, because it is being deleted")
    namespaces = [each.namespace for each in record.all_sources(view)]
    is_full = len(namespaces) >= limits.SOURCES or namespaces.count(namespace) >= limits.SOURCES_PER_NAMESPACE
    if is_new and is_full:
        limit = f"{limits.SOURCES_PER_NAMESPACE} sources per namespace and {limits.SOURCES} in total"
        raise LimitExceeded(f"the limit is {limit}: remove one first")


async def _request_run(deps: FeatureDeps, namespace: str, name: str, *, releases_again: bool = False) -> Source:
    """Record a sync request. One sync can be running and one queued; the queued sync covers further requests.

    A webhook does not repeat a release, because a push to any other branch calls it too.
    """

    def requested(before: Source | None) -> Source:
        source = with_outcomes(deps.store.view(), _existing(before, namespace, name))
        followed = source.application
        if releases_again and followed and all(each.phase in FINAL_PHASES for each in followed.releases):
            followed = msgspec.structs.replace(followed, generation=followed.generation + 1)
            source = msgspec.structs.replace(source, application=followed)
        return msgspec.structs.replace(source, requested=min(source.requested + 1, source.status.answered + 2))

    return await _change(deps, namespace, name, requested)


async def _change(deps: FeatureDeps, namespace: str, name: str, change: Callable[[Source | None], Source]) -> Source:
    attempts = Attempts(
        _ATTEMPTS, OUTDATED_VIEW, Conflict(f'source "{name}" is being modified concurrently: try again')
    )
    while True:
        await deps.store.read_barrier()
        before = record.read(deps.store.view(), record.key_of(namespace, name))
        source = change(before)
        txn = _write(deps, source, is_new=before is None or before.id != source.id) if source != before else None
        with attempts:
            if txn is not None:
                await deps.store.propose(txn)
                await deps.store.read_barrier()  # so that the caller's next list shows it
            return source


def _write(deps: FeatureDeps, source: Source, *, is_new: bool) -> Txn:
    """Return the transaction that stores a source. A new one takes its login out of the developers' reach."""
    view, namespace = deps.store.view(), source.namespace
    txn = record.write(view, source, deps.names.uid())
    if not is_new or not has_developers(view, namespace):
        return txn
    sources = [source, *(each for each in related_sources(view, namespace) if each.key != source.key)]
    sharing = (each for each in sources if each.spec.secret == source.spec.secret)
    step = protection_step(view, namespace, sharing, deps.names, deps.clock.now())
    return transaction(deps.names.uid(), [TransactionStep(txn.compares, txn.writes), step]) if step else txn


def _existing(source: Source | None, namespace: str, name: str) -> Source:
    if source is None:
        raise NotFound(f'source "{name}" not found in namespace "{namespace}": see `orchestr8 source list -A`')
    return source


def _to_json(deps: FeatureDeps, user: Identity, source: Source) -> dict[str, Any]:
    """Return a source without the objects outside its namespace that the caller may not list.

    The owner may have more permissions than the caller. Errors that could describe such objects are hidden too.
    """

    def may(attributes: Attributes) -> bool:
        return is_allowed(user, attributes, deps.store.view())

    @functools.cache
    def is_visible(kind: str, namespace: str) -> bool:
        if namespace == source.namespace:
            return True
        served = (each for each in _CATALOG.served(deps.store.view()).kinds if each.kind == kind)
        needed = [Attributes("list", each.group, each.plural, namespace=namespace) for each in served]
        return all(map(may, needed or [Attributes("list", ALL, ALL, namespace=namespace)]))

    if source.status.sealed_error and may(_secret_permission(source.namespace, source.spec.decryption_secret)):
        source = with_unsealed_error(deps.store.view(), source)
    source = with_outcomes(deps.store.view(), source)
    status = status_with_releases(source)
    if user.user != source.owner.user and not all(
        is_visible(each.kind, each.namespace) for each in record.outside_objects(source)
    ):
        status = record.without_error_details(source)
    visible = msgspec.structs.replace(
        status,
        objects=tuple(each for each in status.objects if is_visible(each.kind, each.namespace)),
        pending_deletions=tuple(
            each
            for each in status.pending_deletions
            if is_visible(each.kind, each.namespace) and is_visible("Pod", each.namespace)
        ),
        drift=tuple(each for each in status.drift if is_visible(each.kind, each.namespace)),
    )
    document: dict[str, Any] = msgspec.to_builtins(msgspec.structs.replace(source, status=visible))
    del document["webhookDigest"], document["status"]["jobs"], document["status"]["sealedError"]
    if followed := document.pop("application"):
        shown = {field: followed[field] for field in ("generation", "releases", "previews", "excessBranches")}
        for release in shown["releases"]:
            del release["workloads"], release["isRepeat"], release["changedNothing"]
        shown["isPaused"] = followed["pausedGeneration"] == followed["generation"]
        document["application"] = shown | {"isOverridden": is_overridden(deps.store.view(), source)}
        if cause := find_undo_cause(deps.store.view(), source):
            document["application"]["undoCause"] = cause
    return document | {"owner": source.owner.user}


def _require_writer(view: View, user: Identity, namespace: str) -> None:
    for verb in ("create", "update"):
        check(user, _permission(verb, namespace), view)


def _permission(verb: str, namespace: str) -> Attributes:
    return Attributes(verb, resource="configmaps", namespace=namespace)


def _secret_permission(namespace: str, name: str) -> Attributes:
    return Attributes("get", resource="secrets", namespace=namespace, name=name)


def _digest(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()
