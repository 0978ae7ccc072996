"""Tests that readers on a follower share read index requests, but never one that was sent before they arrived."""

from __future__ import annotations

import trio
from trio.testing import wait_all_tasks_blocked

from orchestr8.errors import OutcomeUnknown, Unavailable
from orchestr8.raft.leader_probe import LeaderProbe
from orchestr8.raft.proposer import LeaderForwarder
from orchestr8.raft.timeouts import Waits


class SlowLeader:
    """A fake leader that responds after one second, with the commit index at the time of the request."""

    def __init__(self):
        self.index, self.calls, self.error = 1, 0, None

    def connection(self, name):
        return self

    async def call(self, method, params):
        self.calls += 1
        index, error = self.index, self.error
        await trio.sleep(1)
        if error:
            raise error
        return index


async def _one_reader_then_thirty(leader, nursery):
    forwarder, indexes = LeaderForwarder(leader, lambda: "m1", Waits(lambda: True), LeaderProbe(None, leader)), []
    nursery.start_soon(forwarder.run)

    async def read():
        try:
            indexes.append(await forwarder.read_index())
        except Unavailable:
            indexes.append(None)

    async with trio.open_nursery() as readers:
        readers.start_soon(read)
        await wait_all_tasks_blocked()
        leader.index, leader.error = 2, None
        for _ in range(30):
            readers.start_soon(read)
    return indexes


async def test_readers_arriving_during_a_request_share_the_next_one(autojump_clock, nursery):
    leader = SlowLeader()
    assert await _one_reader_then_thirty(leader, nursery) == [1] + 30 * [2]
    assert leader.calls == 2


async def test_lost_request_fails_only_its_own_readers(autojump_clock, nursery):
    leader = SlowLeader()
    leader.error = OutcomeUnknown("the connection broke")
    assert await _one_reader_then_thirty(leader, nursery) == [None] + 30 * [2]
