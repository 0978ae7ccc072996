"""Tests of the routes that protect and unprotect a volume."""

from __future__ import annotations

import pytest
import trio
from msgspec.structs import replace

from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.layout import layout_of
from orchestr8.api.storage.replication import REPLICATION_FINALIZER, read_status, with_new_replication, with_replication
from orchestr8.master.storage.replication.operations import STALL_SECONDS
from tests.support.volumes.protectable import ProtectableClaim, node


async def test_protect_restarts_the_pod_and_waits_for_the_second_copy_without_copying_locally(autojump_clock):
    world = ProtectableClaim()
    result = await world.post("protect")
    (warning,) = result.pop("warnings")
    assert not result.pop("leftOut")
    assert "failover needs three voting masters, and the cluster has 1" in warning
    assert result == {"node": "w1", "secondary": "w2", "pods": ["db-0"], "converts": False, "state": ""}
    assert (read_status(world.volume).state, world.record.current) == ("Protected", ("w1", "w2"))
    assert (world.pod, world.calls, storage.class_of(world.claim)) == (None, [], "disk")


async def test_protect_converts_a_local_claim_on_its_own_node(autojump_clock):
    world = ProtectableClaim("local")
    assert (await world.post("protect"))["converts"]
    assert world.calls == [("w1", "volume.usage"), ("w1", "volume.read"), ("w1", "volume.write")]
    assert (storage.class_of(world.claim), layout_of(world.volume).fs_type) == ("replicated", "btrfs")
    assert read_status(world.volume).state == "Protected"


async def test_dry_run_and_protecting_a_protected_volume_change_nothing(autojump_clock):
    world = ProtectableClaim()
    assert (await world.post("protect", dryRun=True))["pods"] == ["db-0"]
    world.replicate()
    assert (await world.post("protect"))["state"] == "Protected"
    assert world.store.proposals == 0


@pytest.mark.parametrize(
    ("class_name", "changed", "words"),
    [
        ("disk", node("w1", drbd=False), ("node w1 cannot replicate", "DRBD 8.4", "apt install drbd-utils")),
        ("disk", node("w2", drbd=False), ("node w2 cannot replicate", "modprobe drbd", "restart orchestr8-worker")),
        ("disk", node("w1", ready=False), ("node w1, which has the data, is not ready",)),
        ("disk", node("w2", "1Gi"), ("no node can hold a second copy", "w2 lacks")),
        ("local", node("w2", "1100Mi"), ("w2 lacks",)),  # the directory would fit, but not the file system
        ("local", node("w1", "1100Mi"), ("node w1 does not have enough free space",)),
    ],
)
async def test_protect_is_refused_before_anything_changes(class_name, changed, words, autojump_clock):
    world = ProtectableClaim(class_name)
    world.store.put(changed)
    error = (await world.post("protect"))["error"]
    assert [each for each in words if each not in error] == [], error
    assert world.store.proposals == 0


async def test_protect_does_not_stop_the_pod_of_a_job(autojump_clock):
    world = ProtectableClaim()
    world.start_pod("Job")
    assert "which no workload would start again" in (await world.post("protect"))["error"]
    assert world.store.proposals == 0


async def test_csi_volumes_and_claims_without_a_volume_are_refused(autojump_clock):
    world = ProtectableClaim()
    spec = replace(world.volume.spec, local=None, csi={"driver": "csi.example.org", "volumeHandle": "1"})
    world.store.put(with_metadata(replace(world.volume, spec=spec), annotations={}))
    assert '"data" is a CSI volume' in (await world.post("protect"))["error"]
    world.store.put(replace(world.claim, spec=replace(world.claim.spec, volume_name=None)))
    assert "has no volume yet" in (await world.post("protect"))["error"]


async def test_protect_is_abandoned_if_the_node_is_lost_while_the_pods_stop(autojump_clock):
    world = ProtectableClaim()
    world.on_pod_stopped = lambda: world.store.put(node("w1", ready=False))
    assert "is not ready" in (await world.post("protect"))["error"]
    assert world.record is None and storage.BUSY not in world.volume.metadata.annotations


async def test_a_stalled_rebuild_fails_with_its_status_and_stays_in_place(autojump_clock):
    world = ProtectableClaim()
    world.percent_per_tick = 0
    started = trio.current_time()
    error = (await world.post("protect"))["error"]
    assert "Rebuilding (0%): copying the data from node w1 to node w2" in error
    assert STALL_SECONDS < trio.current_time() - started < 2 * STALL_SECONDS
    assert world.record.nodes == ("w1", "w2")


@pytest.mark.parametrize(("class_name", "new_class"), [("replicated", "disk"), ("disk", "")])
async def test_unprotect_keeps_the_primary_and_sends_the_second_copy_to_the_trash(
    class_name, new_class, autojump_clock
):
    world = ProtectableClaim(class_name)
    world.replicate()
    result = await world.post("unprotect")
    assert (result["node"], result["secondary"], result["storageClass"]) == ("w1", "w2", new_class)
    assert (world.record, world.pod, storage.stale_nodes(world.volume)) == (None, None, {"w2"})
    assert storage.class_of(world.claim) == storage.class_of(world.volume) == "disk"
    assert REPLICATION_FINALIZER not in world.volume.metadata.finalizers
    assert not (await world.post("unprotect"))["wasReplicated"]


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        (lambda world: world.store.put(node("w1", ready=False)), "is not ready"),
        (lambda world: world.report("w1", disk="Diskless"), "not intact and mounted"),
        (lambda world: world.report("w1", has_failed=True), "not intact and mounted"),
        (lambda world: world.report("w1", is_mounted=False), "not intact and mounted"),
        (lambda world: world.report("w1", epoch=world.record.epoch - 1), "has not reported"),
        (
            lambda world: world.store.put(with_replication(world.volume, replace(world.record, verification=7))),
            "still verifying",
        ),
    ],
)
async def test_unprotect_needs_a_good_primary(damage, words, autojump_clock):
    world = ProtectableClaim()
    world.replicate()
    damage(world)
    assert words in (await world.post("unprotect"))["error"]
    assert world.store.proposals == 0


async def test_unprotect_keeps_both_copies_if_the_primary_fails_while_the_pods_stop(autojump_clock):
    world = ProtectableClaim()
    world.replicate()
    world.on_pod_stopped = lambda: world.report("w1", disk="Diskless", has_failed=True)
    assert "not intact" in (await world.post("unprotect"))["error"]
    assert (world.record.stage, storage.stale_nodes(world.volume)) == ("Active", set())


async def test_unprotect_undoes_a_protect_whose_node_cannot_start_drbd(autojump_clock):
    world = ProtectableClaim()
    world.store.put(with_new_replication(world.volume, "w1", world.store.revision))
    world.reconcile()
    world.report("w1", disk="Unavailable", has_data=True)
    assert (await world.post("unprotect", dryRun=True))["pods"] == ["db-0"]
