"""Select and describe the entries on the timeline of a workload, pod, node or namespace. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from itertools import takewhile
from typing import Any

import msgspec

from orchestr8.manifests import diff
from orchestr8.master.history.access import KindNames
from orchestr8.master.history.ledger import CREATED, DELETED, UPDATED, HistoryEntry, Ledger
from orchestr8.master.state.batches import key_of
from orchestr8.store.command import Key
from orchestr8.store.view import View

_GENERATIONS = 2  # a CronJob has Jobs, which have pods

FILTERS: dict[str, Callable[[HistoryEntry], bool]] = {
    "": lambda entry: True,
    "changes": lambda entry: bool(entry.before or entry.after),
    "deletions": lambda entry: bool(entry.before and not entry.after),
    "warnings": lambda entry: entry.is_warning,
}


def entries_about(
    subject: Key | None, after: int, revisions: Ledger, notes: Ledger, view: View
) -> Iterator[HistoryEntry]:
    """Yield the subject's entries after revision ``after``, newest first. A subject of None means the cluster."""
    everything = _merged(reversed(revisions), reversed(notes), revisions)
    recent = takewhile(lambda entry: entry.revision > after, everything)
    if subject is None:
        return recent
    if subject.kind == "Namespace":
        return (each for each in recent if each.key.namespace == subject.name or each.key == subject)
    if subject.kind == "Node":
        return (each for each in recent if each.node == subject.name or each.key == subject)
    if next(recent, None) is None:
        return iter(())  # the common case when an open page polls
    family = _family(subject, revisions, notes, view)

    def family_entries(ledger: Ledger) -> list[HistoryEntry]:
        return sorted((each for key in family for each in ledger.of(key) if each.revision > after), key=_newest_first)

    return _merged(family_entries(revisions), family_entries(notes), revisions)


def deleted_with(entry: HistoryEntry, revisions: Ledger, definition: str) -> HistoryEntry | None:
    """Return the deletion of the namespace or CRD (``definition``) that caused an object's deletion, if any."""
    if entry.author or entry.reason != DELETED or not entry.before:
        return None
    for parent in (Key("Namespace", "", entry.key.namespace), Key("CustomResourceDefinition", "", definition)):
        earlier = [each for each in revisions.of(parent) if each.revision < entry.revision]
        if earlier and earlier[-1].reason == DELETED:
            return earlier[-1]
    return None


def describe(entry: HistoryEntry, names: KindNames, cause: HistoryEntry | None) -> dict[str, Any]:
    """Return an entry in its API format. ``cause`` is the result of ``deleted_with``."""
    is_revision, message = bool(entry.before or entry.after), entry.message
    if is_revision and entry.reason == UPDATED:
        message = diff.summary(msgspec.json.decode(entry.before), msgspec.json.decode(entry.after))
    elif is_revision and entry.reason == CREATED and entry.node:
        message = f"on {entry.node}"
    elif cause is not None:
        message = f"with {cause.key.kind.lower()} {cause.key.name}"
    is_recreated_elsewhere = entry.key.kind == "Node" or (entry.key.kind == "Pod" and entry.owner is not None)
    return {
        "revision": entry.revision,
        "time": entry.time,
        "type": "change" if is_revision else "warning" if entry.is_warning else "normal",
        "reason": entry.reason,
        "message": message,
        "author": (cause or entry).author,
        "kind": names.kind,
        "resource": names.resource if names.plural != "*" else "",
        "namespace": entry.key.namespace,
        "name": entry.key.name,
        "node": entry.node,
        "canRevert": bool(entry.before) and not (entry.reason == DELETED and is_recreated_elsewhere),
    }


def _newest_first(entry: HistoryEntry) -> int:
    return -entry.revision


def _merged(
    own_revisions: Iterable[HistoryEntry], own_notes: Iterable[HistoryEntry], revisions: Ledger
) -> Iterator[HistoryEntry]:
    """Merge revisions and notes, dropping notes that duplicate a revision of the same write."""
    return heapq.merge(own_revisions, (each for each in own_notes if each.revision not in revisions), key=_newest_first)


def _family(subject: Key, revisions: Ledger, notes: Ledger, view: View) -> set[Key]:
    """Return the subject and everything that it owns or has owned."""
    family, children = {subject}, {subject}
    for _ in range(_GENERATIONS):
        owners = children
        children = {key for owner in owners for ledger in (revisions, notes) for key in ledger.owned_by(owner)}
        for owner in owners:
            if owner.kind != "Pod" and (live := view.stored(*owner)) is not None:
                children.update(map(key_of, view.owned_by(live.obj.metadata.uid)))
        family |= children
    return family
