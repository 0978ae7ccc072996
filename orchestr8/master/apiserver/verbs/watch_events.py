"""Encode changes as watch events: full objects, tables or metadata."""

from __future__ import annotations

from collections.abc import Hashable, Iterator

import msgspec

from orchestr8 import limits
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import ListMeta, Object, ObjectMeta, with_metadata
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.formats import protobuf_encoding, tables
from orchestr8.master.apiserver.formats.metadata import MetadataForm
from orchestr8.master.apiserver.formats.node_roles import with_node_roles
from orchestr8.master.apiserver.messages import JSON
from orchestr8.master.apiserver.verbs.selection import ObjectSelection
from orchestr8.master.apiserver.versions import local_conversion
from orchestr8.master.apiserver.versions.conversion import SharedConversions
from orchestr8.store.command import Key
from orchestr8.store.stored import StoredObject
from orchestr8.store.view import Change
from orchestr8.util.sized_cache import SizedCache

_CACHED_DELETIONS, _CACHED_DELETION_BYTES = 512, 16 * limits.MIB


class KindRedefined(Orchestr8Error):
    """Terminates a watch on a custom kind, so that the client reconnects and gets the new definition."""


class SharedEncodings:
    """Cache of conversions and encodings that watches in different groups share."""

    def __init__(self, deps: ApiDeps) -> None:
        self._conversions = SharedConversions(deps)
        self._deletions = SizedCache[tuple[int, str], bytes](_CACHED_DELETIONS, _CACHED_DELETION_BYTES)

    async def converted(self, selected: ObjectSelection, batch: list[Change]) -> list[Change]:
        """Return the changes with their objects in the watch's API version.

        If a webhook does the conversion, only the changes that are relevant to the watch are returned.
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
        """Encode the last state of an object for a DELETED event, with the revision of the deletion."""
        key = revision, before.obj.api_version
        encoded = self._deletions.get(key)
        if encoded is None:
            encoded = codec.encode(with_metadata(before.obj, resource_version=str(revision)))
            self._deletions.put(key, encoded, len(encoded))
        return encoded


class EventEncoder:
    """Encoder of changes into event lines for one watch. The objects' bytes are shared by all watches."""

    content_type = JSON

    def __init__(self, selection: ObjectSelection, shared: SharedEncodings, deps: ApiDeps) -> None:
        self._selection = selection
        self._shared = shared
        self._opened_revision = deps.store.revision

    @property
    def group_key(self) -> Hashable | None:
        """Return the key of the selection, or None if it needs a conversion webhook, which would delay the group."""
        selected = self._selection
        if local_conversion.has_conversion_webhook(selected.kind):
            return None
        return id(selected.kind), selected.namespace, selected.labels, selected.fields

    @property
    def topic(self) -> Key:
        return self._selection.watch_key

    def added(self, stored: StoredObject) -> bytes:
        return self._event("ADDED", self._object(stored))

    def error(self, status: bytes) -> bytes:
        return _line("ERROR", status)

    async def changed(self, batch: list[Change]) -> bytes:
        """Return the lines for these changes. Raises HttpError or KindRedefined."""
        kind = self._selection.kind
        # A watch that resumes from before a definition change was already opened with the new definition.
        if any(change.revision > self._opened_revision and _redefines(change, kind) for change in batch):
            raise KindRedefined(kind.name)
        return b"".join(self._lines(await self._shared.converted(self._selection, batch)))

    def _lines(self, batch: list[Change]) -> Iterator[bytes]:
        for change in batch:
            if not self._selection.covers(change.key):
                continue
            before, after = self._selected(change.before), self._selected(change.after)
            if after is not None:
                yield self._event("ADDED" if before is None else "MODIFIED", self._object(after))
            elif before is not None:
                yield self._event("DELETED", self._deleted_object(before, change.revision))

    def bookmark(self, revision: int, annotations: dict[str, str]) -> bytes:
        kind = self._selection.kind
        meta = ObjectMeta(resource_version=str(revision), annotations=annotations)
        obj = Object(api_version=kind.api_version, kind=kind.kind, metadata=meta)
        return self._event("BOOKMARK", self._bookmark_object(obj))

    def _selected(self, stored: StoredObject | None) -> StoredObject | None:
        if stored is None or not (self._selection.selects_all or self._selection.matches(stored.obj)):
            return None
        return local_conversion.to_requested_version(self._selection.kind, stored)

    def _object(self, stored: StoredObject) -> bytes:
        return stored.json

    def _deleted_object(self, before: StoredObject, revision: int) -> bytes:
        return self._shared.deleted(before, revision)

    def _bookmark_object(self, obj: Object) -> bytes:
        return codec.encode(obj)

    def _event(self, type_: str, obj: bytes) -> bytes:
        return _line(type_, obj)


class MetadataEncoder(EventEncoder):
    """Encoder that sends only each object's metadata."""

    def __init__(self, selection: ObjectSelection, shared: SharedEncodings, deps: ApiDeps, form: MetadataForm) -> None:
        super().__init__(selection, shared, deps)
        self._form = form
        self.content_type = form.watch_content_type

    @property
    def group_key(self) -> Hashable | None:
        key = super().group_key
        return None if key is None else (key, self._form)

    def error(self, status: bytes) -> bytes:
        if self._form.media_type == JSON:
            return super().error(status)
        fields = protobuf_encoding.message("Status", msgspec.json.decode(status))
        return protobuf_encoding.watch_event("ERROR", protobuf_encoding.envelope("v1", "Status", fields))

    def _event(self, type_: str, obj: bytes) -> bytes:
        frame = _line if self._form.media_type == JSON else protobuf_encoding.watch_event
        return frame(type_, self._form.object(obj))


class TableEncoder(EventEncoder):
    """Encoder that sends each change as a one-row table. Only the first table includes the columns."""

    def __init__(
        self, selection: ObjectSelection, shared: SharedEncodings, deps: ApiDeps, form: tables.TableForm
    ) -> None:
        super().__init__(selection, shared, deps)
        self.content_type = form.content_type
        self._form = form
        self._clock = deps.clock
        self._table_kind = with_node_roles(selection.kind, deps.is_master)
        self._columns_sent = False

    @property
    def group_key(self) -> None:
        return None

    def _object(self, stored: StoredObject) -> bytes:
        return self._table([stored.obj], stored.revision)

    def _deleted_object(self, before: StoredObject, revision: int) -> bytes:
        return self._table([with_metadata(before.obj, resource_version=str(revision))], revision)

    def _bookmark_object(self, obj: Object) -> bytes:
        return tables.bookmark(obj, self._form)

    def _table(self, objects: list[Object], revision: int) -> bytes:
        meta = ListMeta(resource_version=str(revision))
        table = tables.table(self._table_kind, objects, meta, self._form, self._clock.now(), not self._columns_sent)
        self._columns_sent = True
        return table


def _redefines(change: Change, kind: Kind) -> bool:
    """Return whether this change modifies or deletes the definition of a custom kind."""
    if change.key != (CustomResourceDefinition.__name__, "", f"{kind.plural}.{kind.group}") or change.before is None:
        return False
    before, after = change.before.obj, change.after.obj if change.after is not None else None
    assert isinstance(before, CustomResourceDefinition)
    return not isinstance(after, CustomResourceDefinition) or before.spec != after.spec


def _line(type_: str, obj: bytes) -> bytes:
    return b'{"type":"' + type_.encode() + b'","object":' + obj + b"}\n"
