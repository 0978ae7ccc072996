"""Send every connected worker what changed for it, from one watch of the store for all of them.

A change marks keys as dirty for the workers it concerns. Each worker's stream turns its dirty keys into messages from
the state as it is when the worker can take more. So a worker costs memory for keys, never for versions, and a slow one
holds up nobody. When this master itself lost its place in the history, every worker gets its full set again.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import structlog
import trio

from orchestr8 import limits
from orchestr8.api.pods.status import PodStatus
from orchestr8.errors import Expired
from orchestr8.master.nodes.assignments import NodeAssignments, affected_nodes, is_own_report
from orchestr8.master.nodes.network_policies import PolicyPeerSets
from orchestr8.master.protocols import NodeStore
from orchestr8.rpc.service import MessageStream
from orchestr8.store.command import Key
from orchestr8.store.view import Change

_log = structlog.get_logger("orchestr8.nodes")
_NEEDED_BY_PODS = ("ConfigMap", "Namespace", "PersistentVolumeClaim", "ResourceClaim", "RuntimeClass", "Secret")


class Feed:
    """Collects what one worker is to be sent."""

    def __init__(self, node: str, peers: PolicyPeerSets) -> None:
        self.assigned = NodeAssignments(node, peers)
        self.reported_statuses: dict[
            Key, PodStatus
        ] = {}  # by this worker, as it stands in the store once it is written
        self._dirty: dict[Key, None] = {}
        self._full = True
        self._changed = trio.Event()
        self._changed.set()

    def mark(self, key: Key) -> None:
        if self._full:
            return
        self._dirty[key] = None
        if len(self._dirty) > limits.HISTORY_CHANGES:
            self.mark_all()
        self._changed.set()

    def mark_all(self) -> None:
        self._full = True
        self._dirty.clear()
        self._changed.set()

    async def wait(self) -> None:
        await self._changed.wait()

    def messages(self, store: NodeStore) -> list[dict[str, Any]]:
        """Return what to send now; the next ``wait`` is for later changes."""
        self._changed = trio.Event()
        dirty, full = self._dirty, self._full
        self._dirty, self._full = {}, False
        view = store.view()
        return self.assigned.full_state(view) if full else self.assigned.changes(view, dirty)


class Feeds:
    """Serves all workers that listen on this master.

    ``run`` follows the store; ``serve`` is one worker's stream.
    """

    def __init__(self, store: NodeStore) -> None:
        self._store = store
        self._feeds: dict[str, dict[Feed, None]] = {}
        self._peers = PolicyPeerSets()

    async def serve(self, node: str, stream: MessageStream) -> None:
        with self._listening(node) as feed:
            while True:
                await feed.wait()
                for message in feed.messages(self._store):
                    await stream.send(message)

    async def run(self) -> None:
        """Follow the store; never returns."""
        while True:
            try:
                async with self._store.watch(self._store.revision) as changes:
                    self._mark_everybody()  # what changed before the watch began
                    while True:
                        for change in await anext(changes):
                            self._mark(change)
            except Expired:
                _log.info("assignments lost their place in the history and are sent in full")

    def remember_report(self, node: str, pod: Key, status: PodStatus) -> None:
        """Remember a status that the node is about to write: it need not be sent back."""
        for feed in self._feeds.get(node, ()):
            feed.reported_statuses[pod] = status

    @contextmanager
    def _listening(self, node: str) -> Iterator[Feed]:
        feed = Feed(node, self._peers)
        self._feeds.setdefault(node, {})[feed] = None
        try:
            yield feed
        finally:
            feed.assigned.policies.close()
            del self._feeds[node][feed]
            if not self._feeds[node]:
                del self._feeds[node]

    def _mark(self, change: Change) -> None:
        everybody, nodes = affected_nodes(change)
        if everybody or change.key.kind in ("PersistentVolume", "NetworkPolicy"):
            for feed in self._all():
                feed.mark(change.key)
        elif change.key.kind in _NEEDED_BY_PODS:
            for feed in self._all():
                if feed.assigned.is_needed(change.key):
                    feed.mark(change.key)
        for peer_set in self._peers.affected(change, self._store.view()):
            for feed in self._all():
                if feed.assigned.policies.needs(peer_set):
                    feed.mark(peer_set)
        for node in nodes:
            for feed in self._feeds.get(node, ()):
                reported = feed.reported_statuses.get(change.key)
                if reported is None or not is_own_report(change, reported):
                    feed.mark(change.key)
                if change.after is None:
                    feed.reported_statuses.pop(change.key, None)

    def _mark_everybody(self) -> None:
        self._peers.forget()
        for feed in self._all():
            feed.mark_all()

    def _all(self) -> Iterator[Feed]:
        return (feed for feeds in self._feeds.values() for feed in feeds)
