"""Hold one object as the state keeps it: encoded once, shared by every reader, and decoded while it is in use.

``json`` is what the API sends: what was proposed, byte for byte, with its resourceVersion filled in. So it is the same
on all masters, even on one whose version does not know a field yet.

A decoded pod takes four times the memory of its JSON. So only limits.DECODED_OBJECTS objects stay decoded, and the one
decoded longest ago makes room for the next; an object that is read again is decoded again, in some microseconds.
Nothing but memory and time depends on it.
"""

from __future__ import annotations

import re
import sys
import weakref
from collections import deque

import msgspec

from orchestr8 import limits
from orchestr8.api import codec, kinds
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.meta import Object, with_metadata
from orchestr8.errors import BadRequest, Invalid, NotFound
from orchestr8.store.command import Key

_DEPTH = limits.STORED_JSON_DEPTH
_members = msgspec.json.Decoder(dict[str, msgspec.Raw])
_ONE_BRACKET_TYPE = bytes.maketrans(b"{}", b"[]")
_NO_BRACKETS = bytes(set(range(256)) - set(b'{}[]"'))
_NESTING = re.compile(rb'[{}\[\]]|"(?:[^"\\]|\\.)*"', re.DOTALL)


class StoredObject(msgspec.Struct, eq=False, gc=False):
    """Hold one version of an object, which never changes except for its decoded form.

    ``revision`` is that of the object's last write and equals ``obj.metadata.resource_version``. The garbage collector
    does not track it (``gc=False``), because walking a hundred thousand of them would stop the process for a third of a
    second now and then. So nothing in it may refer back to it: hence the weak reference.
    """

    kind: str
    namespace: str
    name: str
    revision: int
    json: bytes
    _obj: Object | None
    _decoded: weakref.ref[DecodedCache]

    @property
    def key(self) -> Key:
        return Key(self.kind, self.namespace, self.name)

    @property
    def obj(self) -> Object:
        obj = self._obj
        if obj is None:
            obj = self._obj = codec.decode(self.kind, self.json)
            decoded = self._decoded()
            if decoded is not None:
                decoded.add(self)
        return obj

    def drop_decoded(self) -> None:
        """Drop the decoded form; the next reader decodes again."""
        self._obj = None


class DecodedCache:
    """Hold the objects that are decoded at the moment, oldest first."""

    def __init__(self, bound: int = limits.DECODED_OBJECTS) -> None:
        self._bound = bound
        self._ring: deque[StoredObject] = deque()

    def add(self, stored: StoredObject) -> None:
        self._ring.append(stored)
        if len(self._ring) > self._bound:
            self._ring.popleft().drop_decoded()


def from_put(key: Key, data: bytes, revision: int, decoded: DecodedCache, level: int) -> StoredObject:
    """Return the object of a Put at its revision. Raise Orchestr8Error for bytes that are not an object of that key.

    A kind above ``level`` is refused with the same words, and at the same point, as by a master that does not know it.
    """
    _check_depth(data)
    if kinds.level_of(key.kind) > level:
        if (key.kind, level) == ("APIService", 1):  # masters of that level know the kind, and compute its objects
            raise BadRequest(f"{key.kind} objects are answered, never stored")
        raise NotFound(f"no kind {key.kind!r} is served here")
    obj = _decode(key.kind, data)
    kind = kinds.by_name(key.kind)
    if kind.cls is not CustomObject and kind.namespaced != bool(
        key.namespace
    ):  # a custom kind's scope is not known here
        raise Invalid(f"{key.kind} {key.name!r} has the wrong scope: namespace {key.namespace!r}")
    meta = obj.metadata
    if meta.namespace != key.namespace or meta.name != key.name or not key.name:
        raise Invalid(f"metadata names {meta.namespace}/{meta.name}, the key {key.namespace}/{key.name}")
    return _made(key, revision, _numbered(data, revision), with_metadata(obj, resource_version=str(revision)), decoded)


def from_snapshot(key: Key, json: bytes, revision: int, decoded: DecodedCache) -> StoredObject:
    """Return an object of a snapshot, byte for byte as it was. Raise Orchestr8Error for an unknown kind or body."""
    _check_depth(json)
    return _made(key, revision, json, _decode(key.kind, json), decoded)


def _numbered(data: bytes, revision: int) -> bytes:
    """Return the JSON of an object with its resourceVersion, where ``codec.encode`` puts it."""
    members = _members.decode(data)
    metadata = _members.decode(members["metadata"])
    metadata["resourceVersion"] = msgspec.Raw(b'"%d"' % revision)
    members["metadata"] = msgspec.Raw(msgspec.json.encode(dict(sorted(metadata.items()))))
    return msgspec.json.encode(members)


def _made(key: Key, revision: int, json: bytes, obj: Object, decoded: DecodedCache) -> StoredObject:
    """Return the object with interned strings, because kinds and namespaces are few."""
    kind, namespace = sys.intern(key.kind), sys.intern(key.namespace)
    stored = StoredObject(kind, namespace, key.name, revision, json, obj, weakref.ref(decoded))
    decoded.add(stored)
    return stored


def _check_depth(json: bytes) -> None:
    """Raise BadRequest for JSON that is nested deeper than any object may be.

    How deep a decoder can recurse depends on the stack it is called from, which differs between masters. What one
    master applies and another refuses would make their states differ, so the limit is checked before and is the same
    everywhere.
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
    """Tell in a few steps, whatever the length, whether the JSON is surely within the limit."""
    without_escapes = json.replace(rb"\\", b"").replace(rb"\"", b"").translate(_ONE_BRACKET_TYPE, _NO_BRACKETS)
    brackets = b"".join(
        without_escapes.replace(b'""', b"").split(b'"')[::2]
    )  # all remaining quotes begin or end a string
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
    return obj
