"""The stored form of an object: encoded once, shared by all readers, and decoded on demand.

``json`` is what the API returns: the proposed bytes, with the resourceVersion filled in. It is therefore identical on
all masters, even on an older one that does not know one of the fields.

A decoded pod needs four times as much memory as its JSON, so only limits.DECODED_OBJECTS objects stay decoded. The
object that was decoded longest ago is evicted first, and decoding it again takes microseconds. The cache affects only
memory use and speed. Replaced versions are only kept for watches that have fallen behind, so their JSON is compressed
too, and so is the JSON of older Events.

The error messages here become command results, so they must not change (see state.py).
"""

from __future__ import annotations

import re
import sys
import weakref
import zlib
from array import array
from collections import OrderedDict, deque
from functools import cached_property, lru_cache

import msgspec

from orchestr8 import limits
from orchestr8.api import kinds
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.custom.shared_schemas import with_shared_schemas
from orchestr8.api.encoding import codec
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Invalid, NotFound
from orchestr8.store.command import Key
from orchestr8.store.shared_pod_parts import SharedPodParts
from orchestr8.store.weight import weight_of

_DEPTH = limits.STORED_JSON_DEPTH
_RECENT_OBJECTS, _RECENT_WEIGHT = 256, 8 * limits.MIB  # enough for watchers that keep up
_RECENT_DEFINITIONS = 4  # one CustomResourceDefinition can be as large as hundreds of other objects
_UNCOMPRESSED_BYTES = 256 * limits.KIB  # of the most recently replaced versions
_GROUP_BYTES = 32 * limits.KIB  # decompressing this much takes as long as decoding one pod
_EVENT_BYTES, _EVENT_WINDOW_BITS = 2 * limits.KIB, -12  # the window holds the dictionary and the Event
_EVENTS_PER_DICTIONARY = 100
_SHARED_POD_BYTES = 16 * limits.KIB  # bounds the pods that are remembered after their deletion
_members = msgspec.json.Decoder(dict[str, msgspec.Raw])
_ONE_BRACKET_TYPE = bytes.maketrans(b"{}", b"[]")
_NO_BRACKETS = bytes(set(range(256)) - set(b'{}[]"'))
_NESTING = re.compile(rb'[{}\[\]]|"(?:[^"\\]|\\.)*"', re.DOTALL)


class CompressedGroup(msgspec.Struct, eq=False, gc=False):
    """Several replaced versions, without their keys."""

    data: bytes
    revisions: array[int]
    weights: array[int]
    decoded: weakref.ref[DecodedCache]

    def version(self, key: Key, position: int) -> StoredObject:
        return StoredObject(*key, self.revisions[position], self, self.weights[position], None, self.decoded, position)


class _CompressedEvent(msgspec.Struct, eq=False, gc=False):
    """The JSON of a current Event, compressed with an earlier Event as the dictionary.

    A group would be smaller, but lists read Events in another order than they were written in.
    """

    data: bytes
    dictionary: bytes


@lru_cache(8)
def _decompress(group: CompressedGroup) -> list[bytes]:
    return msgspec.msgpack.decode(zlib.decompress(group.data), type=list[bytes])


class StoredObject(msgspec.Struct, eq=False, gc=False):
    """One version of an object. It is immutable, apart from how it is represented.

    ``revision`` is the revision of the object's last write and equals ``obj.metadata.resource_version``. The garbage
    collector does not track instances (``gc=False``), because scanning a hundred thousand of them would periodically
    pause the process for a third of a second. An instance must therefore never be part of a reference cycle, which is
    why it refers to the cache weakly.
    """

    kind: str
    namespace: str
    name: str
    revision: int
    _json: bytes | CompressedGroup | _CompressedEvent
    weight: int
    _obj: Object | None
    _decoded: weakref.ref[DecodedCache]
    _position: int = 0  # in the compressed group

    @property
    def json(self) -> bytes:
        json = self._json
        if isinstance(json, bytes):
            return json
        if isinstance(json, CompressedGroup):
            return _decompress(json)[self._position]
        return zlib.decompressobj(_EVENT_WINDOW_BITS, json.dictionary).decompress(json.data)

    @property
    def place(self) -> tuple[StoredObject | CompressedGroup, int]:
        """Return the group and position from which this version can be rebuilt, or the version itself."""
        return self._json if isinstance(self._json, CompressedGroup) else self, self._position

    @property
    def key(self) -> Key:
        return Key(self.kind, self.namespace, self.name)

    @property
    def obj(self) -> Object:
        obj = self._obj
        if obj is None:
            obj = self._obj = _decode(self.kind, self.json)
            decoded = self._decoded()
            if decoded is not None:
                decoded.add(self)
        return obj

    def converted(self, json: bytes, obj: Object) -> StoredObject:
        """Return a copy in another API version."""
        return msgspec.structs.replace(self, _json=json, _obj=obj)


