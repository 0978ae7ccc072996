"""Write one object optimistically: decide from local state, propose with a precondition, and retry on conflict.

The local state may be older than the leader's, but the revision precondition makes that safe for writes. A result that
writes nothing (not found, no change, or a conflict) is only returned after a read barrier.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, with_metadata
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Forbidden, NotFound, Orchestr8Error, TooManyRequests
from orchestr8.master.apiserver.admission.pinned_workloads import checked_objects
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.threads import RulesTooSlow, run_in_thread_if_large
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.statuses import NameTaken, StatusSubject
from orchestr8.master.apiserver.verbs.node_leases import find_lease
from orchestr8.master.apiserver.versions import conversion
from orchestr8.master.apiserver.versions.local_conversion import to_requested_version, to_storage_version
from orchestr8.master.policy.namespace_limits import quota_enforcement
from orchestr8.master.policy.namespace_limits.quota_enforcement import QuotaCharges
from orchestr8.master.state.batches import put, unchanged
from orchestr8.store.command import ABSENT, Compare, Delete, Key, Put, Result, Txn
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_ATTEMPTS = 8
_AUTHOR_CHARS = 256  # an impersonated name can be as long as a header
# Newer state would not help, a webhook's denial is final, and slow rules would spend their CPU time again.
_NON_RETRYABLE = (BadRequest, HttpError, RulesTooSlow)


class NamespaceNotFound(NotFound):
    """The namespace of a new object does not exist. The Status's details distinguish this from other 404s."""

    def __init__(self, namespace: str) -> None:
        super().__init__(f'namespaces "{namespace}" not found')
        self.subject = StatusSubject(namespace, "", "namespaces")


class Written(msgspec.Struct, frozen=True):
    """The current object and its JSON, or its last state if it was deleted (``gone``)."""

    obj: Any
    json: bytes
    gone: bool = False


class Removed:
    """Marker that a change results in the deletion of the object."""


REMOVED = Removed()
Charges = Callable[[View], tuple[Object, ...]]


class ChargedWrite(msgspec.Struct, frozen=True):
    """A change that is charged to something that it shares with other writes, such as a disruption budget.

    ``charges(view)`` returns the updated versions of the charged objects, with the resourceVersion at which they were
    read. They are written atomically with the change. It may raise, and it is called again while holding this master's
    lock for the namespace.
    """

    new: Object | Removed
    charges: Charges


DecideWrite = Callable[[Any, View], "Object | Removed | ChargedWrite | Awaitable[Object | Removed | ChargedWrite]"]


async def find_stored(deps: ApiDeps, target: ResourceTarget, *, stale: bool = False) -> StoredObject:
    """Return the stored object. If this master does not have it, retry after a read barrier. Raises NotFound.

    With ``stale``, only the local state is checked. Raises Forbidden for the computed Lease of a node.
    """
    stored = deps.store.view().stored(*target.key)
    if stored is None and not stale:
        await deps.store.read_barrier()
        stored = deps.store.view().stored(*target.key)
    if stored is None and find_lease(deps, deps.store.view(), target.key) is not None:
        raise Forbidden(
            f'{target.resource} "{target.name}" is forbidden: it is computed from the heartbeats of its node, and '
            "disappears with the Node"
        )
    if stored is None:
        raise NotFound(f'{target.resource} "{target.name}" not found')
    return stored


