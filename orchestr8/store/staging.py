"""Stages a restore by building a second state, chunk by chunk, alongside the live state.

Each chunk is decoded when it is applied, so the final swap only exchanges references and causes no delay. Nothing here
modifies the live objects. The staged data is nevertheless included in digests and snapshots, because a master that
restarts or joins during a restore must reach the same result.

The error messages here become command results, so they must not change (see state.py).
"""

from __future__ import annotations

import hashlib
from collections import OrderedDict
from collections.abc import Callable

import msgspec

from orchestr8 import limits
from orchestr8.errors import BadRequest, Conflict, CorruptState, LimitExceeded
from orchestr8.store import snapshot
from orchestr8.store.command import REQUEST_ID_CHARS, Result, StageChunk, SwapState
from orchestr8.store.index import ObjectIndex
from orchestr8.store.snapshot import DumpHead, DumpReader
from orchestr8.store.stored import DecodedCache, StoredObject


class StagedRestore:
    """The staged objects. The swap moves ``index`` and ``total`` (the sum of fingerprints) into the state.

    ``known`` looks up live objects, so that an object that is identical in both states is stored only once.
    """

    def __init__(
        self, restore_id: str, decoded: DecodedCache, known: Callable[[str, str, str], StoredObject | None]
    ) -> None:
        if not 0 < len(restore_id) <= REQUEST_ID_CHARS:
            raise BadRequest(f"restore id of {len(restore_id)} characters: 1 to {REQUEST_ID_CHARS}")
        self.restore_id = restore_id
        self.index = ObjectIndex()
        self.total = 0
        self.chunks: list[bytes] = []
        self._bytes = 0
        self._results: OrderedDict[str, Result] = OrderedDict()
        self._reader = DumpReader(decoded, self._add_object, self._results.__setitem__, known=known)
        self._chunks_digest = hashlib.blake2b(restore_id.encode(), digest_size=16)

    def add(self, number: int, chunk: bytes) -> None:
        """Add the next chunk. Raises Conflict, LimitExceeded or CorruptState, after which this object is unusable."""
        if number != len(self.chunks):
            raise Conflict(
                f"restore {self.restore_id} waits for chunk {len(self.chunks)}, not {number}: start it again"
            )
        self._bytes += len(chunk)
        if self._bytes > limits.STAGED_BYTES:
            raise LimitExceeded(f"the backup is larger than a store may be: more than {limits.STAGED_BYTES} bytes")
        self._reader.feed(chunk)
        if self.index.count > limits.STORE_OBJECTS:
            raise LimitExceeded(f"the backup holds more objects than a store may: {limits.STORE_OBJECTS}")
        self.chunks.append(chunk)
        self._chunks_digest.update(len(chunk).to_bytes(8, "big") + chunk)

    def finish(self, swap: SwapState) -> DumpHead:
        """Return the header of the staged dump. Raises CorruptState unless it matches what ``swap`` announces."""
        if swap.chunks != len(self.chunks):
            raise CorruptState(f"restore {self.restore_id}: {len(self.chunks)} of {swap.chunks} chunks are here")
        head = self._reader.finish()
        requests = map(msgspec.msgpack.encode, self._results.items())
        digest_read = snapshot.state_digest(
            head.revision, head.claim, head.leader, self.total, requests, level=head.level
        )
        if not head.digest == swap.digest == digest_read:
            raise CorruptState(
                f"restore {self.restore_id}: digest {swap.digest} was announced, {head.digest} dumped,"
                f" {digest_read} read"
            )
        return head

    def digest(self) -> bytes:
        """Return a digest of the chunks staged so far."""
        return self._chunks_digest.digest()

    def _add_object(self, stored: StoredObject) -> None:
        self.index.put(stored)
        self.total = snapshot.add_fingerprint(self.total, stored)


def add(
    staging: StagedRestore | None,
    stage: StageChunk,
    decoded: DecodedCache,
    known: Callable[[str, str, str], StoredObject | None],
) -> StagedRestore:
    """Add a chunk and return the staged restore. Chunk 0 starts a new restore.

    Raises Conflict and the errors of ``StagedRestore.add``.
    """
    if stage.number == 0:
        staging = StagedRestore(stage.restore_id, decoded, known)
    if staging is None or staging.restore_id != stage.restore_id:
        raise Conflict(f"restore {stage.restore_id} was ended by a new leader or another restore: start it again")
    staging.add(stage.number, stage.chunk)
    return staging
