"""Encode the objects that every node sees once, instead of once for each node. Pure apart from its state.

Changes accumulate until they are sealed into a batch of compressed packs, which all feeds share. The full state is a
snapshot followed by the batches since then, so a thousand reconnecting nodes also receive the same bytes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from orchestr8 import limits
from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.network.pod_addresses import POD_ADDRESSES, PodAddresses, started_by_address
from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.master.nodes.assignments import PUBLIC_KINDS, ObjectUpdate, change_messages, public_node
from orchestr8.master.state.batches import batches
from orchestr8.rpc.methods.nodes import AssignmentsMessage
from orchestr8.rpc.packs import pack
from orchestr8.store.command import Key
from orchestr8.store.view import Change, View

# They change often, and a pod can start without their latest versions.
_ROUTING_KINDS = ("EndpointSlice", "Node", POD_ADDRESSES)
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
            keys = [stored.key for kind in PUBLIC_KINDS for stored in view.stored_list(kind)]
            nodes = {key.name for key in keys if key.kind == "Node"}
            nodes |= {pod.spec.node_name for pod in view.list(Pod) if pod.spec.node_name}
            keys += [Key(POD_ADDRESSES, "", name) for name in sorted(nodes)]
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


def changed_pod_addresses(change: Change) -> set[Key]:
    """Return the keys of the nodes' lists of pod addresses that the change affects."""
    sides = [side.obj for side in (change.before, change.after) if side is not None]
    if change.key.kind == "Node" and len(sides) == 1:
        return {Key(POD_ADDRESSES, "", change.key.name)}
    pods = [each for each in sides if isinstance(each, Pod) and each.spec.node_name]
    entries = [each for each in map(started_by_address, pods) if each]
    if not entries or entries[:1] == entries[1:]:
        return set()
    return {Key(POD_ADDRESSES, "", each.spec.node_name or "") for each in pods}


def _encode_pod_addresses(view: View, node: str) -> bytes | None:
    started: dict[str, int] = {}
    for pod in view.pods_on(node):
        for address, seconds in started_by_address(pod).items():
            started[address] = max(seconds, started.get(address, 0))  # the newer pod has taken over the address
    if not started and view.stored("Node", "", node) is None:
        return None
    return codec.encode(PodAddresses(metadata=ObjectMeta(name=node), started=started))


def _pack_objects(view: View, keys: Iterable[Key]) -> list[bytes]:
    updates: list[ObjectUpdate] = []
    for key in keys:
        if key.kind == POD_ADDRESSES:
            with ErrorBoundary("the assignments feed", key=key):
                updates.append((key, _encode_pod_addresses(view, key.name)))
            continue
        stored = view.stored(*key)
        if stored is None or key.kind != "Node":
            updates.append((key, stored.json if stored is not None else None))
            continue
        with ErrorBoundary("the assignments feed", key=key):
            updates.append((key, public_node(stored)))
    return [pack(message) for message in change_messages(updates, view.revision)]
