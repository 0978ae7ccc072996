"""Stream the changes since a revision, one JSON event a line, until the client or its timeout ends the watch.

Without a resourceVersion (or with "0"), the watch starts with an ADDED event for every existing object; with
``sendInitialEvents=true`` it does too, followed by a BOOKMARK that ends them. An object that begins or stops matching
the selectors is ADDED or DELETED for this watch.

The watch ends with an ERROR event of 410 Expired when its start is older than the history, or when its reader is too
slow; the client then lists again. It also ends when an object cannot be converted: no change is skipped.
Source: Kubernetes, "API Concepts", sections on watches, bookmarks and streaming lists.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable, Iterator
from contextlib import suppress
from dataclasses import dataclass

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api import codec
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.kind import Kind
from orchestr8.api.meta import ListMeta, Object, ObjectMeta, with_metadata
from orchestr8.errors import Expired, Invalid, Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.executor import run_fairly
from orchestr8.master.apiserver.formats import tables
from orchestr8.master.apiserver.messages import HttpError, Query, Request, Send, StreamResponse
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.statuses import status_of
from orchestr8.master.apiserver.verbs.selection import ObjectSelection, catch_up, parse_revision, parse_selection
from orchestr8.master.apiserver.verbs.watch_groups import WatchGroups
from orchestr8.master.apiserver.versions import local_conversion
from orchestr8.master.apiserver.versions.conversion import SharedConversions, to_requested_version
from orchestr8.store.command import Key
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import Change

INITIAL_EVENTS_END = "k8s.io/initial-events-end"
_CACHED_DELETIONS = 512
_INITIAL_BATCH = 100  # objects in one write


@dataclass(frozen=True, slots=True)
class _Start:
    """Say where a watch starts.

    ``revision`` is None for the newest and 0 for what this master has. ``initial`` asks for an ADDED event for each
    existing object first.
    """

    revision: int | None
    initial: bool
    closing_bookmark: bool
    bookmarks: bool
    timeout_seconds: float


class _KindRedefined(Orchestr8Error):
    """End a watch of a custom kind: its client starts a new one, and gets objects by the new definition."""


class WatchHandler:
    """Serve all watches of one master, which share the encoding of what is the same for each of them."""

    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._encodings = _SharedEncodings(deps)
        self._groups = WatchGroups(deps.store)
        self.count = 0

    def answer(self, target: ResourceTarget, request: Request) -> StreamResponse:
        """Return the stream of events. Raises BadRequest and Invalid for parameters that contradict each other."""
        selected = parse_selection(target, request.query)
        start = _start(request.query)
        form = tables.requested_table(request)
        encode = (
            _Encoder(selected, self._encodings, self._deps)
            if form is None
            else _TableEncoder(selected, self._encodings, self._deps, form)
        )

        async def run(send: Send) -> None:
            self.count += 1
            try:
                with trio.move_on_after(start.timeout_seconds), suppress(_KindRedefined):
                    revision = await self._send_existing(selected, start, encode, send)
                    await self._groups.follow(revision, encode, send, bookmarks=start.bookmarks)
            except (Expired, HttpError) as error:
                await send(_line("ERROR", codec.encode(status_of(error))))
            finally:
                self.count -= 1

        return StreamResponse(run, content_type=tables.CONTENT_TYPE if form is not None else "application/json")

    async def _send_existing(self, selected: ObjectSelection, start: _Start, encode: _Encoder, send: Send) -> int:
        """Send the events that come before the changes, and return the revision after which these begin."""
        revision, existing = await run_fairly(self._beginning(selected, start))
        await send(b"")  # not before: a client that has the response's head counts on seeing what it writes next
        for index in range(0, len(existing), _INITIAL_BATCH):
            await send(b"".join(encode.added(each) for each in existing[index : index + _INITIAL_BATCH]))
        if start.closing_bookmark:
            await send(encode.bookmark(revision, {INITIAL_EVENTS_END: "true"}))
        return revision

    async def _beginning(self, selected: ObjectSelection, start: _Start) -> tuple[int, list[StoredObject]]:
        """Return the revision after which the changes begin, and the objects that exist before."""
        store = self._deps.store
        if start.revision is None:
            await store.read_barrier()
        else:
            await catch_up(store, start.revision)
        if start.revision and not start.initial:
            return start.revision, []
        view = store.view()
        revision = view.revision
        existing = await selected.select(self._deps, view) if start.initial else []
        return revision, await to_requested_version(self._deps, selected.kind, existing)


class _SharedEncodings:
    """Convert and encode once what watches of different groups need."""

    def __init__(self, deps: ApiDeps) -> None:
        self._conversions = SharedConversions(deps)
        self._deletions: OrderedDict[tuple[int, str], bytes] = OrderedDict()

    async def converted(self, selected: ObjectSelection, batch: list[Change]) -> list[Change]:
        """Return the changes with objects in the version of the watch.

        When a webhook converts them, only the changes that concern the watch are returned.
        """
        kind = selected.kind
        if not local_conversion.has_conversion_webhook(kind):
            return batch
        batch = [change for change in batch if selected.covers(change.key)]
        objects = [each for change in batch for each in (change.before, change.after) if each is not None]
        converted = await self._conversions.to_requested_version(kind, objects)

        def convert(stored: StoredObject | None) -> StoredObject | None:
            return converted[stored] if stored is not None else None

        return [msgspec.structs.replace(each, before=convert(each.before), after=convert(each.after)) for each in batch]

    def deleted(self, before: StoredObject, revision: int) -> bytes:
        """Return the last state of an object that is gone (for a watch), at the revision of its deletion."""
        key = revision, before.obj.api_version
        encoded = self._deletions.get(key)
        if encoded is None:
            encoded = codec.encode(with_metadata(before.obj, resource_version=str(revision)))
            self._deletions[key] = encoded
            if len(self._deletions) > _CACHED_DELETIONS:
                self._deletions.popitem(last=False)
        return encoded


class _Encoder:
    """Encode changes as lines for one watch; all watches share the bytes of the objects."""

    def __init__(self, selection: ObjectSelection, shared: _SharedEncodings, deps: ApiDeps) -> None:
        self._selection = selection
        self._shared = shared
        self._opened_revision = deps.store.revision

    @property
    def group_key(self) -> Hashable | None:
        """Identify the selection; None if a webhook converts its objects, since a group must not wait for that."""
        selected = self._selection
        if local_conversion.has_conversion_webhook(selected.kind):
            return None
        return id(selected.kind), selected.namespace, selected.labels, selected.fields

    @property
    def topic(self) -> Key | None:
        return self._selection.watch_key

    def added(self, stored: StoredObject) -> bytes:
        return _line("ADDED", self._object(stored))

    async def changed(self, batch: list[Change]) -> bytes:
        """Return the lines for these changes. Raises HttpError and _KindRedefined."""
        kind = self._selection.kind
        # A watch that continues from before a new definition has that definition already.
        if any(change.revision > self._opened_revision and _redefines(change, kind) for change in batch):
            raise _KindRedefined(kind.name)
        return b"".join(self._lines(await self._shared.converted(self._selection, batch)))

    def _lines(self, batch: list[Change]) -> Iterator[bytes]:
        for change in batch:
            if not self._selection.covers(change.key):
                continue
            before, after = self._selected(change.before), self._selected(change.after)
            if after is not None:
                yield _line("ADDED" if before is None else "MODIFIED", self._object(after))
            elif before is not None:
                yield _line("DELETED", self._deleted_object(before, change.revision))

    def bookmark(self, revision: int, annotations: dict[str, str]) -> bytes:
        kind = self._selection.kind
        meta = ObjectMeta(resource_version=str(revision), annotations=annotations)
        obj = Object(api_version=kind.api_version, kind=kind.kind, metadata=meta)
        return _line("BOOKMARK", codec.encode(obj))

    def _selected(self, stored: StoredObject | None) -> StoredObject | None:
        if stored is None or not (self._selection.selects_all or self._selection.matches(stored.obj)):
            return None
        return local_conversion.to_requested_version(self._selection.kind, stored)

    def _object(self, stored: StoredObject) -> bytes:
        return stored.json

    def _deleted_object(self, before: StoredObject, revision: int) -> bytes:
        return self._shared.deleted(before, revision)


class _TableEncoder(_Encoder):
    """Encode each change as a table of one row; only the first has the columns."""

    def __init__(
        self, selection: ObjectSelection, shared: _SharedEncodings, deps: ApiDeps, form: tables.IncludeObject
    ) -> None:
        super().__init__(selection, shared, deps)
        self._form = form
        self._clock = deps.clock
        self._columns_sent = False

    @property
    def group_key(self) -> None:
        return None

    def _object(self, stored: StoredObject) -> bytes:
        return self._table([stored.obj], stored.revision)

    def _deleted_object(self, before: StoredObject, revision: int) -> bytes:
        return self._table([with_metadata(before.obj, resource_version=str(revision))], revision)

    def bookmark(self, revision: int, annotations: dict[str, str]) -> bytes:
        kind = self._selection.kind
        meta = ObjectMeta(resource_version=str(revision), annotations=annotations)
        obj = Object(api_version=kind.api_version, kind=kind.kind, metadata=meta)
        return _line("BOOKMARK", tables.bookmark(obj, self._form))

    def _table(self, objects: list[Object], revision: int) -> bytes:
        meta = ListMeta(resource_version=str(revision))
        table = tables.table(self._selection.kind, objects, meta, self._form, self._clock.now(), not self._columns_sent)
        self._columns_sent = True
        return table


def _redefines(change: Change, kind: Kind) -> bool:
    """Return whether this change gives a custom kind a new definition."""
    if change.key != (CustomResourceDefinition.__name__, "", f"{kind.plural}.{kind.group}") or change.before is None:
        return False
    before, after = change.before.obj, change.after.obj if change.after is not None else None
    assert isinstance(before, CustomResourceDefinition)
    return not isinstance(after, CustomResourceDefinition) or before.spec != after.spec


def _line(type_: str, obj: bytes) -> bytes:
    return b'{"type":"' + type_.encode() + b'","object":' + obj + b"}\n"


def _start(query: Query) -> _Start:
    revision, match = query.text("resourceVersion"), query.text("resourceVersionMatch")
    bookmarks = query.flag("allowWatchBookmarks")
    streaming = "sendInitialEvents" in {name for name, _ in query}
    wants_initial = query.flag("sendInitialEvents")
    if streaming and match != "NotOlderThan":
        raise Invalid("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan")
    if match and not streaming:
        raise Invalid("resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided")
    number = parse_revision(revision) if revision else None
    requested_seconds = query.number("timeoutSeconds")
    return _Start(
        revision=number or (0 if revision else None),
        initial=wants_initial if streaming else not number,
        closing_bookmark=wants_initial and bookmarks,
        bookmarks=bookmarks,
        timeout_seconds=min(requested_seconds or limits.WATCH_SECONDS, limits.WATCH_SECONDS),
    )
