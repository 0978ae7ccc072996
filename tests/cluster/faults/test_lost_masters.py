"""Tests of masters that were removed from the cluster or permanently lost."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager

import pytest

from tests.cluster.api import Unreachable, until
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import NAMES, WORKERS, FaultyMasters
from tests.cluster.lab import Lab


def test_removed_master_is_rejected_and_can_be_added_again(masters: FaultyMasters) -> None:
    with under_load(masters, "30 removed master comes back") as load:
        leader = masters.leader()
        removed, stays = masters.others(leader)
        load.fault_begins()
        masters.kill(removed, "master")
        masters.cli("master", "remove", removed)
        masters.start_master(removed)
        refused = f"{removed} is not a member of this cluster"
        until("it is refused", lambda: masters.log(removed), holds=lambda said: refused in said)
        load.lasts(5)
        load.wait_for_writes()
        known = {each["name"] for each in masters.api.at(masters.lab[stays].ip).get(_STATUS)["masters"]}
        assert known == {leader, stays}
        load.fault_ends(f"{removed} was refused")
        masters.cli("master", "add", removed, masters.lab[removed].ip)
        masters.kill(removed, "master")
        masters.lab[removed].run(["rm", "-r", _LOG])
        masters.start_master(removed)
    assert not load.result.changes and load.result.terms == 0


def test_survivor_recovers_the_cluster_and_the_others_rejoin(
    lab_of: Callable[..., AbstractContextManager[Lab]],
) -> None:
    """The survivor was the leader, so it has every acknowledged write. Watches must relist."""
    with lab_of(*NAMES, *WORKERS) as lab, FaultyMasters(lab) as masters:
        masters.start_masters()
        masters.start_workers()
        with under_load(masters, "31 two of three masters lost for good", anew=True) as load:
            survivor = masters.leader()
            wiped, returning = masters.others(survivor)
            load.fault_begins()
            for name in (wiped, returning, survivor):
                masters.kill(name, "master")
            masters.lab[wiped].run(["rm", "-r", _LOG])
            masters.lab[survivor].run([ORCHESTR8, "master", "recover", "--lost", f"{wiped},{returning}"])
            masters.start_master(survivor)
            load.wait_for_writes()
            masters.start_master(returning)
            until(
                "the old member is refused", lambda: masters.log(returning), holds=lambda said: "peer rejected" in said
            )
            load.wait_for_writes()
            replaced = f"master {returning} was replaced"
            with pytest.raises(Unreachable, match=replaced):
                masters.api.at(lab[returning].ip).get(_STATUS)
            masters.kill(returning, "master")
            refused = lab[returning].run([ORCHESTR8, "master", "recover", "--yes", "--force"], check=False)
            assert refused.returncode == 4 and replaced in refused.stderr
            masters.start_master(returning)
            for name in (wiped, returning):
                masters.cli("master", "add", name, lab[name].ip)
            masters.start_master(wiped)
            until(
                "three masters vote again",
                lambda: masters.api.get(_STATUS)["masters"],
                holds=lambda members: [each["role"] for each in members].count("voter") == 2,
                seconds=60,
            )
            load.wait_for_writes()
            load.fault_ends(f"the logs of {wiped} and {returning} were gone or of the old epoch")
            assert masters.api.get(_STATUS)["epoch"] == 1


_LOG = "/var/lib/orchestr8/master/raft"
_STATUS = "/orchestr8/v1/status"
