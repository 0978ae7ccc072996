"""Tests that a master that starts without a quorum applies exactly the entries that it knew were committed."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from orchestr8.raft import startup
from orchestr8.raft.membership.founding import Founding
from orchestr8.raft.membership.members import Members
from orchestr8.raft.startup import decode_commit_index, encode_commit_index
from tests.simulation.raft.cluster import put, running

FOUNDING = Founding(id="a", members=Members(cluster="c"))


def test_saved_commit_index_is_valid_only_for_its_own_log() -> None:
    note = encode_commit_index(FOUNDING, 77)
    assert decode_commit_index(note, FOUNDING) == 77
    assert decode_commit_index(note, Founding(id="b", members=FOUNDING.members)) == 0, "another incarnation"
    assert decode_commit_index(note, Founding(id="a", members=Members(cluster="d"))) == 0, "another history"


@pytest.mark.parametrize(
    "data", [b"", b"x", encode_commit_index(FOUNDING, 7)[:-1], encode_commit_index(FOUNDING, 7) + b"x", bytes(20)]
)
def test_malformed_commit_index_is_ignored(data: bytes) -> None:
    assert decode_commit_index(data, FOUNDING) == 0


@pytest.mark.parametrize("place", range(20))
def test_commit_index_with_a_flipped_bit_is_ignored(place: int) -> None:
    data = bytearray(encode_commit_index(FOUNDING, 7))
    data[place] ^= 1
    assert decode_commit_index(bytes(data), FOUNDING) == 0


async def test_master_started_alone_applies_its_committed_entries(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        for number in range(30):
            await cluster.propose("m1", put(f"n{number}"))
        await cluster.converge()
        await trio.sleep(3)
        disk = cluster.disks["m2"]
        disk.files[startup.COMMIT_INDEX_FILE] = disk._unsafe[
            startup.COMMIT_INDEX_FILE
        ]  # a process crash, not a power cut
        await cluster.kill("m1", "m2", "m3")
        await cluster.start("m2")
        await trio.sleep(1)
        alone = cluster.stores["m2"]
        assert not alone.leads and alone.revision == 30
        await cluster.start("m1")
        await cluster.wait_leader()
        await cluster.propose("m2", put("after"))


async def test_commit_index_beyond_the_log_is_ignored(autojump_clock: MockClock) -> None:
    async with running() as cluster:
        await cluster.propose("m1", put("a"))
        await cluster.converge()
        founding_id = cluster.stores["m2"].members().members["m2"].id
        await cluster.kill("m2")
        members = cluster.stores["m1"].members()
        cluster.disks["m2"].files[startup.COMMIT_INDEX_FILE] = encode_commit_index(
            Founding(id=founding_id, members=members), 10_000
        )
        await cluster.start("m2")
        await cluster.propose("m2", put("b"))
        await cluster.converge()
