"""Choose the entries that belong on the timeline of a workload, a pod, a node or a namespace, and word them. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from itertools import takewhile
from typing import Any

import msgspec

from orchestr8.api import differences
from orchestr8.master.batches import key_of
from orchestr8.master.history.access import KindNames
from orchestr8.master.history.ledger import CREATED, DELETED, UPDATED, HistoryEntry, Ledger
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
    """Yield what concerns the subject since the revision ``after``, newest first; None is the whole cluster."""
    everything = _merged(reversed(revisions), reversed(notes), revisions)
    recent = takewhile(lambda entry: entry.revision > after, everything)
    if subject is None:
        return recent
    if subject.kind == "Namespace":
        return (each for each in recent if each.key.namespace == subject.name or each.key == subject)
    if subject.kind == "Node":
        return (each for each in recent if each.node == subject.name or each.key == subject)
    if next(recent, None) is None:
        return iter(())  # the usual answer to an open page
    family = _family(subject, revisions, notes, view)

    def of_family(ledger: Ledger) -> list[HistoryEntry]:
        return sorted((each for key in family for each in ledger.of(key) if each.revision > after), key=_newest_first)

    return _merged(of_family(revisions), of_family(notes), revisions)


def deleted_with(entry: HistoryEntry, revisions: Ledger, definition: str) -> HistoryEntry | None:
    """Return the deletion of the namespace, or of the kind's ``definition``, that made the cluster delete an object."""
    if entry.author or entry.reason != DELETED or not entry.before:
        return None
    for parent in (Key("Namespace", "", entry.key.namespace), Key("CustomResourceDefinition", "", definition)):
        earlier = [each for each in revisions.of(parent) if each.revision < entry.revision]
        if earlier and earlier[-1].reason == DELETED:
            return earlier[-1]
    return None


def describe(entry: HistoryEntry, names: KindNames, cause: HistoryEntry | None) -> dict[str, Any]:
    """Return an entry as the API shows it. ``cause`` is what ``deleted_with`` says."""
    is_revision, message = bool(entry.before or entry.after), entry.message
    if is_revision and entry.reason == UPDATED:
        message = differences.summary(msgspec.json.decode(entry.before), msgspec.json.decode(entry.after))
    elif is_revision and entry.reason == CREATED and entry.node:
        message = f"on {entry.node}"
    elif cause is not None:
        message = f"with {cause.key.kind.lower()} {cause.key.name}"
    comes_back_otherwise = entry.key.kind == "Node" or (entry.key.kind == "Pod" and entry.owner is not None)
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
        "canRevert": bool(entry.before) and not (entry.reason == DELETED and comes_back_otherwise),
    }


def _newest_first(entry: HistoryEntry) -> int:
    return -entry.revision


def _merged(
    own_revisions: Iterable[HistoryEntry], own_notes: Iterable[HistoryEntry], revisions: Ledger
) -> Iterator[HistoryEntry]:
    """Merge both, without the notes of writes that are revisions too: those say the same."""
    return heapq.merge(own_revisions, (each for each in own_notes if each.revision not in revisions), key=_newest_first)


def _family(subject: Key, revisions: Ledger, notes: Ledger, view: View) -> set[Key]:
    """Return the subject and what it owns or has owned."""
    family, youngest = {subject}, {subject}
    for _ in range(_GENERATIONS):
        owners = youngest
        youngest = {key for owner in owners for ledger in (revisions, notes) for key in ledger.owned_by(owner)}
        for owner in owners:
            if owner.kind != "Pod" and (live := view.stored(*owner)) is not None:
                youngest.update(map(key_of, view.owned_by(live.obj.metadata.uid)))
        family |= youngest
    return family
