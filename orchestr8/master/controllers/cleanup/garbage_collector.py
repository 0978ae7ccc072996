"""Delete dependents when their owners are deleted, following owner references.

- Background: the owner is deleted first, then its dependents.
- Foreground: a finalizer holds the owner until its blocking dependents are deleted, or released to another owner.
- Orphan: the owner references are removed first, then the owner's finalizer.

An owner is gone when no object with its kind, namespace, name and uid exists. Owners of a kind that the cluster does
not serve are ignored.

Source: Kubernetes, "Garbage Collection" and "Owners and Dependents".
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api import kinds
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.object import kind_name
from orchestr8.api.machinery.deletion import FOREGROUND_FINALIZER, ORPHAN_FINALIZER
from orchestr8.api.meta import Object, OwnerReference, with_metadata, without_finalizer
from orchestr8.errors import NotFound
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Remove, Update, Write
from orchestr8.store.view import Change, View

CHANGED_AT_ONCE = 500


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one object, both as a terminating owner and as a dependent."""
    stored = view.stored(*key)
    if stored is None:
        return NOTHING
    obj = stored.obj
    if obj.metadata.deletion_timestamp is not None:
        if ORPHAN_FINALIZER in obj.metadata.finalizers:
            return Plan(tuple(_orphan_dependents(view, obj)))
        if FOREGROUND_FINALIZER in obj.metadata.finalizers:
            return Plan(tuple(_delete_dependents(view, obj)))
        return NOTHING
    return _reconcile_dependent(view, obj)


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the changed object, its dependents if it was deleted, and any terminating owners that wait for it."""
    before, after = change.before, change.after
    if after is None and before is not None:
        for dependent in view.owned_by(before.obj.metadata):
            yield key_of(dependent)
        yield from _waiting_owners(view, before.obj)
        return
    if after is None:
        return
    meta = after.obj.metadata
    owners_changed = before is None or before.obj.metadata.owner_references != meta.owner_references
    if meta.deletion_timestamp is not None or (meta.owner_references and owners_changed):
        yield change.key
    if before is not None and owners_changed:
        yield from _waiting_owners(view, before.obj)


def all_keys(view: View) -> Iterator[Key]:
    for kind in view.kinds():
        for stored in view.stored_list(kind):
            meta = stored.obj.metadata
            if meta.owner_references or (meta.deletion_timestamp is not None and meta.finalizers):
                yield stored.key


def _orphan_dependents(view: View, obj: Object) -> Iterator[Write]:
    dependents = view.owned_by(obj.metadata)
    for dependent in dependents[:CHANGED_AT_ONCE]:
        yield Update(_without_owners(dependent, {obj.metadata.uid}))
    if not dependents:
        yield Update(without_finalizer(obj, ORPHAN_FINALIZER))


def _delete_dependents(view: View, obj: Object) -> Iterator[Write]:
    uid = obj.metadata.uid
    dependents = view.owned_by(obj.metadata)
    if not any(_blocks(dependent, uid) for dependent in dependents):
        yield Update(without_finalizer(obj, FOREGROUND_FINALIZER))
    remaining = [each for each in dependents if each.metadata.deletion_timestamp is None]
    for dependent in remaining[:CHANGED_AT_ONCE]:
        if not _has_no_live_owner(view, dependent):
            yield Update(_without_owners(dependent, {uid}))
            continue
        blocking = [each for each in view.owned_by(dependent.metadata) if _blocks(each, dependent.metadata.uid)]
        # An object that is already waiting for its dependents may also own this one. Waiting in a cycle would deadlock.
        may_wait = blocking and not any(FOREGROUND_FINALIZER in each.metadata.finalizers for each in blocking)
        yield Remove(dependent, propagation="Foreground" if may_wait else "Background")


def _reconcile_dependent(view: View, obj: Object) -> Plan:
    owners = obj.metadata.owner_references
    deleted_owners = {owner.uid for owner in owners if _is_gone(view, obj, owner)}
    if not deleted_owners:
        return NOTHING
    if len(deleted_owners) == len({owner.uid for owner in owners}):
        return Plan((Remove(obj),))
    return Plan((Update(_without_owners(obj, deleted_owners)),))


def _has_no_live_owner(view: View, obj: Object) -> bool:
    """Return whether every owner is gone or is being deleted in the foreground."""
    for owner in obj.metadata.owner_references:
        if _is_gone(view, obj, owner):
            continue
        stored_owner = _resolve_owner(view, obj, owner)
        if stored_owner is None or FOREGROUND_FINALIZER not in stored_owner.metadata.finalizers:
            return False
    return True


def _blocks(dependent: Object, uid: str) -> bool:
    return any(owner.uid == uid and owner.block_owner_deletion for owner in dependent.metadata.owner_references)


def _is_gone(view: View, obj: Object, owner: OwnerReference) -> bool:
    stored_owner = _resolve_owner(view, obj, owner)
    return stored_owner.metadata.uid != owner.uid if stored_owner is not None else _is_served(view, owner)


def _is_served(view: View, owner: OwnerReference) -> bool:
    if _is_builtin(owner):
        return True
    group, _, version = owner.api_version.rpartition("/")
    return any(
        each.spec.group == group
        and each.spec.names.kind == owner.kind
        and any(served.name == version and served.served for served in each.spec.versions)
        for each in view.list(CustomResourceDefinition)
    )


def _is_builtin(owner: OwnerReference) -> bool:
    try:
        return kinds.by_name(owner.kind).api_version == owner.api_version
    except NotFound:
        return False


def _resolve_owner(view: View, obj: Object, owner: OwnerReference) -> Object | None:
    """Return the stored owner, which is either in the dependent's namespace or cluster-scoped.

    The lookup of a custom kind does not need its definition.
    """
    name = owner.kind if _is_builtin(owner) else kind_name(owner.kind, owner.api_version)
    stored = view.stored(name, obj.metadata.namespace, owner.name) or view.stored(name, "", owner.name)
    return stored.obj if stored is not None else None


def _waiting_owners(view: View, obj: Object) -> Iterator[Key]:
    for owner in obj.metadata.owner_references:
        stored_owner = _resolve_owner(view, obj, owner)
        if stored_owner is not None and stored_owner.metadata.deletion_timestamp is not None:
            yield key_of(stored_owner)


def _without_owners(obj: Object, uids: set[str]) -> Object:
    others = tuple(owner for owner in obj.metadata.owner_references if owner.uid not in uids)
    return with_metadata(obj, owner_references=others)
