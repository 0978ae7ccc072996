"""Tests of founding a cluster whose masters were declared in advance."""

from __future__ import annotations

from random import Random

import pytest
import trio

from orchestr8 import limits
from tests.simulation.raft.cluster import Cluster


@pytest.mark.parametrize("seed", range(10))
async def test_waiting_master_founds_the_cluster_promptly_with_its_peers(autojump_clock, nursery, seed):
    cluster = Cluster(3, Random(seed), nursery)
    await cluster.start("m1")
    store = cluster.stores["m1"]
    await trio.sleep(30 + seed / 5)  # the peers start at different points between two polls
    await cluster.start("m2", "m3")
    await cluster.wait_leader(limits.ELECTION_SECONDS_MIN)
    await cluster.converge()
    assert cluster.stores["m1"] is store and not store.members().learners
