"""Compute what a write does to ``metadata.managedFields``: one entry for each manager and way of writing.

A field belongs to whoever changed it last. An update takes fields over from others; an apply is told of the conflict,
and takes them only by force. Several may apply the same value and then share the field. An object without entries was
made by our own controllers, which keep none: updates leave it so, and the first apply finds all that is there in the
hands of ``before-first-apply``.
"""

from __future__ import annotations

import datetime as dt
from functools import reduce
from typing import Any, Literal

import msgspec

from orchestr8.api import canonical
from orchestr8.api.apply.applying import check_unique, merged, pruned
from orchestr8.api.apply.field_sets import Fields, difference, intersection, is_set, paths, union, without_below
from orchestr8.api.apply.last_applied import KUBECTL, last_applied_fields
from orchestr8.api.apply.layout import Layout, differences, fields_of_value
from orchestr8.api.meta import ManagedFieldsEntry
from orchestr8.errors import Cause, Conflict

Entries = tuple[ManagedFieldsEntry, ...]
_Read = tuple[ManagedFieldsEntry, Fields]

_FORM = "FieldsV1"
_BEFORE = "before-first-apply"
_OLDEST = "ancient-changes"
_UPDATERS_AT_MOST = 10  # of more, the oldest become one
_LONG_AGO = dt.datetime.min.replace(tzinfo=dt.UTC)


