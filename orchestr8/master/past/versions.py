"""Reconstruct a namespace's objects at an earlier time."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping

import msgspec

from orchestr8.api.meta import controller_of
from orchestr8.api.operation import CLAIM
from orchestr8.applications.boundary import (
    MEMBER_KINDS,
    REFERRING_KINDS,
    WORKLOAD_KINDS,
    Boundaries,
    Outline,
    Ref,
    outline_of,
)
from orchestr8.applications.clone import ISSUED_MARKS
from orchestr8.applications.followers import FOLLOWER_KINDS, FOLLOWS, updated_follower
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.errors import Conflict, Forbidden, Unavailable
from orchestr8.manifests import export
from orchestr8.master.apiserver.fairness.executor import TimeSlice
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.history.access import Reader
from orchestr8.master.history.entry import DELETED, HistoryEntry
from orchestr8.master.history.ledger import Ledger
from orchestr8.master.history.recorder import History
from orchestr8.master.past.stopping import resumed
from orchestr8.store.command import Key


class _Metadata(msgspec.Struct):
    labels: dict[str, str] = {}


class _Labelled(msgspec.Struct):
    metadata: _Metadata


class NamespaceVersion:
    """The present objects of a namespace, with some changes taken back. Only the objects in use are fully decoded."""

    def __init__(self, api: RequesterApi) -> None:
        stored = (each for kind in MEMBER_KINDS for each in api.view.stored_list(kind, api.namespace))
        # Pods keep using a claim that is being deleted.
        self.json = {e.key: e.json for e in stored if e.kind == CLAIM or not e.obj.metadata.deletion_timestamp}
        jobs = (each for each in api.view.stored_list("Job", api.namespace) if not controller_of(each.obj))
        self._jobs = [outline_of(msgspec.json.decode(each.json)) for each in jobs]
        self._namespace = api.namespace
        self.errors: dict[Key, Conflict | Forbidden] = {}

    def find(self, key: Key) -> Document | None:
        if key in self.errors:
            raise self.errors[key]
        if not self.json.get(key):
            return None
        document = resumed(msgspec.json.decode(self.json[key]))
        followed = Key("Deployment", self._namespace, self._labels(key).get(FOLLOWS, ""))
        if key.kind in FOLLOWER_KINDS and FOLLOWS not in self._labels(followed) and (main := self.find(followed)):
            return updated_follower(document, main)  # the history omits that controller's writes
        return document

    def boundaries(self) -> Boundaries:
        """A rewind leaves Jobs alone, so each version has the present ones."""

        def outline(key: Key) -> Outline:
            if key.kind in REFERRING_KINDS:
                return outline_of(msgspec.json.decode(self.json[key]))
            return Outline(Ref(key.kind, key.name), self._labels(key))

        return Boundaries([*(outline(key) for key, json in self.json.items() if json), *self._jobs])

    def keep_mounted(self, deleted_claims: Mapping[Key, bytes]) -> None:
        """Add the missing claims that a workload names. A StatefulSet creates those of its templates by itself."""
        missing = {key: json for key, json in deleted_claims.items() if not self.json.get(key)}
        workloads = (json for key, json in self.json.items() if missing and json and key.kind in WORKLOAD_KINDS)
        used = {ref for json in workloads for ref in outline_of(msgspec.json.decode(json)).uses}
        self.json |= {key: json for key, json in missing.items() if Ref(CLAIM, key.name) in used}

    def is_generated(self, key: Key) -> bool:
        found = self.find(key)
        return found is not None and (
            export.is_created_by_cluster(found) or not ISSUED_MARKS.isdisjoint(annotations_of(found))
        )

    def _labels(self, key: Key) -> dict[str, str]:
        return msgspec.json.decode(json, type=_Labelled).metadata.labels if (json := self.json.get(key)) else {}


async def caught_up_history(api: RequesterApi) -> History:
    history = api.deps.history
    assert isinstance(history, History)
    await api.deps.store.read_barrier()
    await history.catch_up()
    return history


async def read_revisions(api: RequesterApi) -> Ledger:
    """Return the complete history of objects. Raises Unavailable."""
    history = await caught_up_history(api)
    if history.gaps:
        raise Unavailable("this master is still fetching the history from the others: try again in a minute")
    return history.revisions


async def read_version(api: RequesterApi, at: dt.datetime, *, is_undo: bool) -> NamespaceVersion:
    """Return the objects at a time. Each one is as its first later change found it.

    The history dates a deletion by its request, but a claim lasts as long as pods use it. A deleted claim therefore
    counts if a workload still mounts it, except in an undo, which returns only what a rewind has set aside.
    """
    await api.deps.store.read_barrier()
    version = NamespaceVersion(api)
    revisions = await read_revisions(api)
    millis = int(at.timestamp() * 1000)
    reader = Reader(api.may, api.view, revisions, None)
    turn = TimeSlice(api.deps.clock.processor_seconds)
    last_of_claims: dict[Key, HistoryEntry] = {}
    for entry in revisions.in_namespace(api.namespace):
        await turn.pause_if_due()
        if (key := entry.key).kind not in MEMBER_KINDS or entry.unix_millis < millis:
            if key.kind == CLAIM and not is_undo:
                last_of_claims.setdefault(key, entry)
            continue
        if reader.is_from_earlier_namespace(entry, api.namespace) and not reader.sees(entry):
            continue  # even an error would reveal the names of that namespace's objects
        version.json[key] = entry.before
        version.errors.pop(key, None)
        if not reader.sees(entry):
            version.errors[key] = Forbidden(
                f"you may not read the {key.kind} objects of that time: ask an administrator"
            )
        elif entry.previous_millis >= millis:
            since = dt.datetime.fromtimestamp(entry.previous_millis // 1000 + 1, at.tzinfo)
            version.errors[key] = Conflict(
                f"the history of {label_of(key)} has overflowed, and lacks its version of that time: choose a time "
                f"from before that series of changes, or from {since:%Y-%m-%d %H:%M:%S %z} on"
            )
    version.keep_mounted({key: e.before for key, e in last_of_claims.items() if e.reason == DELETED and reader.sees(e)})
    return version


def label_of(key: Key) -> str:
    return f"{key.kind.lower()}/{key.name}"
