"""Stream changes to every connected worker from a single watch of the store.

A change marks keys as dirty for the affected workers. When a worker is ready to receive, its stream builds messages for
the dirty keys from the current state. Memory per worker therefore grows with keys, not versions, and a slow worker does
not delay the others. If this master's watch expires, every worker is sent its full state again.

The objects that all nodes see are encoded once (public_objects.py), and a broadcast wakes the workers for them in turn.
A round takes longer in a larger cluster, so each message carries more changes and the rate of messages stays the same.
A change of a node's own pods does not wait for its turn.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import structlog
import trio

from orchestr8 import limits
from orchestr8.api.cluster.settings import ClusterSettings
from orchestr8.api.pods.status import PodStatus
from orchestr8.error_boundary import ErrorBoundary
from orchestr8.errors import Expired
from orchestr8.master.nodes.assignments import NodeAssignments, affected_nodes, is_own_report, registry_secrets
from orchestr8.master.nodes.network_policies import PolicyPeerSets
from orchestr8.master.nodes.public_objects import PublicBatch, PublicObjects, changed_pod_addresses, with_packs
from orchestr8.master.state.protocols import NodeStore
from orchestr8.rpc.methods import ReplyStream
from orchestr8.rpc.methods.nodes import AssignmentsMessage
from orchestr8.store.command import Key
from orchestr8.store.view import Change, View
from orchestr8.util.wakeup import Wakeup

_log = structlog.get_logger("orchestr8.nodes")
_NEEDED_BY_PODS = ("ConfigMap", "Namespace", "PersistentVolumeClaim", "ResourceClaim", "RuntimeClass", "Secret")
_FEEDS_AT_ONCE = 25
_TURN_SECONDS = 0.002  # for each node, which limits all masters together to 500 messages a second
_FULL_STATES_AT_ONCE = 16  # each holds up to a megabyte in buffers
_FULL_STATE_TURN_SECONDS = 1.0  # after this, a slow worker no longer holds up the others


class Feed:
    """Pending updates for one worker."""

    def __init__(self, node: str, peers: PolicyPeerSets) -> None:
        self.assigned = NodeAssignments(node, peers)
        # Statuses reported by this worker, in the form in which they will be stored.
        self.reported_statuses: dict[Key, PodStatus] = {}
        self.needs_full_state = True
        self.sent_revision = 0
        self.due = Wakeup()
        self._own_node = Key("Node", "", node)
        self._dirty: dict[Key, None] = {}
        self._packs: list[bytes] = []
        self._packed_bytes = 0

    @property
    def has_updates(self) -> bool:
        return bool(self._dirty or self._packs)

    def mark(self, key: Key) -> None:
        if self.needs_full_state:
            return
        self._dirty[key] = None
        if len(self._dirty) > limits.HISTORY_CHANGES:
            self.mark_all()

    def add_batch(self, batch: PublicBatch, backlog_bytes: int) -> None:
        if self._packed_bytes > backlog_bytes:
            self.mark_all()
        elif not self.needs_full_state:
            self._packs += batch.packs
            self._packed_bytes += batch.size
            if self._own_node in batch.keys:  # the pack lacks the fields that only this node sees
                self.mark(self._own_node)

    def mark_all(self) -> None:
        self.needs_full_state = True
        self._dirty, self._packs, self._packed_bytes = {}, [], 0
        self.due.set()

    def full_state(self, view: View, public: PublicObjects) -> list[AssignmentsMessage]:
        self.needs_full_state = False
        self.sent_revision = view.revision
        own = self.assigned.full_state(view)
        return with_packs(public.full_state(view), own, view.revision)

    def changes(self, view: View, marked_revision: int) -> list[AssignmentsMessage]:
        """Return the messages to send now.

        A message's revision promises that the worker has every change up to it, because the worker confirms its Service
        rules by that number. The view may be ahead of ``marked_revision``, up to which this feed knows all changes.
        """
        own = self.assigned.changes(view, self._dirty) if self._dirty else []
        messages = with_packs(self._packs, own, self.sent_revision)
        self._dirty, self._packs, self._packed_bytes = {}, [], 0
        for message in messages:
            if message is messages[-1]:
                self.sent_revision = max(self.sent_revision, marked_revision)
            message["revision"] = self.sent_revision
        return messages


class Feeds:
    """Feeds of all workers connected to this master.

    ``run`` watches the store; ``serve`` handles one worker's stream.
    """

    def __init__(self, store: NodeStore) -> None:
        self._store = store
        self._feeds: dict[str, dict[Feed, None]] = {}
        self._peers = PolicyPeerSets()
        self._public = PublicObjects()
        self._marked_revision = 0
        self._broadcast_due = Wakeup()
        self._full_states = trio.CapacityLimiter(_FULL_STATES_AT_ONCE)

    async def serve(self, node: str, stream: ReplyStream[AssignmentsMessage]) -> None:
        with self._subscribe(node) as feed:
            while True:
                if self._public.has_dependencies or len(self._feeds) <= _FEEDS_AT_ONCE:
                    self._seal()
                if feed.needs_full_state:
                    await self._send_full_state(feed, stream)
                else:
                    unsealed = self._public.unsealed_since
                    revision = self._marked_revision if unsealed is None else unsealed - 1
                    await _send(stream, feed.changes(self._store.view(), revision))
                await feed.due.wait()

    async def run(self) -> None:
        """Watch the store forever."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._broadcast)
            while True:
                try:
                    async with self._store.watch(self._store.revision) as changes:
                        self._resync_all()  # covers changes from before the watch started
                        while True:
                            self._mark_changes(await anext(changes))
                except Expired:
                    _log.info("the assignments watch expired; resending the full state")

    def sent_revision(self, node: str) -> int | None:
        """Return the revision that the node has been sent, or None if it has not asked for its assignments."""
        return max((feed.sent_revision for feed in self._feeds.get(node, ())), default=None)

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

    async def _send_full_state(self, feed: Feed, stream: ReplyStream[AssignmentsMessage]) -> None:
        async with trio.open_nursery() as nursery, self._full_states:
            view, sent = self._store.view(), trio.Event()
            try:
                self._mark_changes(view.changes_since(self._marked_revision, limits.HISTORY_CHANGES))
            except Expired:
                self._resync_all()
            self._seal()
            nursery.start_soon(_send, stream, feed.full_state(view, self._public), sent)
            with trio.move_on_after(_FULL_STATE_TURN_SECONDS):
                await sent.wait()

    async def _broadcast(self) -> None:
        while True:
            await self._broadcast_due.wait()
            self._seal()
            feeds = [feed for feed in self._all() if feed.has_updates]
            nodes_per_feed = max(1, self._store.view().count("Node") / max(1, len(self._feeds)))
            for first in range(0, len(feeds), _FEEDS_AT_ONCE):
                for feed in (woken := feeds[first : first + _FEEDS_AT_ONCE]):
                    feed.due.set()
                await trio.sleep(len(woken) * _TURN_SECONDS * nodes_per_feed)

    def _seal(self) -> None:
        if self._public.unsealed_since is not None:
            batch = self._public.seal(self._store.view())
            for feed in self._all():
                feed.add_batch(batch, self._public.backlog_bytes)

    def _mark_changes(self, changes: list[Change]) -> None:
        for change in changes:
            if change.revision > self._marked_revision:
                self._marked_revision = change.revision
                with ErrorBoundary("the assignments feed", lambda _: self._resync_all(), key=change.key):
                    self._mark(change)

    def _mark_for_broadcast(self, key: Key, feeds: Iterable[Feed]) -> None:
        for feed in feeds:
            feed.mark(key)
            self._broadcast_due.set()

    def _mark(self, change: Change) -> None:
        is_public, nodes = affected_nodes(change)
        for key in (*([change.key] if is_public else ()), *changed_pod_addresses(change)):
            self._public.mark(key, change.revision)
            self._broadcast_due.set()
        if change.key.kind in ("PersistentVolume", "NetworkPolicy") or _changes_registry_secrets(change):
            self._mark_for_broadcast(change.key, self._all())
        elif change.key.kind in _NEEDED_BY_PODS:
            self._mark_for_broadcast(change.key, (each for each in self._all() if each.assigned.is_needed(change.key)))
        for peer_set in self._peers.affected(change, self._store.view()):
            self._mark_for_broadcast(peer_set, (each for each in self._all() if each.assigned.policies.needs(peer_set)))
        for node in nodes:
            for feed in self._feeds.get(node, ()):
                reported = feed.reported_statuses.get(change.key)
                if reported is None or not is_own_report(change, reported):
                    feed.mark(change.key)
                    feed.due.set()
                else:
                    del feed.reported_statuses[change.key]
                if change.after is None:
                    feed.reported_statuses.pop(change.key, None)

    def _resync_all(self) -> None:
        self._peers.forget()
        self._public = PublicObjects()
        self._marked_revision = self._store.revision
        for feed in self._all():
            feed.mark_all()

    def _all(self) -> Iterator[Feed]:
        return (feed for feeds in self._feeds.values() for feed in feeds)


async def _send(
    stream: ReplyStream[AssignmentsMessage], messages: list[AssignmentsMessage], sent: trio.Event | None = None
) -> None:
    for message in messages:
        await stream.send(message)
    if sent is not None:
        sent.set()


def _changes_registry_secrets(change: Change) -> bool:
    if change.key.kind != "ClusterSettings":
        return False
    sides = (side.obj if side is not None else None for side in (change.before, change.after))
    before, after = (registry_secrets(each) if isinstance(each, ClusterSettings) else None for each in sides)
    return before != after
