"""Select and describe the entries on the timeline of a workload, pod, node or namespace. Pure."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from itertools import groupby
from typing import Any

import msgspec

from orchestr8.api import application
from orchestr8.applications.boundary import APPLICATION, Scope
from orchestr8.manifests import diff
from orchestr8.master.history.access import KindNames
from orchestr8.master.history.entry import CREATED, DELETED, UPDATED, HistoryEntry
from orchestr8.master.history.ledger import Ledger
from orchestr8.master.history.scratch import is_rehearsal
from orchestr8.master.state.batches import key_of
from orchestr8.master.state.boundaries import boundaries_in
from orchestr8.store.command import Key
from orchestr8.store.view import View

_GENERATIONS = 2  # a CronJob has Jobs, which have pods

FILTERS: dict[str, Callable[[HistoryEntry], bool]] = {
    "": lambda entry: True,
    "changes": lambda entry: bool(entry.before or entry.after),
    "deletions": lambda entry: bool(entry.before and not entry.after),
    "warnings": lambda entry: entry.is_warning,
}


def candidate_entries(
    subject: Key | None, after: int, until: int, revisions: Ledger, notes: Ledger, view: View
) -> Iterator[HistoryEntry]:
    """Return the entries in a range that may be about the subject, newest first. None means the cluster.

    The caller filters them with ``is_about``, so that it can pause during a long search.
    """
    recent = _merged(*(ledger.between(after, until, newest_first=True) for ledger in (revisions, notes)))
    if subject is None or subject.kind in ("Namespace", "Node"):
        return recent
    if next(recent, None) is None:
        return iter(())  # the common case when an open page polls
    family = _family(subject, revisions, notes, view)
    return _merged(*(ledger.of_hashes(family, after, until) for ledger in (revisions, notes)))


def is_about(subject: Key | None, candidate: HistoryEntry) -> bool:
    if subject is None:
        key = candidate.key
        return not is_rehearsal(key.name if key.kind == "Namespace" else key.namespace)
    if subject.kind not in ("Namespace", "Node") or candidate.key == subject:
        return True
    return subject.name == (candidate.node if subject.kind == "Node" else candidate.key.namespace)


def deleted_with(entry: HistoryEntry, revisions: Ledger, definition: str) -> HistoryEntry | None:
    """Return the deletion of the namespace or CRD (``definition``) that caused an object's deletion, if any."""
    if entry.author or entry.reason != DELETED or not entry.before:
        return None
    for parent in (Key("Namespace", "", entry.key.namespace), Key("CustomResourceDefinition", "", definition)):
        latest = next(revisions.of_hashes([hash(parent)], 0, entry.revision - 1), None)
        if latest is not None and latest.reason == DELETED:
            return latest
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


def _merged(revisions: Iterable[HistoryEntry], notes: Iterable[HistoryEntry]) -> Iterator[HistoryEntry]:
    """Merge revisions and notes, dropping notes that duplicate a revision of the same write."""
    merged = heapq.merge(revisions, notes, key=_newest_first)
    return (next(same_write) for _, same_write in groupby(merged, _newest_first))


def _family(subject: Key, revisions: Ledger, notes: Ledger, view: View) -> set[int]:
    """Return the key hashes of the subject and everything that it owns or has owned."""
    live_children = [subject]
    if subject.kind == application.STORED_KIND:
        boundary = boundaries_in(view, subject.namespace).of(Scope(APPLICATION, subject.name))
        live_children += (Key(kind, subject.namespace, name) for kind, name in boundary.contents)
    family, children = set(map(hash, live_children)), set(map(hash, live_children))
    for _ in range(_GENERATIONS):
        live_owners = filter(None, (view.stored(*key) for key in live_children if key.kind != "Pod"))
        live_children = [key_of(child) for owner in live_owners for child in view.owned_by(owner.obj.metadata)]
        children = {child for owner in children for ledger in (revisions, notes) for child in ledger.owned_by(owner)}
        children.update(map(hash, live_children))
        family |= children
    return family