async def create(
    deps: ApiDeps, target: ResourceTarget, admit: Callable[[View], Any | Awaitable[Any]], *, author: str, dry_run: bool
) -> Written:
    """Store the object that ``admit(view)`` returns. Retry if the namespace changed or a generated name is taken.

    Raises AlreadyExists, NotFound (for the namespace), or the errors of ``admit``.
    """
    for attempt in range(_ATTEMPTS):
        is_current, is_last = attempt > 0 or dry_run, attempt == _ATTEMPTS - 1
        if is_current:
            await deps.store.read_barrier()
        view = deps.store.view()
        try:
            namespace = (_namespace(view, target),) if target.namespace else ()
            obj = await _maybe_await(admit(view))
            charge = partial(_charged_objects, target, None, obj)
            charged = charge(view) if deps.charges_new_objects else ()
        except Orchestr8Error as error:
            if is_current or isinstance(error, _NON_RETRYABLE):
                raise
            continue
        body = await encode_object(await conversion.to_storage_version(deps, target.kind, obj))
        key = Key(target.kind.name, target.namespace, obj.metadata.name)
        if find_lease(deps, view, key) is not None or (dry_run and view.stored(*key) is not None):
            raise _name_taken(deps, target, key)
        if dry_run:
            return Written(obj, await encode_object(obj))
        try:
            write = Put(key, body)
            compares = (Compare(key, ABSENT), *(Compare(each.key, each.revision) for each in namespace))
            # A new quota or LimitRange also rewrites its namespace, so that writes based on an older state conflict.
            touched = [Put(each.key, each.json) for each in namespace if key.kind in quota_enforcement.LIMIT_KINDS]
            result = await _propose(deps, target, author, charge if charged else None, compares, *touched, write)
        except AlreadyExists:
            if is_last or not _is_generated(obj):
                raise _name_taken(deps, target, key) from None
            continue
        except (Conflict, NotFound):  # the namespace was changed or deleted
            if is_last:
                raise
            continue
        return _written(deps, target.kind, key, obj, result.revision)
    raise AssertionError("the last attempt must return or raise")


async def update(deps: ApiDeps, target: ResourceTarget, decide: DecideWrite, *, author: str, dry_run: bool) -> Written:
    """Store the result of ``decide(old, view)``: a new object, the same object for no change, or REMOVED.

    Raises NotFound, the errors of ``decide`` on the latest state, or Conflict if every attempt conflicts.
    """
    if dry_run:
        await deps.store.read_barrier()
    stored, is_current = await find_stored(deps, target), dry_run
    for _ in range(_ATTEMPTS):
        (current,) = await conversion.to_requested_version(deps, target.kind, [stored])
        view = deps.store.view()
        old, has_changed, has_failed = current.obj, False, False
        charge: Charges | None = None
        to_store: Any = None  # ``new`` in its storage version
        try:
            decision = await _maybe_await(decide(old, view))
            new, own_charges = (
                (decision.new, decision.charges) if isinstance(decision, ChargedWrite) else (decision, None)
            )
            charge = partial(_charged_objects, target, old, new, more=own_charges)
            if not charge(view):
                charge = None
            # An object stored in an older version is rewritten even if unchanged, which migrates it.
            has_changed = new is not old or to_storage_version(target.kind, old).api_version != stored.obj.api_version
            if has_changed and not isinstance(new, Removed):
                to_store = await conversion.to_storage_version(deps, target.kind, new)
        except Orchestr8Error as error:
            if is_current or isinstance(error, _NON_RETRYABLE):
                raise
            new, has_failed = old, True
        if not has_changed or dry_run:
            if is_current:
                return _unwritten(current, old, new)
        else:
            write = Delete(stored.key) if to_store is None else Put(stored.key, await encode_object(to_store))
            compares = (Compare(stored.key, stored.revision), *map(unchanged, checked_objects(view, old, new)))
            try:
                result = await _propose(deps, target, author, charge, compares, write)
                if isinstance(new, Removed):
                    return Written(old, current.json, gone=True)
                return _written(deps, target.kind, stored.key, new, result.revision)
            except (Conflict, NotFound):
                pass
        await deps.store.read_barrier()
        newest = deps.store.view().stored(*target.key)
        if newest is None:
            raise NotFound(f'{target.resource} "{target.name}" not found')
        if not (has_changed or has_failed) and newest.revision == stored.revision:
            return _unwritten(current, old, new)  # deciding again would call the webhooks a second time
        stored, is_current = newest, True
    raise Conflict(
        f'Operation cannot be fulfilled on {target.resource} "{target.name}": the object is being modified '
        "concurrently; "
        "please try again"
    )


