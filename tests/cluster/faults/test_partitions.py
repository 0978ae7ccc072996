"""Tests of network partitions: complete, one-way, partial and rolling."""

from __future__ import annotations

import os
import random

import pytest

from tests.cluster.api import Refused, until
from tests.cluster.faults.load import REPORT, under_load
from tests.cluster.faults.masters import NAMES, FaultyMasters
from tests.cluster.manifests import config_map

_LINKS = [(a, b) for a in NAMES for b in NAMES if a < b]


def test_majority_continues_without_an_isolated_leader(masters: FaultyMasters) -> None:
    with under_load(masters, "3a leader cut off") as load:
        load.fault_begins()
        leader = masters.leader()
        alone = masters.api.at(masters.lab[leader].ip)
        for other in masters.others(leader):
            masters.lab.cut(leader, other)
        until(
            "another master is the leader",
            lambda: _leader_at(masters, masters.others(leader)[0]),
            holds=lambda n: n not in ("", leader),
        )
        until("the old leader reports no quorum", lambda: _leader_at(masters, leader), holds=lambda name: not name)
        with pytest.raises(Refused) as refused:
            alone.request("POST", load.here.path("ConfigMap"), config_map("never"), timeout_seconds=60)
        assert refused.value.code in (503, 504)
        assert load.list_on(leader, "?resourceVersion=0"), "the isolated master must serve stale reads"
        load.wait_for_writes()
        load.fault_ends(_dropped(masters))
    assert len(load.result.changes) == 1, "the old leader's return caused an election"
    assert "never" not in {obj["metadata"]["name"] for obj in load.listed}


def test_isolated_follower_causes_no_election(masters: FaultyMasters) -> None:
    with under_load(masters, "3b follower cut off") as load:
        load.fault_begins()
        leader = masters.leader()
        cut, _ = masters.others(leader)
        for other in masters.others(cut):
            masters.lab.cut(cut, other)
        until("the follower reports no quorum", lambda: _leader_at(masters, cut), holds=lambda name: not name)
        load.lasts(5)
        load.wait_for_writes()
        load.fault_ends(_dropped(masters))
    assert not load.result.changes and load.result.terms == 0


@pytest.mark.slow
def test_asymmetric_partitions_cause_no_election_storm(masters: FaultyMasters) -> None:
    """Apply three partitions in turn.

    First, a follower receives nothing from the leader. Next, two masters lose their link but both reach the third.
    Finally, the leader can send to one follower but receives from neither.
    """
    with under_load(masters, "4 one-way and partial cuts") as load:
        load.fault_begins()
        dropped = []
        for step in range(3):
            leader = masters.leader()
            first, second = masters.others(leader)
            match step:
                case 0:
                    masters.lab.cut_one_way(leader, first)
                case 1:
                    masters.lab.cut(leader, first)
                case _:
                    masters.lab.cut(leader, first)
                    masters.lab.cut_one_way(second, leader)
            load.lasts(6)
            load.wait_for_writes()
            dropped.append(_dropped(masters))
            masters.lab.heal()
            masters.wait_masters()
        load.fault_ends("; ".join(dropped))
    assert len(load.result.changes) <= 3


def test_links_fail_and_recover_in_random_order(masters: FaultyMasters) -> None:
    rng = random.Random(7)
    seconds = 60.0 if REPORT in os.environ else 12.0
    with under_load(masters, f"5 swizzle, {seconds:g} s") as load:
        load.fault_begins()
        dropped = 0
        while not load.lasted(seconds):
            down = rng.sample(_LINKS, rng.randint(1, 3))
            for a, b in down:
                masters.lab.cut(a, b)
                load.lasts(rng.uniform(0.3, 1.2))
            for a, b in rng.sample(down, len(down)):
                dropped += masters.lab.fault_packets(a)
                masters.lab.join(a, b)
                load.lasts(rng.uniform(0.3, 1.2))
        load.wait_for_writes()
        assert dropped
        load.fault_ends(f"{dropped} packets dropped")


def test_packet_loss_does_not_lose_writes(masters: FaultyMasters) -> None:
    with under_load(masters, "5b a fifth of all packets lost") as load:
        load.fault_begins()
        for a, b in _LINKS:
            masters.lab.lose(a, b, 20)
            masters.lab.lose(b, a, 20)
        load.lasts(5)
        load.wait_for_writes(20)
        load.fault_ends(_dropped(masters))


def _leader_at(masters: FaultyMasters, name: str) -> str:
    """Return the leader as this master sees it, "" without a quorum."""
    status = masters.api.at(masters.lab[name].ip).get("/orchestr8/v1/status")
    return str(status["leader"] or "") if status["quorum"] else ""


def _dropped(masters: FaultyMasters) -> str:
    packets = sum(masters.lab.fault_packets(name) for name in NAMES)
    assert packets, "no packet was dropped"
    return f"{packets} packets dropped"
