"""Write one object: decide on the local state, propose the write with a compare, decide again when it was overtaken.

The local state may be older than the leader's. The compare on the revision makes that harmless for a write. A result
that writes nothing ("not found", "nothing to change", a conflict) is only returned after a read barrier.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8.api import codec
from orchestr8.api.kind import Kind
from orchestr8.api.meta import Object, with_metadata
from orchestr8.errors import AlreadyExists, BadRequest, Conflict, Forbidden, NotFound, Orchestr8Error, TooManyRequests
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.messages import HttpError
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.statuses import NameTaken, StatusSubject
from orchestr8.master.apiserver.versions import conversion
from orchestr8.master.apiserver.versions.local_conversion import to_requested_version, to_storage_version
from orchestr8.master.batches import put, unchanged
from orchestr8.master.namespace_limits import quota_enforcement
from orchestr8.master.namespace_limits.quota_enforcement import QuotaCharges
from orchestr8.store.command import ABSENT, Compare, Delete, Key, Put, Result, Txn
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import View

_ATTEMPTS = 8
_AUTHOR_CHARS = 256  # an impersonated name may be as long as a header
_FINAL = (BadRequest, HttpError)  # a newer state would not help; a webhook that has refused is not asked again


class Written(msgspec.Struct, frozen=True):
    """Hold the object as it is now, or as it was before its deletion (``gone``), and its JSON."""

    obj: Any
    json: bytes
    gone: bool = False


class Removed:
    """Say that the object is to be deleted, as the result of a change."""


REMOVED = Removed()
Charges = Callable[[View], tuple[Object, ...]]


class ChargedWrite(msgspec.Struct, frozen=True):
    """Hold a change that is charged to something that other writes use too, such as a disruption budget.

    ``charges(view)`` returns the charged objects as they shall be, with the resourceVersion that they were read with;
    they are written together with the change, or nothing is. It may raise, and is called again when no other write of
    this master is charging.
    """

    new: Object | Removed
    charges: Charges


DecideWrite = Callable[[Any, View], "Object | Removed | ChargedWrite | Awaitable[Object | Removed | ChargedWrite]"]


async def find_stored(deps: ApiDeps, target: ResourceTarget, *, stale: bool = False) -> StoredObject:
    """Return the stored object; look again after a read barrier when this master does not have it.

    With ``stale``, this master's state is enough. Raises NotFound.
    """
    stored = deps.store.view().stored(*target.key)
    if stored is None and not stale:
        await deps.store.read_barrier()
        stored = deps.store.view().stored(*target.key)
    if stored is None:
        raise NotFound(f'{target.resource} "{target.name}" not found')
    return stored


async def create(
    deps: ApiDeps, target: ResourceTarget, admit: Callable[[View], Any | Awaitable[Any]], *, author: str, dry_run: bool
) -> Written:
    """Store the object that ``admit(view)`` returns; admit it again when the namespace changed or the name is taken.

    Raises AlreadyExists and NotFound (the namespace), and what ``admit`` raises.
    """
    for attempt in range(_ATTEMPTS):
        is_current, is_last = attempt > 0 or dry_run, attempt == _ATTEMPTS - 1
        if is_current:
            await deps.store.read_barrier()
        view = deps.store.view()
        try:
            namespace = (_namespace(view, target),) if target.namespace else ()
            obj = await _result_of(admit(view))
            charge = partial(_charged_objects, target, None, obj)
            charged = charge(view)
        except Orchestr8Error as error:
            if is_current or isinstance(error, _FINAL):
                raise
            continue
        body = await encode_object(await conversion.to_storage_version(deps, target.kind, obj))
        key = Key(target.kind.name, target.namespace, obj.metadata.name)
        subject = StatusSubject(key.name, target.kind.group, target.kind.plural)
        name_taken = NameTaken(f'{target.resource} "{key.name}" already exists', subject)
        if dry_run:
            if view.stored(*key) is not None:
                raise name_taken
            return Written(obj, await encode_object(obj))
        try:
            write = Put(key, body)
            compares = (Compare(key, ABSENT), *(Compare(each.key, each.revision) for each in namespace))
            # A new quota or LimitRange also rewrites its namespace: so a write on an older state, without it, fails.
            touched = [Put(each.key, each.json) for each in namespace if key.kind in quota_enforcement.LIMIT_KINDS]
            result = await _propose(deps, target, author, charge if charged else None, compares, *touched, write)
        except AlreadyExists:
            if is_last or not _is_generated(obj):
                raise name_taken from None
            continue
        except (Conflict, NotFound):  # the namespace has changed or is gone
            if is_last:
                raise
            continue
        return _written(deps, target.kind, key, obj, result.revision)
    raise AssertionError("the last attempt answers or raises")


async def update(deps: ApiDeps, target: ResourceTarget, decide: DecideWrite, *, author: str, dry_run: bool) -> Written:
    """Store what ``decide(old, view)`` returns: the new object, the same one for no change, or REMOVED.

    Raises NotFound, what ``decide`` raises on the newest state, and Conflict when other writes are always faster.
    """
    if dry_run:
        await deps.store.read_barrier()
    stored, is_current = await find_stored(deps, target), dry_run
    for _ in range(_ATTEMPTS):
        (current,) = await conversion.to_requested_version(deps, target.kind, [stored])
        view = deps.store.view()
        old, has_changed = current.obj, False
        charge: Charges | None = None
        to_store: Any = None  # ``new`` in the version in which it is stored
        try:
            decision = await _result_of(decide(old, view))
            new, own_charges = (
                (decision.new, decision.charges) if isinstance(decision, ChargedWrite) else (decision, None)
            )
            charge = partial(_charged_objects, target, old, new, more=own_charges)
            if not charge(view):
                charge = None
            # An object that is stored in an older version is written again even without a change, to update it.
            has_changed = new is not old or to_storage_version(target.kind, old).api_version != stored.obj.api_version
            if has_changed and not isinstance(new, Removed):
                to_store = await conversion.to_storage_version(deps, target.kind, new)
        except Orchestr8Error as error:
            if is_current or isinstance(error, _FINAL):
                raise
            new = old
        if not has_changed or dry_run:
            if is_current:
                return _unwritten(current, old, new)
        else:
            write = Delete(stored.key) if to_store is None else Put(stored.key, await encode_object(to_store))
            try:
                result = await _propose(deps, target, author, charge, (Compare(stored.key, stored.revision),), write)
                if isinstance(new, Removed):
                    return Written(old, current.json, gone=True)
                return _written(deps, target.kind, stored.key, new, result.revision)
            except (Conflict, NotFound):
                pass
        await deps.store.read_barrier()
        newest = deps.store.view().stored(*target.key)
        if newest is None:
            raise NotFound(f'{target.resource} "{target.name}" not found')
        stored, is_current = newest, True
    raise Conflict(
        f'Operation cannot be fulfilled on {target.resource} "{target.name}": others changed it at the same time; '
        "please try again"
    )


async def _result_of(value: Any) -> Any:
    """Wait for a decision that asks a webhook or takes long; the compares detect what changes meanwhile."""
    return await value if isinstance(value, Awaitable) else value


async def encode_object(obj: Any) -> bytes:
    return await run_in_thread_if_large(codec.size(obj), partial(codec.encode, obj))


def _namespace(view: View, target: ResourceTarget) -> StoredObject:
    """Return the namespace, whose revision the write compares.

    Nothing is created in a namespace that is gone, or that has changed (perhaps because it is being deleted) since it
    was read.
    """
    namespace = view.stored("Namespace", "", target.namespace)
    if namespace is None:
        raise NotFound(f'namespaces "{target.namespace}" not found')
    return namespace


def _is_generated(obj: Any) -> bool:
    prefix = obj.metadata.generate_name
    return bool(prefix) and obj.metadata.name != prefix


def _charged_objects(
    target: ResourceTarget, old: Any, new: Any, view: View, more: Charges | None = None
) -> tuple[Object, ...]:
    """Return the quotas that the write is charged to, as it leaves them, and the other objects that it is charged to.

    Raises Forbidden when a quota is exceeded, and what ``more`` raises.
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
    """Propose the writes together with what they are charged to; ``charge`` is None when there is nothing.

    Writes that are charged in one namespace run one after the other: at the same time they would only overtake each
    other. Nothing slow may run while the lock is held. Raises Conflict.
    """
    if charge is None:
        return await deps.store.propose(_txn(deps, author, compares, *writes))
    async with deps.quota_locks.setdefault(target.namespace, trio.Lock()):
        try:
            charged = charge(deps.store.view())
        except (Forbidden, TooManyRequests) as error:  # the caller raises it again on the newest state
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