async def _maybe_await(value: Any) -> Any:
    """Await a decision if it is asynchronous. The write's preconditions detect any change in the meantime."""
    return await value if isinstance(value, Awaitable) else value


async def encode_object(obj: Any) -> bytes:
    return await run_in_thread_if_large(codec.size(obj), partial(codec.encode, obj))


def _namespace(view: View, target: ResourceTarget) -> StoredObject:
    """Return the stored namespace, whose revision becomes a precondition of the write.

    This prevents creating an object in a namespace that was deleted or changed (perhaps marked for deletion) after it
    was read.
    """
    namespace = view.stored("Namespace", "", target.namespace)
    if namespace is None:
        raise NamespaceNotFound(target.namespace)
    return namespace


def _name_taken(deps: ApiDeps, target: ResourceTarget, key: Key) -> NameTaken:
    existing = deps.store.view().stored(*key)
    is_terminating = existing is not None and existing.obj.metadata.deletion_timestamp is not None
    prefix = "object is being deleted: " if is_terminating else ""
    subject = StatusSubject(key.name, target.kind.group, target.kind.plural)
    return NameTaken(f'{prefix}{target.resource} "{key.name}" already exists', subject)


def _is_generated(obj: Any) -> bool:
    prefix = obj.metadata.generate_name
    return bool(prefix) and obj.metadata.name != prefix


def _charged_objects(
    target: ResourceTarget, old: Any, new: Any, view: View, more: Charges | None = None
) -> tuple[Object, ...]:
    """Return the updated quotas that the write is charged to, plus any other charged objects.

    Raises Forbidden if a quota is exceeded, or the errors of ``more``.
    """
    other_objects = more(view) if more is not None else ()
    if new is old or isinstance(new, Removed):
        return other_objects
    charges = QuotaCharges(view)
    before = to_storage_version(target.kind, old) if old is not None else None
    if problem := charges.charge(before, to_storage_version(target.kind, new)):
        raise Forbidden(f'{target.resource} "{new.metadata.name}" is forbidden: {problem}')
    return (*other_objects, *charges.charged_quotas)


async def _propose(
    deps: ApiDeps,
    target: ResourceTarget,
    author: str,
    charge: Charges | None,
    compares: tuple[Compare, ...],
    *writes: Put | Delete,
) -> Result:
    """Propose the writes together with the objects that they are charged to, if any. Raises Conflict.

    Charged writes in the same namespace are serialised, because concurrent ones would only conflict. Nothing slow may
    run while the lock is held.
    """
    if charge is None:
        return await deps.store.propose(_txn(deps, author, compares, *writes))
    async with deps.quota_locks.setdefault(target.namespace, trio.Lock()):
        try:
            charged = charge(deps.store.view())
        except (Forbidden, TooManyRequests) as error:  # the caller retries, and raises it again on the latest state
            raise Conflict(str(error)) from error
        compares += tuple(map(unchanged, charged))
        result = await deps.store.propose(_txn(deps, author, compares, *map(put, charged), *writes))
        if deps.store.revision < result.revision:
            await deps.store.read_barrier()
        return result


def _txn(deps: ApiDeps, author: str, compares: tuple[Compare, ...], *writes: Put | Delete) -> Txn:
    return Txn(request_id=deps.names.uid(), compares=compares, writes=writes, author=author[:_AUTHOR_CHARS])


def _written(deps: ApiDeps, kind: Kind, key: Key, obj: Any, revision: int) -> Written:
    stored = deps.store.view().stored(*key)
    if stored is not None and stored.revision == revision and not conversion.needs_webhook(kind, stored):
        current = to_requested_version(kind, stored)
        return Written(current.obj, current.json)
    obj = with_metadata(obj, resource_version=str(revision))
    return Written(obj, codec.encode(obj))


def _unwritten(stored: StoredObject, old: Any, new: Object | Removed) -> Written:
    if isinstance(new, Removed):
        return Written(old, stored.json, gone=True)
    return Written(new, stored.json if new is old else codec.encode(new))
