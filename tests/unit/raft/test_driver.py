"""Tests that a Raft round runs in the task that delivers its input, but raises errors in the driver's task."""

from __future__ import annotations

from random import Random

import pytest
import trio
from trio.testing import MockClock

from orchestr8.errors import CorruptState
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.snapshot import SnapshotHead
from tests.simulation.raft.disk import SimDisk
from tests.support.raft.manual_masters import ManualMasters


def driver() -> Driver:
    return Driver(ManualMasters("abc").replicas["a"], SimDisk(Random(1)), None)


async def test_replies_are_sent_before_receive_returns(autojump_clock: MockClock) -> None:
    made = driver()
    sent: list[str] = []
    made.send = lambda peer, _message: sent.append(peer)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(made.run)
        await trio.sleep(0.1)
        made.receive("b", [{"type": "append_entries", "term": 0, "commit_index": 0}])
        made.receive("b", [{"type": "pre_vote", "term": 1, "last_log_index": 9, "last_log_term": 9, "round": 1}])
        assert sent == ["b"]
        nursery.cancel_scope.cancel()


async def test_round_error_is_raised_in_the_driver_and_not_in_the_receiver(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    made = driver()
    went_on = []

    def broken(*_: object) -> None:
        raise CorruptState("a broken invariant")

    with pytest.RaisesGroup(CorruptState, flatten_subgroups=True):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(made.run)
            await trio.sleep(0.1)
            monkeypatch.setattr(type(made.replica), "receive", broken)
            made.receive("b", [{"type": "higher_term", "term": 5}])
            made.receive("b", [{"type": "higher_term", "term": 5}])
            went_on.append(True)
            await trio.sleep_forever()
    assert went_on


async def test_superseded_snapshot_is_removed(autojump_clock: MockClock) -> None:
    """This happens when the leader's snapshot arrives while a local one is being written."""
    made = driver()
    own, leaders = (SnapshotHead(index, 0, made.replica.members) for index in (1, 2))
    made.snapshots.newest = leaders
    for head in (own, leaders):
        await made.disk.replace(head.name, [b"whole"])
    await made.snapshots.use(own)
    assert await made.disk.names() == [leaders.name]
