"""Tests of masters that were removed from the cluster or permanently lost."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager

import pytest

from orchestr8.raft.membership.replaced import REPLACED
from tests.cluster.api import Api, Unreachable, until
from tests.cluster.cluster import ORCHESTR8
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import NAMES, WORKERS, FaultyMasters
from tests.cluster.lab import Lab
from tests.support.problems.advice import fixes


@pytest.mark.slow
def test_removed_master_is_rejected_and_can_be_added_again(masters: FaultyMasters) -> None:
    with under_load(masters, "30 removed master comes back") as load:
        load.fault_begins()
        leader = masters.leader()
        removed, stays = masters.others(leader)
        masters.kill(removed, "master")
        masters.cli("master", "remove", removed)
        masters.start_master(removed)
        refused = f"{removed} is not a member of this cluster"
        until(
            "the removed master is rejected", lambda: masters.log(removed), holds=lambda log: refused in log, seconds=60
        )
        load.lasts(5)
        load.wait_for_writes()
        known = {each["name"] for each in load.here.api.at(masters.lab[stays].ip).get(_STATUS)["masters"]}
        assert known == {leader, stays}
        load.fault_ends(f"{removed} was refused")
        masters.cli("master", "add", removed, masters.lab[removed].ip)
        masters.kill(removed, "master")
        masters.lab[removed].run(["rm", "-r", _LOG])
        masters.start_master(removed)
    assert not load.result.changes and load.result.terms == 0


@fixes("MasterReplaced")
@pytest.mark.slow
def test_survivor_recovers_the_cluster_and_the_others_rejoin(
    lab_of: Callable[..., AbstractContextManager[Lab]],
) -> None:
    """The survivor was the leader, so it has every acknowledged write. Watches must relist."""
    with lab_of(*NAMES, *WORKERS) as lab, FaultyMasters(lab) as masters:
        masters.start_masters()
        masters.start_workers()
        with under_load(masters, "31 two of three masters lost for good", history_reset=True) as load:
            load.fault_begins()
            survivor = masters.leader()
            wiped, returning = masters.others(survivor)
            for name in (wiped, returning, survivor):
                masters.kill(name, "master")
            masters.lab[wiped].run(["rm", "-r", _LOG])
            masters.lab[survivor].run([ORCHESTR8, "master", "recover", "--lost", f"{wiped},{returning}"])
            masters.start_master(survivor)
            load.wait_for_writes()
            masters.start_master(returning)
            until(
                "the old member is rejected",
                lambda: masters.log(returning),
                holds=lambda log: "peer rejected" in log,
                seconds=60,
            )
            load.wait_for_writes()
            replaced = f"master {returning} was replaced"
            # The API starts to listen after Raft has started, and the record is written in the background.
            old_member = load.here.api.at(lab[returning].ip)
            error = until(
                "the old member's API listens",
                lambda: _status_error(old_member),
                holds=lambda error: "ConnectionRefusedError" not in error,
                seconds=60,
            )
            assert replaced in error and f"orchestr8 master add {returning} ADDRESS" in error
            until(
                "the old member has recorded its replacement",
                lambda: lab[returning].run(["ls", _LOG]).stdout.split(),
                holds=lambda files: REPLACED in files,
            )
            masters.kill(returning, "master")
            refused = lab[returning].run([ORCHESTR8, "master", "recover", "--yes", "--force"], check=False)
            assert refused.returncode == 4 and replaced in refused.stderr
            masters.start_master(returning)
            for name in (wiped, returning):
                masters.cli("master", "add", name, lab[name].ip)
            masters.start_master(wiped)
            recovered = load.here.api.at(lab[survivor].ip)
            until(
                "three masters vote again",
                lambda: recovered.get(_STATUS)["masters"],
                holds=lambda members: [each["role"] for each in members].count("voter") == 2,
                seconds=60,
            )
            load.wait_for_writes()
            load.fault_ends(f"the logs of {wiped} and {returning} were gone or of the old epoch")
            assert recovered.get(_STATUS)["epoch"] == 1


def _status_error(api: Api) -> str:
    """Return the reason why the master does not serve its status, or "" if it does."""
    try:
        api.get(_STATUS)
    except Unreachable as error:
        return str(error)
    return ""


_LOG = "/var/lib/orchestr8/master/raft"
_STATUS = "/orchestr8/v1/status"
