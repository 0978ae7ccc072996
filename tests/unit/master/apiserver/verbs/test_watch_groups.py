"""Tests of watches that share a writer: each gets every change once, even as others join, leave or stall."""

from __future__ import annotations

import random
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from orchestr8 import limits
from orchestr8.errors import Expired
from orchestr8.master.apiserver.messages import EagerSend
from orchestr8.master.apiserver.verbs import watch_groups
from orchestr8.store.command import Key
from tests.support.raft.watch import MINE, Held, remembering
from tests.support.seeds import seeds

OTHER = Key("Secret", "default", "other")


class Store(Held):
    """A store for watches of MINE. Each output line is a revision, which is negative for a bookmark."""

    group_key = topic = MINE

    def __init__(self, history):
        super().__init__()
        self.state = remembering(history)
        self.groups = watch_groups.WatchGroups(self)
        self.encodings = 0

    @property
    def revision(self):
        return self.state.revision

    @asynccontextmanager
    async def watch(self, since, topic):
        yield super().watch(since, topic)

    async def changed(self, batch):
        self.encodings += 1
        return b"".join(b"%d\n" % change.revision for change in batch if change.key == MINE)

    def bookmark(self, revision, annotations):
        return b"-%d\n" % revision


class Client:
    def __init__(self, store, nursery, since, bookmarks=False):
        self.since, self.seen, self.expired = since, [], False
        self.scope, self.reads = trio.CancelScope(), trio.Event()
        self.reads.set()
        nursery.start_soon(self._watch, store, bookmarks)

    def stall(self):
        if self.reads.is_set():
            self.reads = trio.Event()

    async def _watch(self, store, bookmarks):
        with self.scope:
            try:
                await store.groups.follow(self.since, store, EagerSend(self._send, self._offer), bookmarks=bookmarks)
            except Expired:
                self.expired = True

    def _offer(self, data):
        if not self.reads.is_set():
            return data
        self.seen += map(int, data.split())
        return None

    async def _send(self, data):
        await self.reads.wait()
        self.seen += map(int, data.split())


@pytest.mark.parametrize("seed", seeds(40))
async def test_watches_get_each_change_once_and_converge_on_one_writer(nursery, monkeypatch, seed):
    monkeypatch.setattr(watch_groups, "_STEP_MEMBERS", 3)
    monkeypatch.setattr(limits, "WATCH_BUFFER_CHANGES", 4)
    rng, store, written = random.Random(seed), Store(1_000), []
    clients = [Client(store, nursery, 0)]
    for _ in range(400):
        match rng.choice(["mine", "mine", "other", "come", "go", "stall", "read", "run", "run", "run"]):
            case "mine":
                store.write(MINE)
                written.append(store.revision)
            case "other":
                store.write(OTHER)
            case "come":
                clients.append(Client(store, nursery, max(0, store.revision - rng.choice([0, 0, 1, 20]))))
            case "go":
                rng.choice(clients).scope.cancel()
            case "stall":
                rng.choice(clients).stall()
            case "read":
                rng.choice(clients).reads.set()
            case "run":
                await trio.lowlevel.checkpoint()
    clients.append(Client(store, nursery, 0))
    for client in clients:
        client.reads.set()
    await wait_all_tasks_blocked()
    encodings = store.encodings
    store.write(MINE)
    written.append(store.revision)
    await wait_all_tasks_blocked()
    assert store.encodings == encodings + 1
    for client in clients:
        expected = [revision for revision in written if revision > client.since]
        assert client.seen == (expected[: len(client.seen)] if client.scope.cancel_called else expected)


async def test_stalled_writer_expires_without_blocking_others(nursery):
    store = Store(8)
    stalled = Client(store, nursery, 0)
    await wait_all_tasks_blocked()
    other = Client(store, nursery, 0)
    stalled.stall()
    for _ in range(20):
        store.write(MINE)
        await wait_all_tasks_blocked()
    stalled.reads.set()
    await wait_all_tasks_blocked()
    assert (other.seen, other.expired) == (list(range(1, 21)), False)
    assert (stalled.seen, stalled.expired) == ([1], True)


async def test_idle_group_survives_losing_its_writer_and_its_history(autojump_clock, nursery):
    store = Store(8)
    writer = Client(store, nursery, 0)
    await trio.sleep(1)
    plain, marking = Client(store, nursery, 0), Client(store, nursery, 0, bookmarks=True)
    await trio.sleep(1)
    for _ in range(20):
        store.write(OTHER)
    writer.scope.cancel()
    await trio.sleep(limits.WATCH_BOOKMARK_SECONDS)
    store.write(MINE)
    await trio.sleep(1)
    assert (plain.seen, marking.seen) == ([21], [-20, 21])


async def test_lagging_group_expires_only_watches_that_missed_changes(nursery):
    store = Store(8)
    early = [Client(store, nursery, 0) for _ in range(2)]
    await wait_all_tasks_blocked()
    ahead = Client(store, nursery, 19)
    await wait_all_tasks_blocked()
    for _ in range(20):
        store.write(MINE)
    await wait_all_tasks_blocked()
    assert [(each.seen, each.expired) for each in (*early, ahead)] == [([], True), ([], True), ([20], False)]
