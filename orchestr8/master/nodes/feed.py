"""Stream changes to every connected worker from a single watch of the store.

A change marks keys as dirty for the affected workers. When a worker is ready to receive, its stream builds messages for
the dirty keys from the current state. Memory per worker therefore grows with keys, not versions, and a slow worker does
not delay the others. If this master's watch expires, every worker is sent its full state again.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import structlog
import trio

from orchestr8 import limits
from orchestr8.api.pods.status import PodStatus
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Expired
from orchestr8.master.nodes.assignments import NodeAssignments, affected_nodes, is_own_report
from orchestr8.master.nodes.network_policies import PolicyPeerSets
from orchestr8.master.state.protocols import NodeStore
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.nodes import AssignmentsMessage
from orchestr8.store.command import Key
from orchestr8.store.view import Change

_log = structlog.get_logger("orchestr8.nodes")
_NEEDED_BY_PODS = ("ConfigMap", "Namespace", "PersistentVolumeClaim", "ResourceClaim", "RuntimeClass", "Secret")


class Feed:
    """Pending updates for one worker."""

    def __init__(self, node: str, peers: PolicyPeerSets) -> None:
        self.assigned = NodeAssignments(node, peers)
        # Statuses reported by this worker, in the form in which they will be stored.
        self.reported_statuses: dict[Key, PodStatus] = {}
        self._dirty: dict[Key, None] = {}
        self._full = True
        self._sent_revision = 0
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

    def messages(self, store: NodeStore, marked_revision: int) -> list[AssignmentsMessage]:
        """Return the messages to send now. The next ``wait`` blocks until a later change.

        A message's revision promises that the worker has every change up to it, because the worker confirms its Service
        rules by that number. The view may be ahead of ``marked_revision``, the last change that the watch has marked.
        """
        self._changed = trio.Event()
        dirty, full = self._dirty, self._full
        self._dirty, self._full = {}, False
        view = store.view()
        if full:
            self._sent_revision = view.revision
            return self.assigned.full_state(view)
        messages = self.assigned.changes(view, dirty)
        for message in messages:
            if message is messages[-1]:
                self._sent_revision = max(self._sent_revision, marked_revision)
            message["revision"] = self._sent_revision
        return messages


class Feeds:
    """Feeds of all workers connected to this master.

    ``run`` watches the store; ``serve`` handles one worker's stream.
    """

    def __init__(self, store: NodeStore) -> None:
        self._store = store
        self._feeds: dict[str, dict[Feed, None]] = {}
        self._peers = PolicyPeerSets()
        self._marked_revision = 0

    async def serve(self, node: str, stream: ReplyStream[AssignmentsMessage]) -> None:
        with self._subscribe(node) as feed:
            while True:
                await feed.wait()
                for message in feed.messages(self._store, self._marked_revision):
                    await stream.send(message)

    async def run(self) -> None:
        """Watch the store forever."""
        while True:
            try:
                async with self._store.watch(self._store.revision) as changes:
                    self._resync_all()  # covers changes from before the watch started
                    while True:
                        for change in await anext(changes):
                            with ErrorBoundary("the assignments feed", lambda _: self._resync_all(), key=change.key):
                                self._mark(change)
                            self._marked_revision = change.revision
            except Expired:
                _log.info("the assignments watch expired; resending the full state")

    def remember_report(self, node: str, pod: Key, status: PodStatus) -> None:
        """Remember a status that the node is about to write, so that it is not echoed back."""
        for feed in self._feeds.get(node, ()):
            feed.reported_statuses[pod] = status

    @contextmanager
    def _subscribe(self, node: str) -> Iterator[Feed]:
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
        affects_all, nodes = affected_nodes(change)
        if affects_all or change.key.kind in ("PersistentVolume", "NetworkPolicy"):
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

    def _resync_all(self) -> None:
        self._peers.forget()
        for feed in self._all():
            feed.mark_all()

    def _all(self) -> Iterator[Feed]:
        return (feed for feeds in self._feeds.values() for feed in feeds)
