"""Compute how a write changes ``metadata.managedFields``, which has one entry per manager and operation.

A field belongs to the manager that changed it last. An update takes fields from other managers, whereas an apply gets a
conflict unless it is forced. Managers that apply the same value share the field. An object without entries was created
by our own controllers, which do not record any. Updates keep it that way, and the first apply attributes all existing
fields to ``before-first-apply``.
"""

from __future__ import annotations

import datetime as dt
from functools import reduce
from typing import Any, Literal

import msgspec

from orchestr8.api.apply.field_sets import Fields, difference, intersection, is_set, paths, union, without_below
from orchestr8.api.apply.last_applied import KUBECTL, last_applied_fields
from orchestr8.api.apply.layout import Layout, differences, fields_of_value
from orchestr8.api.apply.merge import check_unique, merge_config, prune_dropped
from orchestr8.api.encoding import canonical
from orchestr8.api.meta import ManagedFieldsEntry
from orchestr8.errors import Cause, Conflict

Entries = tuple[ManagedFieldsEntry, ...]
_DecodedEntry = tuple[ManagedFieldsEntry, Fields]

_FIELDS_TYPE = "FieldsV1"
_BEFORE_FIRST_APPLY = "before-first-apply"
_ANCIENT_CHANGES = "ancient-changes"
_MAX_UPDATERS = 10  # beyond this, the oldest entries are merged into one
_MIN_TIME = dt.datetime.min.replace(tzinfo=dt.UTC)


class FieldManager(msgspec.Struct, frozen=True, kw_only=True):
    """The manager, operation and time of a write. ``api_version`` is the version that the writer uses."""

    manager: str
    operation: Literal["Apply", "Update"] = "Update"
    api_version: str
    subresource: str = ""
    now: dt.datetime

    def entry(self, fields: Fields) -> ManagedFieldsEntry:
        return ManagedFieldsEntry(
            manager=self.manager,
            operation=self.operation,
            api_version=self.api_version,
            time=self.now,
            fields_type=_FIELDS_TYPE,
            fields_v1=msgspec.Raw(canonical.encode(fields)),
            subresource=self.subresource or None,
        )

    def owns(self, entry: ManagedFieldsEntry) -> bool:
        """Return whether the entry belongs to this manager.

        A manager that applies in a newer API version keeps the entry from its apply in an older version.
        """
        if (entry.manager, entry.operation) != (self.manager, self.operation):
            return False
        same_version = self.operation == "Apply" or entry.api_version == self.api_version
        return same_version and (entry.subresource or "") == self.subresource


def after_create(layout: Layout, empty: dict[str, Any], new: dict[str, Any], writer: FieldManager) -> Entries:
    """Return the entries of a new object. ``empty`` is an object of the same kind that sets nothing."""
    fields = differences(layout, empty, new).changed
    return (writer.entry(fields),) if fields else ()


def after_update(
    layout: Layout, old: dict[str, Any], new: dict[str, Any], entries: Entries, writer: FieldManager
) -> Entries:
    """Return the entries after ``writer`` has replaced ``old`` with ``new``."""
    changed, removed = differences(layout, old, new)
    if not entries or not (changed or removed):
        return entries
    others = [(entry, _decode_fields(entry)) for entry in entries if not writer.owns(entry)]
    owned = without_below(_fields_of(entries, writer), removed)
    return _sorted_entries(_remaining_entries(others, changed, removed), writer, union(owned, changed))


def after_apply(
    layout: Layout, live: dict[str, Any], config: dict[str, Any], entries: Entries, writer: FieldManager, force: bool
) -> tuple[dict[str, Any], Entries]:
    """Return the object and its entries after ``writer`` applies ``config`` to ``live``.

    Raises BadRequest for duplicate list items. Unless ``force`` is set, raises Conflict with one cause for each changed
    field that another manager owns.
    """
    check_unique(layout, config)
    unchanged = entries
    if not entries and live:
        before = msgspec.structs.replace(writer, manager=_BEFORE_FIRST_APPLY, operation="Update", subresource="")
        entries = (before.entry(fields_of_value(layout, live, all_levels=True)),)
    owned, claimed = _fields_of(entries, writer), fields_of_value(layout, config)
    others = [(entry, _decode_fields(entry)) for entry in entries if not writer.owns(entry)]
    managed = reduce(union, (fields for _, fields in others), claimed)
    new = prune_dropped(layout, merge_config(layout, live, config), owned, managed)
    changed, removed = differences(layout, live, new)
    if not (changed or removed) and owned == claimed:
        return live, unchanged
    if not force:
        _check_conflicts(layout, live, changed, others, writer)
    return new, _sorted_entries(_remaining_entries(others, changed, removed), writer, claimed)