class DecodedCache:
    """FIFO cache that limits the number and the total weight of the decoded objects."""

    def __init__(self, max_objects: int = limits.DECODED_OBJECTS, max_weight: int = limits.DECODED_BYTES) -> None:
        self._max_objects = max_objects
        self._max_weight = max_weight
        self._objects: OrderedDict[StoredObject, None] = OrderedDict()
        self._total_weight = 0

    def add(self, stored: StoredObject) -> None:
        if stored not in self._objects:
            self._objects[stored] = None
            self._total_weight += stored.weight
        while len(self._objects) > self._max_objects or (self._objects and self._total_weight > self._max_weight):
            oldest, _ = self._objects.popitem(last=False)
            self._total_weight -= oldest.weight
            self._evict(oldest)

    def _evict(self, stored: StoredObject) -> None:
        stored._obj = None

    def retire(self, stored: StoredObject) -> None:
        """Move a replaced or deleted version to a small cache, so that it does not displace current objects."""
        cache = self.events if stored.kind == "Event" else self
        if stored._decoded() is not cache:  # a scratch state shares objects that are still current in the real one
            return
        if stored in cache._objects:
            del cache._objects[stored]
            cache._total_weight -= stored.weight
        replaced = self._replaced_definitions if stored.kind == "CustomResourceDefinition" else self._replaced
        stored._decoded = weakref.ref(replaced)
        replaced.add(stored)
        self._compressor.add(stored)

    @cached_property
    def pod_parts(self) -> SharedPodParts:
        return SharedPodParts()

    @cached_property
    def events(self) -> DecodedCache:
        """Return the small cache for Events, which outnumber all other objects and are rarely read."""
        return _EventCache()

    @cached_property
    def _replaced(self) -> DecodedCache:
        return DecodedCache(_RECENT_OBJECTS, _RECENT_WEIGHT)

    @cached_property
    def _replaced_definitions(self) -> DecodedCache:
        return DecodedCache(_RECENT_DEFINITIONS, _RECENT_WEIGHT)

    @cached_property
    def _compressor(self) -> _Compressor:
        return _Compressor()


class _EventCache(DecodedCache):
    """Compresses the Events that it evicts."""

    def __init__(self) -> None:
        super().__init__(_RECENT_OBJECTS, _RECENT_WEIGHT)
        self._dictionary = b""
        self._uses_left = 0

    def _evict(self, stored: StoredObject) -> None:
        stored._obj, json = None, stored._json
        if not isinstance(json, bytes) or len(json) > _EVENT_BYTES:
            return
        compressor = zlib.compressobj(wbits=_EVENT_WINDOW_BITS, memLevel=4, zdict=self._dictionary)
        data = compressor.compress(json) + compressor.flush()
        if self._uses_left and 2 * len(data) < len(json):
            self._uses_left -= 1
            stored._json = _CompressedEvent(data, self._dictionary)
        else:  # the next Events probably resemble this one more
            self._dictionary, self._uses_left = json, _EVENTS_PER_DICTIONARY


class _Compressor:
    """Compresses small replaced versions in groups, because similar objects tend to change together."""

    def __init__(self) -> None:
        self._waiting: deque[StoredObject] = deque()
        self._waiting_bytes = 0

    def add(self, stored: StoredObject) -> None:
        json = stored._json = stored.json
        if len(json) > _GROUP_BYTES or stored.revision >> 64:  # a restored object can have any revision
            return
        self._waiting.append(stored)
        self._waiting_bytes += len(json)
        if self._waiting_bytes <= _UNCOMPRESSED_BYTES:
            return
        members = []
        while self._waiting_bytes > _UNCOMPRESSED_BYTES - _GROUP_BYTES:
            members.append(self._waiting.popleft())
            self._waiting_bytes -= len(members[-1].json)
        encoded = msgspec.msgpack.encode([each.json for each in members])
        group = CompressedGroup(
            zlib.compress(encoded, zlib.Z_BEST_SPEED),
            array("Q", [each.revision for each in members]),
            array("I", [each.weight for each in members]),
            stored._decoded,
        )
        for position, each in enumerate(members):
            each._position = position  # first, because a thread may be reading the object for a snapshot
            each._json = group


