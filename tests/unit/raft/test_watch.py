"""Tests that a topic's watcher is woken only by changes that can affect it."""

from __future__ import annotations

import pytest
import trio
from trio.testing import assert_checkpoints, wait_all_tasks_blocked

from orchestr8 import limits
from orchestr8.errors import Expired
from orchestr8.store.command import Key
from tests.support.raft.watch import MINE, Held, remembering, write

TOPICS = {"key": MINE, "namespace": Key("ConfigMap", "default", ""), "kind": Key("ConfigMap", "", "")}


@pytest.mark.parametrize("topic", TOPICS.values(), ids=TOPICS)
async def test_watcher_is_not_woken_by_other_topics(topic: Key) -> None:
    held, seen = Held(), list[int]()
    held.write(MINE)
    watch = held.watch(held.state.revision, topic)

    async def follow() -> None:
        async for batch in watch:
            seen.extend(change.revision for change in batch)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        await wait_all_tasks_blocked()
        for _ in range(9):  # enough to drop the watcher's revision from the history
            held.write(Key("Secret", "default", "mine"))
        await wait_all_tasks_blocked()
        assert seen == []
        held.write(MINE)
        await wait_all_tasks_blocked()
        assert seen == [held.state.revision]
        nursery.cancel_scope.cancel()


async def test_cancelled_wait_advances_past_irrelevant_changes() -> None:
    held = Held()
    watch = held.watch(0, MINE)
    with trio.CancelScope() as scope:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(anext, watch)
            await wait_all_tasks_blocked()
            held.write(Key("ConfigMap", "default", "other"))
            await wait_all_tasks_blocked()
            scope.cancel()
    assert watch.revision == 1
    held.write(MINE)
    assert [change.key for change in await anext(watch)] == [MINE]


async def test_replacing_the_state_wakes_all_watchers() -> None:
    held = Held()
    held.write(MINE)
    watch = held.watch(1, MINE)
    async with trio.open_nursery() as nursery:

        async def expire() -> None:
            with pytest.raises(Expired):
                await anext(watch)

        nursery.start_soon(expire)
        await wait_all_tasks_blocked()
        newer = remembering(8)
        for _ in range(12):
            write(newer, MINE)
        held.state = newer
        held.reported()


def test_new_subscriber_is_woken_after_others_unsubscribe() -> None:
    """All waiters on a topic share one event, and are cancelled at the same time."""
    held = Held()
    bell = held.topics.subscribe(MINE)
    held.topics.unsubscribe(MINE, bell)
    newer = held.topics.subscribe(MINE)
    held.topics.unsubscribe(MINE, bell)
    held.write(MINE)
    assert newer.fired.is_set()


async def test_watches_of_one_topic_can_be_cancelled_together() -> None:
    held = Held()
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(anext, held.watch(0, MINE))
        await wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


async def test_unfiltered_watcher_gets_a_burst_immediately_and_a_flood_in_batches(autojump_clock, nursery) -> None:
    held, batches, delays = Held(), [], []
    held.state = remembering(100)
    written_at = {}

    async def follow() -> None:
        async for batch in held.watch(0, None):
            batches.append(len(batch))
            delays.extend(trio.current_time() - written_at[change.revision] for change in batch)

    nursery.start_soon(follow)
    for revision in range(1, 1_001):
        await trio.sleep(0.001)
        written_at[revision] = trio.current_time()
        held.write(MINE)
    await trio.sleep(1)
    assert sum(batches) == 1_000
    assert delays[:16] == 16 * [0]
    assert 100 <= len(batches) <= 120
    assert max(delays) <= 0.0101


async def test_heavy_backlog_arrives_in_batches_with_a_checkpoint_between_them(monkeypatch: pytest.MonkeyPatch) -> None:
    held = Held()
    for _ in range(3):
        held.write(MINE)
    monkeypatch.setattr(limits, "TXN_BYTES", 2 * held.state.view().stored(*MINE).weight)
    watch = held.watch(0, MINE)
    assert [change.revision for change in await anext(watch)] == [1, 2]
    with assert_checkpoints():
        assert [change.revision for change in await anext(watch)] == [3]


async def test_watcher_of_a_custom_kind_is_woken_by_the_definitions_of_its_group() -> None:
    held = Held()
    topic = Key("Berth.example.com", "default", "")
    subscription = held.topics.subscribe(topic)
    held.write(MINE)
    held.write(Key("CustomResourceDefinition", "", "berths.example.org"))
    assert not subscription.fired.is_set()
    held.write(Key("CustomResourceDefinition", "", "berths.example.com"))
    assert subscription.fired.is_set()
    assert held.topics.unsubscribe(topic, subscription) == held.state.revision - 1
