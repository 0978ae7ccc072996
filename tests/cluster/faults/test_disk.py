"""Tests of disks that are full, are slow or fail an fsync."""

from __future__ import annotations

import time

import pytest

from tests.cluster.api import Api, Refused, until
from tests.cluster.faults.load import under_load
from tests.cluster.faults.masters import NAMES, FaultyMasters
from tests.cluster.manifests import config_map
from tests.cluster.space import Space

_DELAY_MS = 500
_RESERVE = "/var/lib/orchestr8/master/raft/reserve"


def test_slow_follower_disk_does_not_disrupt_the_cluster(masters: FaultyMasters) -> None:
    with under_load(masters, "7a follower fsync 500 ms") as load:
        load.fault_begins()
        leader = masters.leader()
        slow, _ = masters.others(leader)
        masters.shims[slow].slow_fsync(_DELAY_MS)
        load.lasts(6)
        load.wait_for_writes()
        load.fault_ends(f"{masters.shims[slow].seen('delay')} slow fsyncs on {slow}")
    assert not load.result.changes and load.result.terms == 0


@pytest.mark.slow
def test_slow_leader_disk_causes_no_election(masters: FaultyMasters) -> None:
    with under_load(masters, "7b leader fsync 500 ms") as load:
        load.fault_begins()
        leader = masters.leader()
        masters.shims[leader].slow_fsync(_DELAY_MS)
        load.lasts(8)
        load.wait_for_writes()
        load.fault_ends(f"{masters.shims[leader].seen('delay')} slow fsyncs on {leader}")
        assert masters.process(leader).poll() is None
    assert not load.result.changes and load.result.terms == 0


def test_leader_with_full_disk_steps_down_serves_reads_and_recovers(masters: FaultyMasters) -> None:
    with under_load(masters, "6a leader's disk full") as load:
        load.fault_begins()
        leader = masters.leader()
        alone = masters.api.at(masters.lab[leader].ip)
        masters.images[leader].fill()
        until("another master is the leader", masters.leader, holds=lambda name: name != leader)
        load.wait_for_writes()
        until("the status warns of the full disk", lambda: _warnings(alone), holds=lambda text: "No space left" in text)
        assert masters.process(leader).poll() is None
        assert load.list_on(leader, "?resourceVersion=0")
        load.fault_ends(f"the disk of {leader} was full")
        masters.images[leader].relieve()
        until("the warning is gone", lambda: _warnings(alone), holds=lambda text: "No space left" not in text)
    assert len(load.result.changes) == 1


def test_cluster_with_all_disks_full_accepts_deletes_and_recovers(masters: FaultyMasters) -> None:
    with under_load(masters, "6b all disks full") as load:
        load.here.create(config_map("spare"))
        until(
            "every master has its reserve",  # an earlier test may have used one up
            lambda: [masters.lab[name].run(["test", "-e", _RESERVE], check=False).returncode for name in NAMES],
            holds=lambda codes: not any(codes),
            step=0.5,
        )
        load.fault_begins()
        for image in masters.images.values():
            image.fill(sparing=_RESERVE)
        probes = Space(masters.api, load.here.name)
        until("new objects are rejected", lambda: _refusal(probes), holds=lambda code: code == 507)
        load.here.delete("ConfigMap", "spare")
        assert "spare" not in {obj["metadata"]["name"] for obj in load.here.objects("ConfigMap")}
        for image in masters.images.values():
            image.fill()  # also fill the reserve
        load.lasts(3)
        for name in NAMES:
            assert masters.process(name).poll() is None
            assert load.list_on(name, "?resourceVersion=0")
        load.fault_ends("all three disks were filled twice")
        for image in masters.images.values():
            image.relieve()
        until("new objects are accepted again", lambda: _refusal(probes), holds=lambda code: not code)


def _warnings(api: Api) -> str:
    return " ".join(api.get("/orchestr8/v1/status")["warnings"])


def _refusal(here: Space) -> int:
    """Return the status code that rejects a new object, or 0 if the object is accepted."""
    try:
        here.create(config_map(f"probe-{time.monotonic_ns()}"))
    except Refused as error:
        return error.code
    return 0


@pytest.mark.slow
def test_follower_resyncs_after_fsync_failure(masters: FaultyMasters) -> None:
    with under_load(masters, "7c follower fsync EIO once") as load:
        load.fault_begins()
        leader = masters.leader()
        failing = masters.others(leader)[0]
        masters.shims[failing].failing_fsync()
        masters.shims[failing].wait_for("fsync")
        masters.wait_masters()
        load.wait_for_writes()
        load.fault_ends(f"{masters.shims[failing].seen('fsync')} fsync of {failing} failed")
        assert masters.process(failing).poll() is None
    assert not load.result.changes and load.result.terms == 0


def test_leader_is_replaced_and_resyncs_after_fsync_failure(masters: FaultyMasters) -> None:
    with under_load(masters, "7d leader fsync EIO once") as load:
        load.fault_begins()
        leader = masters.leader()
        masters.shims[leader].failing_fsync()
        masters.shims[leader].wait_for("fsync")
        until("another master is the leader", masters.leader, holds=lambda name: name != leader)
        masters.wait_masters()
        load.wait_for_writes()
        load.fault_ends(f"{masters.shims[leader].seen('fsync')} fsync of {leader} failed")
        assert masters.process(leader).poll() is None
    assert len(load.result.changes) == 1