def from_put(key: Key, data: bytes, revision: int, decoded: DecodedCache, level: int) -> StoredObject:
    """Return the stored object for a Put. Raise Orchestr8Error if ``data`` is not a valid object for ``key``.

    A kind above ``level`` is rejected with the same message, and at the same point, as on a master that does not know
    the kind.
    """
    _check_depth(data)
    if kinds.level_of(key.kind) > level:
        if (key.kind, level) == ("APIService", 1):  # masters of that level know the kind but compute its objects
            raise BadRequest(f"{key.kind} objects are answered, never stored")
        raise NotFound(f"no kind {key.kind!r} is served here")
    obj = _decode(key.kind, data)
    kind = kinds.by_name(key.kind)
    # The scope of a custom kind is not known here.
    if kind.cls is not CustomObject and kind.namespaced != bool(key.namespace):
        raise Invalid(f"{key.kind} {key.name!r} has the wrong scope: namespace {key.namespace!r}")
    meta = obj.metadata
    if meta.namespace != key.namespace or meta.name != key.name or not key.name:
        raise Invalid(f"metadata names {meta.namespace}/{meta.name}, the key {key.namespace}/{key.name}")
    return _new_stored_object(
        key,
        revision,
        _with_resource_version(data, revision),
        with_metadata(obj, resource_version=str(revision)),
        decoded,
    )


def from_snapshot(key: Key, json: bytes, revision: int, decoded: DecodedCache) -> StoredObject:
    """Return a stored object with the exact bytes from a snapshot. Raise Orchestr8Error if they are invalid."""
    _check_depth(json)
    return _new_stored_object(key, revision, json, _decode(key.kind, json), decoded)


def _with_resource_version(data: bytes, revision: int) -> bytes:
    """Insert the resourceVersion into an object's JSON, at the position where ``codec.encode`` puts it."""
    members = _members.decode(data)
    metadata = _members.decode(members["metadata"])
    metadata["resourceVersion"] = msgspec.Raw(b'"%d"' % revision)
    members["metadata"] = msgspec.Raw(msgspec.json.encode(dict(sorted(metadata.items()))))
    return bytes(memoryview(msgspec.json.encode(members)))  # the copy drops up to 50% of spare capacity


def _new_stored_object(key: Key, revision: int, json: bytes, obj: Object, decoded: DecodedCache) -> StoredObject:
    """Create a StoredObject. Kinds and namespaces repeat often, so they are interned."""
    kind, namespace = sys.intern(key.kind), sys.intern(key.namespace)
    if isinstance(obj, Pod) and len(json) <= _SHARED_POD_BYTES:
        obj = decoded.pod_parts.share(obj)
    decoded = decoded.events if kind == "Event" else decoded
    stored = StoredObject(kind, namespace, key.name, revision, json, weight_of(json), obj, weakref.ref(decoded))
    decoded.add(stored)
    return stored


def _check_depth(json: bytes) -> None:
    """Raise BadRequest if the JSON is nested too deeply.

    How deep a decoder can recurse depends on the depth of the caller's stack, which differs between masters. If one
    master applied an object that another rejected, their states would diverge, so a fixed limit is checked first.
    """
    if json.count(b"{") + json.count(b"[") <= _DEPTH or _is_shallow(json):
        return
    depth = 0
    for token in _NESTING.finditer(json):
        if token[0] in (b"{", b"["):
            depth += 1
            if depth > _DEPTH:
                raise BadRequest(f"JSON is nested deeper than {_DEPTH}")
        elif token[0] in (b"}", b"]"):
            depth -= 1


def _is_shallow(json: bytes) -> bool:
    """Return whether the JSON is certainly within the depth limit, using a bounded number of bulk operations."""
    without_escapes = json.replace(rb"\\", b"").replace(rb"\"", b"").translate(_ONE_BRACKET_TYPE, _NO_BRACKETS)
    # Every remaining quote starts or ends a string.
    brackets = b"".join(without_escapes.replace(b'""', b"").split(b'"')[::2])
    for _ in range(_DEPTH):
        if not brackets:
            break
        brackets = brackets.replace(b"[]", b"")  # remove the innermost level
    return not brackets


def _decode(kind: str, json: bytes) -> Object:
    if not kinds.by_name(kind).stored:
        raise BadRequest(f"{kind} objects are answered, never stored")
    obj = codec.decode(kind, json)
    if not isinstance(obj, Object):
        raise BadRequest(f"{kind} is not a kind with metadata")
    return with_shared_schemas(obj) if isinstance(obj, CustomResourceDefinition) else obj
