"""Encode the objects that every node sees once, instead of once for each node. Pure apart from its state.

Changes accumulate until they are sealed into a batch of compressed packs, which all feeds share. The full state is a
snapshot followed by the batches since then, so a thousand reconnecting nodes also receive the same bytes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from orchestr8 import limits
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.master.nodes.assignments import PUBLIC_KINDS, ObjectUpdate, change_messages, public_node
from orchestr8.master.state.batches import batches
from orchestr8.rpc.methods.nodes import AssignmentsMessage
from orchestr8.rpc.packs import pack
from orchestr8.store.command import Key
from orchestr8.store.view import View

_ROUTING_KINDS = ("EndpointSlice", "Node")  # they change often, and a pod can start without their latest versions
_MESSAGE_COST = (256 * limits.KIB, 256)  # the bytes and the number of the packs in one message
_BACKLOG_BYTES_MIN = 64 * limits.KIB


class PublicBatch(NamedTuple):
    """The packs with the changes of ``keys``, and their size in bytes."""

    keys: frozenset[Key]
    packs: list[bytes]
    size: int


class PublicObjects:
    """The unsealed changes, and the cached full state.

    ``unsealed_since`` is the revision of the first unsealed change, or None. ``has_dependencies`` says whether a new
    pod may need one of those changes. Above ``backlog_bytes``, a new snapshot is cheaper than a series of batches.
    """

    def __init__(self) -> None:
        self.unsealed_since: int | None = None
        self.has_dependencies = False
        self.backlog_bytes = _BACKLOG_BYTES_MIN
        self._unsealed: set[Key] = set()
        self._full_state: list[bytes] | None = None
        self._bytes_since_snapshot = 0

    def mark(self, key: Key, revision: int) -> None:
        self._unsealed.add(key)
        self.unsealed_since = self.unsealed_since or revision
        self.has_dependencies |= key.kind not in _ROUTING_KINDS

    def seal(self, view: View) -> PublicBatch:
        """Return the unsealed changes. Every feed must get the batch."""
        keys = frozenset(self._unsealed)
        packs = _pack_objects(view, sorted(self._unsealed))
        self._unsealed = set()
        self.unsealed_since = None
        self.has_dependencies = False
        batch = PublicBatch(keys, packs, sum(map(len, packs)))
        self._bytes_since_snapshot += batch.size
        if self._bytes_since_snapshot > self.backlog_bytes // 4:
            self._full_state = None
        elif self._full_state is not None:
            self._full_state += packs
        return batch

    def full_state(self, view: View) -> list[bytes]:
        """Return the packs of all objects. Every change up to ``view`` must have been sealed."""
        if self._full_state is None:
            keys = (stored.key for kind in PUBLIC_KINDS for stored in view.stored_list(kind))
            self._full_state = _pack_objects(view, keys)
            self._bytes_since_snapshot = 0
            self.backlog_bytes = max(_BACKLOG_BYTES_MIN, sum(map(len, self._full_state)))
        return list(self._full_state)


def with_packs(packs: list[bytes], own: list[AssignmentsMessage], revision: int) -> list[AssignmentsMessage]:
    """Put the packs before a node's own messages. The packs take effect together with the first of those."""
    if not packs:
        return own
    *earlier, last = batches(packs, lambda each: (len(each), 1), _MESSAGE_COST)
    first, *rest = own or [AssignmentsMessage(revision=revision)]
    first["packs"] = last
    messages = [*(AssignmentsMessage(revision=revision, packs=each, more=True) for each in earlier), first, *rest]
    if first.pop("full", False):
        messages[0]["full"] = True
    return messages


def _pack_objects(view: View, keys: Iterable[Key]) -> list[bytes]:
    updates: list[ObjectUpdate] = []
    for key in keys:
        stored = view.stored(*key)
        if stored is None or key.kind != "Node":
            updates.append((key, stored.json if stored is not None else None))
            continue
        with ErrorBoundary("the assignments feed", key=key):
            updates.append((key, public_node(stored)))
    return [pack(message) for message in change_messages(updates, view.revision)]
