"""Serialises the whole state in small chunks, with digests that verify the round trip.

A dump consists of a header, the objects, the remembered request results and an end marker. Encoding everything in one
call would hold the GIL for 150 ms or more, during which no heartbeat is sent. A chunk therefore has at most 200 objects
and about limits.SNAPSHOT_CHUNK_BYTES. Each chunk is a msgpack array that starts with its type. The end marker contains
a checksum of all preceding bytes.

The digest of a state is the same on all masters that applied the same log. Each object has a fingerprint, and the sum
of the fingerprints is updated with every change, so the digest is cheap even for a large state. The header contains the
digest, which proves that the decoded state equals the dumped one.

The error messages of ``DumpReader`` can become the result of a restore command, so they must not change (see state.py).
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.errors import CorruptState, Orchestr8Error
from orchestr8.store.command import Key, Result
from orchestr8.store.stored import DecodedCache, StoredObject, from_snapshot

FORMAT = 1
OBJECTS_PER_CHUNK = 200
_REMEDY = "take a snapshot from another master, or restore a backup"


class DumpHead(msgspec.Struct, frozen=True, array_like=True, tag="head"):
    revision: int
    claim: int
    leader: str
    digest: str
    format: int = FORMAT
    level: int = 0  # absent from the dumps of releases without a feature level


class _Objects(msgspec.Struct, frozen=True, array_like=True, tag="objects"):
    objects: list[tuple[Key, int, bytes]]


class _Requests(msgspec.Struct, frozen=True, array_like=True, tag="requests"):
    requests: list[tuple[str, Result]]


class _Staged(msgspec.Struct, frozen=True, array_like=True, tag="staged"):
    """One chunk that a restore has staged. It appears only in dumps taken during a restore."""

    restore_id: str
    chunk: bytes


class _End(msgspec.Struct, frozen=True, array_like=True, tag="end"):
    chunks: int
    checksum: bytes


_encoder = msgspec.msgpack.Encoder()
_Part = DumpHead | _Objects | _Requests | _Staged | _End
_decoder: msgspec.msgpack.Decoder[_Part] = msgspec.msgpack.Decoder(_Part)


def write(
    head: DumpHead,
    objects: Sequence[StoredObject],
    requests: Sequence[tuple[int, bytes]],
    staged: tuple[str, Sequence[bytes]] | None = None,
) -> Iterator[bytes]:
    """Yield the chunks lazily.

    ``requests`` comes from ``RecentResults.split``. ``staged`` is the ID and the chunks of a restore in progress.
    """
    checksum = _checksum()
    count = 0
    for part in _parts(head, objects, requests, staged):
        chunk = _encoder.encode(part)
        checksum.update(chunk)
        count += 1
        yield chunk
    yield _encoder.encode(_End(count, checksum.digest()))


class DumpReader:
    """Incremental decoder that passes each object to ``take`` and each request result to ``remember``.

    ``restage`` receives the restore id and each staged chunk. If it is None, as for a backup, staged chunks are an
    error. ``known`` looks up objects that are already in memory, so that an identical object is shared instead of
    copied.
    """

    def __init__(
        self,
        decoded: DecodedCache,
        take: Callable[[StoredObject], None],
        remember: Callable[[str, Result], None],
        restage: Callable[[str, bytes], None] | None = None,
        known: Callable[[str, str, str], StoredObject | None] | None = None,
    ) -> None:
        self._decoded = decoded
        self._take = take
        self._remember = remember
        self._restage = restage
        self._known = known
        self._checksum = _checksum()
        self._head: DumpHead | None = None
        self._end: _End | None = None
        self.count = 0

    def feed(self, chunk: bytes) -> None:
        """Decode the next chunk. Raises CorruptState, after which the reader must not be used again."""
        if self._end is not None:
            raise CorruptState(f"snapshot has data after its end: {_REMEDY}")
        part = _decode(chunk, self.count)
        match part:
            case _End():
                self._end = part
                return
            case DumpHead() if self._head is None:
                self._head = part
                if part.format != FORMAT:
                    raise CorruptState(
                        f"snapshot has format {part.format}, this version reads {FORMAT}: use its version"
                    )
            case _Objects() if self._head is not None:
                for key, revision, json in part.objects:
                    existing = self._known(*key) if self._known is not None else None
                    is_same = existing is not None and existing.revision == revision and existing.json == json
                    self._take(
                        existing if existing is not None and is_same else _restore(key, json, revision, self._decoded)
                    )
            case _Requests() if self._head is not None:
                for request_id, result in part.requests:
                    self._remember(request_id, result)
            case _Staged() if self._head is not None and self._restage is not None:
                try:
                    self._restage(part.restore_id, part.chunk)
                except Orchestr8Error as error:
                    raise CorruptState(f"snapshot holds a restore that cannot be read: {error.message}") from error
            case _:
                raise CorruptState(f"snapshot chunk {self.count} is out of place: {_REMEDY}")
        self._checksum.update(chunk)
        self.count += 1

    def finish(self) -> DumpHead:
        """Return the header, or raise CorruptState if the dump is incomplete or damaged."""
        if self._head is None or self._end is None:
            raise CorruptState(f"snapshot is cut short after {self.count} chunks: {_REMEDY}")
        if self._end.chunks != self.count or self._end.checksum != self._checksum.digest():
            raise CorruptState(f"snapshot fails its checksum: {_REMEDY}")
        return self._head


def verify(head: DumpHead, digest: str) -> None:
    """Raise CorruptState if the digest of the decoded state differs from the digest in the header."""
    if head.digest != digest:
        raise CorruptState(f"snapshot of digest {head.digest} was read as {digest}: {_REMEDY}")


def _parts(
    head: DumpHead,
    objects: Sequence[StoredObject],
    requests: Sequence[tuple[int, bytes]],
    staged: tuple[str, Sequence[bytes]] | None,
) -> Iterator[Any]:
    yield head
    batch: list[tuple[Key, int, bytes]] = []
    size = 0
    for stored in objects:
        json = stored.json
        if batch and (len(batch) == OBJECTS_PER_CHUNK or size + len(json) > limits.SNAPSHOT_CHUNK_BYTES):
            yield _Objects(batch)
            batch, size = [], 0
        batch.append((stored.key, stored.revision, json))
        size += len(json)
    if batch:
        yield _Objects(batch)
    for count, encoded in requests:
        array_header = _encoder.encode([None] * count)[:-count]
        yield _Requests.__struct_config__.tag, msgspec.Raw(array_header + encoded)
    if staged is not None:
        yield from (_Staged(staged[0], chunk) for chunk in staged[1])


def _checksum() -> Any:
    return hashlib.blake2b(digest_size=16)


def _decode(chunk: bytes, number: int) -> _Part:
    try:
        return _decoder.decode(chunk)
    except (msgspec.MsgspecError, ValueError, OverflowError, RecursionError) as error:
        raise CorruptState(f"snapshot chunk {number} cannot be read ({error}): {_REMEDY}") from error


def _restore(key: Key, json: bytes, revision: int, decoded: DecodedCache) -> StoredObject:
    try:
        return from_snapshot(key, json, revision, decoded)
    except (Orchestr8Error, msgspec.MsgspecError, ValueError, OverflowError, RecursionError) as error:
        raise CorruptState(
            f'snapshot holds {key.kind} "{key.name}", which cannot be read ({error}): {_REMEDY}'
        ) from error


_BITS = 128


def fingerprint(stored: StoredObject) -> int:
    digest = hashlib.blake2b(f"{stored.kind}\0{stored.namespace}\0{stored.name}".encode(), digest_size=_BITS // 8)
    digest.update(stored.json)
    return int.from_bytes(digest.digest(), "big")


def add_fingerprint(total: int, stored: StoredObject, sign: int = 1) -> int:
    """Add the object's fingerprint to the sum ``total``, or subtract it if ``sign`` is -1."""
    return (total + sign * fingerprint(stored)) % (1 << _BITS)


def state_digest(
    revision: int,
    claim: int,
    leader: str,
    total: int,
    results: Iterable[bytes | bytearray],
    staged: bytes = b"",
    level: int = 0,
) -> str:
    """Return the digest of a whole state.

    ``results`` is the msgpack of each (request ID, result), in parts of any size. ``staged`` is the digest of a restore
    in progress, or b"". Level 0 is omitted for compatibility with versions that have no feature level.
    """
    result = hashlib.blake2b(digest_size=_BITS // 8)
    head = (revision, claim, leader, f"{total:x}")
    result.update(msgspec.msgpack.encode((*head, level) if level else head))
    for part in results:
        result.update(part)
    result.update(staged)
    return result.hexdigest()


@dataclass(frozen=True, slots=True)
class StateDump:
    """A point-in-time dump of the state, for a backup.

    The chunks are input for State.load. They are generated lazily, and may be consumed in a thread.
    """

    revision: int
    chunks: Iterator[bytes]
