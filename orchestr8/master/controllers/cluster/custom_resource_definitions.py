"""Accept the names of a CustomResourceDefinition, and delete its objects before the definition is removed.

Two kinds in one group cannot share a name; the definition that had it first keeps it. A finalizer holds a deleted
definition until all objects of its kind are gone. Those objects are deleted in the foreground, because once the
definition is gone the garbage collector cannot tell whether their dependents still have an owner.

Source: Kubernetes, "Extend the Kubernetes API with CustomResourceDefinitions".
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

import msgspec

from orchestr8.api.custom.definition import (
    CLEANUP_FINALIZER,
    CustomResourceDefinition,
    CustomResourceDefinitionCondition,
    CustomResourceDefinitionNames,
    CustomResourceDefinitionStatus,
)
from orchestr8.api.custom.object import is_custom, kind_name
from orchestr8.api.machinery.conditions import has_condition, replace_condition, transition_time
from orchestr8.api.meta import with_metadata
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Remove, Update, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds

DELETED_AT_ONCE = 500
_KIND = CustomResourceDefinition.__name__
_CONFLICT_MESSAGES = {
    False: "no conflicts found",
    True: "the name is already in use by another definition in this group",
}


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one CustomResourceDefinition."""
    definition = view.get(CustomResourceDefinition, "", key.name)
    if definition is None:
        return NOTHING
    if definition.metadata.deletion_timestamp is not None:
        return _finalize(view, definition, now.wall)
    names, conflict = _accept_names(view, definition)
    established = has_condition(definition, "Established") or not conflict
    status = msgspec.structs.replace(definition.status, accepted_names=names)
    status = _with_condition(
        status, "NamesAccepted", not conflict, conflict or "NoConflicts", _CONFLICT_MESSAGES[bool(conflict)], now.wall
    )
    reason = "InitialNamesAccepted" if established else "NotAccepted"
    message = "the initial names have been accepted" if established else "not all names are accepted"
    status = _with_condition(status, "Established", established, reason, message, now.wall)
    if status == definition.status:
        return NOTHING
    return Plan((UpdateStatus(msgspec.structs.replace(definition, status=status)),))


def affected(change: Change, view: View) -> Iterator[Key]:
    """Yield the definitions in the same group, since a name may now be free, or a deleted object's definition."""
    if change.key.kind == _KIND:
        group = change.key.name.partition(".")[2]
        yield from (key for key in all_keys(view) if key.name.partition(".")[2] == group)
    elif change.after is None and is_custom(change.key.kind):
        for definition in view.list(CustomResourceDefinition):
            if definition.metadata.deletion_timestamp is not None and _stored_kind(definition) == change.key.kind:
                yield Key(_KIND, "", definition.metadata.name)


def all_keys(view: View) -> Iterator[Key]:
    for stored in view.stored_list(_KIND):
        yield stored.key


def _accept_names(view: View, definition: CustomResourceDefinition) -> tuple[CustomResourceDefinitionNames, str]:
    """Return the accepted names and the conflict reason, which is "" if all requested names were accepted."""
    others = [
        each.status.accepted_names
        for each in view.list(CustomResourceDefinition)
        if each.spec.group == definition.spec.group and each.metadata.name != definition.metadata.name
    ]
    resources = {name for names in others for name in (names.plural, names.singular, *names.short_names) if name}
    kinds = {name for names in others for name in (names.kind, names.list_kind) if name}
    requested, accepted = definition.spec.names, definition.status.accepted_names
    for taken, names, reason in (
        (resources, (requested.plural,), "PluralConflict"),
        (resources, (requested.singular,), "SingularConflict"),
        (resources, requested.short_names, "ShortNamesConflict"),
        (kinds, (requested.kind,), "KindConflict"),
        (kinds, (requested.list_kind,), "ListKindConflict"),
    ):
        if taken.intersection(names):
            return accepted, reason
    return requested, ""


def _finalize(view: View, definition: CustomResourceDefinition, now: datetime) -> Plan:
    if CLEANUP_FINALIZER not in definition.metadata.finalizers:
        return NOTHING
    objects = [stored.obj for stored in view.stored_list(_stored_kind(definition))]
    if not objects:
        finalizers = tuple(name for name in definition.metadata.finalizers if name != CLEANUP_FINALIZER)
        return Plan((Update(with_metadata(definition, finalizers=finalizers)),))
    remaining = [obj for obj in objects if obj.metadata.deletion_timestamp is None][:DELETED_AT_ONCE]
    removals = (
        Remove(obj, propagation="Foreground" if view.owned_by(obj.metadata) else "Background") for obj in remaining
    )
    message = "CustomResource deletion is in progress"
    status = _with_condition(definition.status, "Terminating", True, "InstanceDeletionInProgress", message, now)
    changed = msgspec.structs.replace(definition, status=status)
    return Plan((*removals, *([UpdateStatus(changed)] if status != definition.status else [])))


def _stored_kind(definition: CustomResourceDefinition) -> str:
    return kind_name(definition.status.accepted_names.kind, f"{definition.spec.group}/")


def _with_condition(
    status: CustomResourceDefinitionStatus, type_: str, is_true: bool, reason: str, message: str, now: datetime
) -> CustomResourceDefinitionStatus:
    """Return ``status`` with the condition set. The transition time changes only when the value does."""
    value = "True" if is_true else "False"
    before = next((each for each in status.conditions if each.type == type_), None)
    since = transition_time(before, value, to_seconds(now))
    condition = CustomResourceDefinitionCondition(
        type=type_, status=value, reason=reason, message=message, last_transition_time=since
    )
    return msgspec.structs.replace(status, conditions=replace_condition(status.conditions, condition))