class FieldManager(msgspec.Struct, frozen=True, kw_only=True):
    """Identify who writes an object, how and when. ``api_version`` is the object's version as the writer sees it."""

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
            fields_type=_FORM,
            fields_v1=msgspec.Raw(canonical.encode(fields)),
            subresource=self.subresource or None,
        )

    def owns(self, entry: ManagedFieldsEntry) -> bool:
        """Return whether the entry is this manager's own.

        Whoever applies in a newer version goes on with what he applied in an older one.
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
    """Return the entries after ``writer`` has replaced ``old`` by ``new``."""
    changed, gone = differences(layout, old, new)
    if not entries or not (changed or gone):
        return entries
    others = [(entry, _read(entry)) for entry in entries if not writer.owns(entry)]
    mine = without_below(_fields_of(entries, writer), gone)
    return _sorted_entries(_remaining_entries(others, changed, gone), writer, union(mine, changed))


def after_apply(
    layout: Layout, live: dict[str, Any], config: dict[str, Any], entries: Entries, writer: FieldManager, force: bool
) -> tuple[dict[str, Any], Entries]:
    """Return what ``live`` becomes when ``writer`` applies ``config``, and the entries afterwards.

    Raises BadRequest for an item that is given twice and, without ``force``, Conflict with a cause for each field that
    somebody else manages.
    """
    check_unique(layout, config)
    unchanged = entries
    if not entries and live:
        before = msgspec.structs.replace(writer, manager=_BEFORE, operation="Update", subresource="")
        entries = (before.entry(fields_of_value(layout, live, all_levels=True)),)
    mine, claimed = _fields_of(entries, writer), fields_of_value(layout, config)
    others = [(entry, _read(entry)) for entry in entries if not writer.owns(entry)]
    managed = reduce(union, (fields for _, fields in others), claimed)
    new = pruned(layout, merged(layout, live, config), mine, managed)
    changed, gone = differences(layout, live, new)
    if not (changed or gone) and mine == claimed:
        return live, unchanged
    if not force:
        _check(layout, live, changed, others, writer)
    return new, _sorted_entries(_remaining_entries(others, changed, gone), writer, claimed)


def after_other_version(
    layout: Layout,
    old: dict[str, Any],
    new: dict[str, Any],
    entries: Entries,
    api_version: str,
    writer: FieldManager,
    force: bool,
) -> Entries:
    """Return the entries after a write in another version than ``api_version``.

    In ``api_version`` the write replaced ``old`` by ``new``; entries of that version lose the fields that changed.
    Raises Conflict as ``after_apply`` does.
    """
    changed, gone = differences(layout, old, new)
    theirs = [(entry, _read(entry)) for entry in entries if entry.api_version == api_version]
    if writer.operation == "Apply" and not force:
        _check(layout, old, changed, theirs, writer)
    return tuple(
        left
        for entry in entries
        for left in (
            [entry] if entry.api_version != api_version else _remaining_entries([(entry, _read(entry))], changed, gone)
        )
    )


def initial_entries(entries: Entries, by_client: Entries) -> Entries:
    """Return the entries that a write starts from: the client's own if it sent valid ones, else the object's
    ``entries``.

    A client may replace them, or reset them with a single empty entry. Entries that it leaves out, or that are invalid,
    do not count: most clients know nothing of them.
    """
    if not by_client or by_client == entries:
        return entries
    if by_client == (ManagedFieldsEntry(),):
        return ()
    return by_client if all(map(_is_valid, by_client)) else entries


# -- entries ---------------------------------------------------------------------------------------


def _read(entry: ManagedFieldsEntry) -> Fields:
    fields: Fields = msgspec.json.decode(entry.fields_v1 or b"{}")
    return fields


def _fields_of(entries: Entries, writer: FieldManager) -> Fields:
    return reduce(union, (_read(entry) for entry in entries if writer.owns(entry)), {})


def _remaining_entries(others: list[_Read], changed: Fields, gone: Fields) -> list[ManagedFieldsEntry]:
    """Return what the other managers still manage after ``changed`` has gone over to the writer."""
    left: list[ManagedFieldsEntry] = []
    for entry, before in others:
        fields = difference(without_below(before, gone), changed)
        if fields == before:
            left.append(entry)
        elif fields:
            left.append(msgspec.structs.replace(entry, fields_v1=msgspec.Raw(canonical.encode(fields))))
    return left


def _sorted_entries(others: list[ManagedFieldsEntry], writer: FieldManager, fields: Fields) -> Entries:
    """Sort the entries as Kubernetes does: those of applies first, then by time."""
    entries = [*others, writer.entry(fields)] if fields else others
    if len(entries) < 2:
        return tuple(entries)
    updaters = sorted((entry for entry in entries if entry.operation == "Update"), key=_age_key)
    if len(updaters) > _UPDATERS_AT_MOST:
        oldest = updaters[: len(updaters) - _UPDATERS_AT_MOST + 1]
        together = msgspec.Raw(canonical.encode(reduce(union, map(_read, oldest))))
        updaters = updaters[len(oldest) :]
        updaters.append(msgspec.structs.replace(oldest[-1], manager=_OLDEST, subresource=None, fields_v1=together))
    appliers = [entry for entry in entries if entry.operation != "Update"]
    return (*sorted(appliers, key=_age_key), *sorted(updaters, key=_age_key))


def _age_key(entry: ManagedFieldsEntry) -> tuple[dt.datetime, str, str]:
    return entry.time or _LONG_AGO, entry.manager or "", entry.subresource or ""


def _is_valid(entry: ManagedFieldsEntry) -> bool:
    if not entry.manager or entry.operation not in ("Apply", "Update") or entry.fields_type != _FORM:
        return False
    return is_set(_read(entry))


# -- conflicts -------------------------------------------------------------------------------------


def _check(layout: Layout, live: dict[str, Any], changed: Fields, others: list[_Read], writer: FieldManager) -> None:
    """Raise Conflict, worded as in Kubernetes, when the change touches fields that others manage."""
    passed_over = last_applied_fields(layout, live) if writer.manager == KUBECTL else {}
    overlaps = [(entry, difference(intersection(fields, changed), passed_over)) for entry, fields in others]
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
    """Name a manager as messages do: ``"kubectl-edit" using apps/v1``."""
    manager = f'"{entry.manager}"'
    if entry.subresource:
        manager += f' with subresource "{entry.subresource}"'
    return f"{manager} using {entry.api_version}" if entry.operation == "Update" else manager