def after_other_version(
    layout: Layout,
    old: dict[str, Any],
    new: dict[str, Any],
    entries: Entries,
    api_version: str,
    writer: FieldManager,
    force: bool,
) -> Entries:
    """Update the entries of ``api_version`` after a write that used a different version.

    ``old`` and ``new`` are the object before and after the write, converted to ``api_version``. Entries of that version
    lose the fields that changed. Raises Conflict as ``after_apply`` does.
    """
    changed, removed = differences(layout, old, new)
    in_version = [(entry, _decode_fields(entry)) for entry in entries if entry.api_version == api_version]
    if writer.operation == "Apply" and not force:
        _check_conflicts(layout, old, changed, in_version, writer)
    return tuple(
        remaining
        for entry in entries
        for remaining in (
            [entry]
            if entry.api_version != api_version
            else _remaining_entries([(entry, _decode_fields(entry))], changed, removed)
        )
    )


def initial_entries(entries: Entries, by_client: Entries) -> Entries:
    """Return the entries that a write starts from: the client's if they are valid, otherwise ``entries``.

    A client may replace the entries, or reset them by sending a single empty entry. Missing or invalid entries are
    ignored, because most clients are unaware of managedFields.
    """
    if not by_client or by_client == entries:
        return entries
    if by_client == (ManagedFieldsEntry(),):
        return ()
    return by_client if all(map(_is_valid, by_client)) else entries


# -- entries ---------------------------------------------------------------------------------------


def _decode_fields(entry: ManagedFieldsEntry) -> Fields:
    fields: Fields = msgspec.json.decode(entry.fields_v1 or b"{}")
    return fields


def _fields_of(entries: Entries, writer: FieldManager) -> Fields:
    return reduce(union, (_decode_fields(entry) for entry in entries if writer.owns(entry)), {})


def _remaining_entries(others: list[_DecodedEntry], changed: Fields, removed: Fields) -> list[ManagedFieldsEntry]:
    """Return the other managers' entries after the writer has taken over ``changed``."""
    remaining: list[ManagedFieldsEntry] = []
    for entry, before in others:
        fields = difference(without_below(before, removed), changed)
        if fields == before:
            remaining.append(entry)
        elif fields:
            remaining.append(msgspec.structs.replace(entry, fields_v1=msgspec.Raw(canonical.encode(fields))))
    return remaining


def _sorted_entries(others: list[ManagedFieldsEntry], writer: FieldManager, fields: Fields) -> Entries:
    """Sort the entries as Kubernetes does: Apply before Update, then by time."""
    entries = [*others, writer.entry(fields)] if fields else others
    if len(entries) < 2:
        return tuple(entries)
    updaters = sorted((entry for entry in entries if entry.operation == "Update"), key=_age_key)
    if len(updaters) > _MAX_UPDATERS:
        oldest = updaters[: len(updaters) - _MAX_UPDATERS + 1]
        combined = msgspec.Raw(canonical.encode(reduce(union, map(_decode_fields, oldest))))
        updaters = updaters[len(oldest) :]
        updaters.append(
            msgspec.structs.replace(oldest[-1], manager=_ANCIENT_CHANGES, subresource=None, fields_v1=combined)
        )
    appliers = [entry for entry in entries if entry.operation != "Update"]
    return (*sorted(appliers, key=_age_key), *sorted(updaters, key=_age_key))


def _age_key(entry: ManagedFieldsEntry) -> tuple[dt.datetime, str, str]:
    return entry.time or _MIN_TIME, entry.manager or "", entry.subresource or ""


def _is_valid(entry: ManagedFieldsEntry) -> bool:
    if not entry.manager or entry.operation not in ("Apply", "Update") or entry.fields_type != _FIELDS_TYPE:
        return False
    return is_set(_decode_fields(entry))


# -- conflicts -------------------------------------------------------------------------------------


def _check_conflicts(
    layout: Layout, live: dict[str, Any], changed: Fields, others: list[_DecodedEntry], writer: FieldManager
) -> None:
    """Raise Conflict, with Kubernetes' wording, if the change touches fields that other managers own."""
    migrated = last_applied_fields(layout, live) if writer.manager == KUBECTL else {}
    overlaps = [(entry, difference(intersection(fields, changed), migrated)) for entry, fields in others]
    conflicts = [(_describe(entry), list(paths(fields))) for entry, fields in overlaps if fields]
    causes = tuple(
        Cause(path, f"conflict with {manager}", "FieldManagerConflict") for manager, each in conflicts for path in each
    )
    if len(causes) == 1:
        raise Conflict(f"Apply failed with 1 conflict: {causes[0].message}: {causes[0].field}", causes)
    if causes:
        listed = (f"conflicts with {manager}:" + "".join(f"\n- {path}" for path in each) for manager, each in conflicts)
        raise Conflict(f"Apply failed with {len(causes)} conflicts: " + "\n".join(sorted(listed)), causes)


def _describe(entry: ManagedFieldsEntry) -> str:
    """Format a manager for messages: ``"kubectl-edit" using apps/v1``."""
    manager = f'"{entry.manager}"'
    if entry.subresource:
        manager += f' with subresource "{entry.subresource}"'
    return f"{manager} using {entry.api_version}" if entry.operation == "Update" else manager
