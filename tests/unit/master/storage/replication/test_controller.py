"""Tests of a replicated volume's life in the store: placement, failover, pods, rebuilds, restores and deletion."""

from __future__ import annotations

import datetime as dt

import pytest
from msgspec.structs import replace

from orchestr8 import limits
from orchestr8.api.cluster.node import Node, NodeCondition
from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import LocalObjectReference, ObjectMeta, with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import replication
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, VolumeResourceRequirements
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import ZONE_LABEL
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.master.nodes.reports import volume_report_step
from orchestr8.master.policy.disruption import with_disruption_target
from orchestr8.master.scheduler.explain import explain
from orchestr8.master.state.batches import transaction
from orchestr8.master.storage.replication import controller
from orchestr8.rpc.methods.nodes import VolumeDirectoryReport
from orchestr8.store.changes import ChangeHistory
from tests.support.controllers.cluster import key
from tests.support.volumes import objects
from tests.support.volumes.binding import bind
from tests.support.volumes.lifecycle import delete
from tests.support.volumes.replication import FEATURES, ReplicatedWorld, drbd_node, protected, stateful_pod

MIB = 1 << 20


def lose(world, node):
    """Lose a node, and delete its pods as the node controller does for a StatefulSet."""
    world.set_node_ready(node, False)
    for pod in world.view.pods_on(node):
        delete(world, pod)


def pod_names(world):
    return [pod.metadata.name for pod in world.list(Pod) if pod.metadata.deletion_timestamp is None]


def test_a_new_volume_gets_two_current_copies_before_it_is_active():
    world = protected()
    record = world.record()
    assert (record.stage, record.primary, record.current) == ("Active", "w1", ("w1", "w2"))
    assert record.size_bytes == (1024 + 128 + 256) * MIB
    assert world.get(Secret, f"replication-{world.volume().metadata.name}", "kube-system").data["key"]
    assert world.status().images == ("web",)


@pytest.mark.parametrize(
    ("others", "reason"),
    [
        ((), "the cluster has no other node"),
        ((drbd_node("w2", features=FEATURES[:2]),), "w2 lacks DRBD 8.4 (see `orchestr8 doctor --all`)"),
        ((drbd_node("w2", disk="1Gi"),), "w2 lacks 1408Mi free"),
    ],
)
def test_a_new_volume_waits_for_a_second_node_and_says_why(others, reason):
    world = ReplicatedWorld(*others)
    world.converge()
    assert world.record().stage == "Creating"
    assert (world.status().state, world.status().message) == ("Creating", f"no node can hold a second copy: {reason}")
    world.put(drbd_node("w3"))
    world.converge()
    assert (world.status().state, world.record().nodes) == ("Protected", ("w1", "w3"))


def test_a_node_without_drbd_gets_no_volume():
    world = ReplicatedWorld(drbd_node("w1", features=FEATURES[:2]))
    assert world.list(PersistentVolume) == []


def test_the_second_copy_prefers_the_pods_other_volumes_then_another_zone_then_space():
    world = ReplicatedWorld(drbd_node("large", "90Gi"), drbd_node("far", "20Gi", **{ZONE_LABEL: "b"}))
    world.converge()
    assert world.record().secondary == "far"
    world.put(drbd_node("farther", "90Gi", **{ZONE_LABEL: "c"}))
    world.put(objects.claim("log", of="replicated"))
    world.put(stateful_pod("db-0", "data", "log", on="w1"))
    bind(world)
    world.converge()
    assert world.record("log").secondary == "far"


def test_a_lost_primary_is_taken_over_and_its_pod_is_released_only_after_the_grant():
    world = protected()
    world.set_node_ready("w1", False)
    world.reconcile()
    assert world.record().primary == "w1", "its pod is not being replaced yet"
    lose(world, "w1")
    world.reconcile()
    assert (world.record().primary, world.record().current) == ("w2", ("w1", "w2"))
    assert storage.node_of(world.volume()) == "w2"
    assert world.get(Pod, "db-0") is not None, "w1 can still write"
    world.converge()
    assert world.record().current == ("w2",)
    assert world.get(Pod, "db-0") is None
    assert (world.status().state, world.status().message) == ("Degraded", "node w1 is not ready")
    assert "VolumeFailover" in world.events


def fall_silent(world, node):
    condition = NodeCondition(type="Ready", status="Unknown", last_transition_time=world.now.wall)
    world.change(world.get(Node, node, ""), status={"conditions": (condition,)})


@pytest.mark.parametrize("is_terminating", [False, True])
def test_a_volume_without_a_running_pod_stays_with_a_silent_primary_for_a_minute(is_terminating):
    world = protected()
    (delete if is_terminating else type(world).remove)(world, world.get(Pod, "db-0"))
    fall_silent(world, "w1")
    world.seconds += 59
    world.reconcile()
    assert world.record().primary == "w1"
    (volume_key,) = controller.all_keys(world.view)
    assert world.step(controller.decide, volume_key, world.names).wake_at == world.now.wall + dt.timedelta(seconds=1)
    world.seconds += 1
    world.reconcile()
    assert world.record().primary == "w2"


def test_an_evicted_pod_does_not_wait_for_a_silent_primary():
    world = protected()
    fall_silent(world, "w1")
    world.put(with_disruption_target(world.get(Pod, "db-0"), "DeletionByTaintManager", "", world.now.wall))
    delete(world, world.get(Pod, "db-0"))
    world.reconcile()
    assert world.record().primary == "w2"


def test_a_new_pod_does_not_wait_for_a_silent_primary():
    world = protected()
    world.remove(world.get(Pod, "db-0"))
    fall_silent(world, "w1")
    assert feasible_nodes(world) == ["w2"]
    world.put(stateful_pod("next", "data", on="w2"))
    world.reconcile()
    assert world.record().primary == "w2"


def test_an_unusable_copy_is_replaced_once_on_its_own_node_if_there_is_no_other():
    world = protected()

    def fail_for_ten_minutes():
        before = world.record().copy_on("w2")
        world.report("w1", world.volume(), disk="UpToDate", is_primary=True, is_mounted=True)
        world.report("w2", world.volume(), disk="Unavailable", problem="cannot attach the copy")
        world.reconcile()
        world.seconds += 600
        world.reconcile()
        return world.record().copy_on("w2") != before

    assert [fail_for_ten_minutes(), fail_for_ten_minutes()] == [True, False]
    assert storage.stale_nodes(world.volume()) == set()
    world.converge()
    assert world.status().state == "Protected"
    assert fail_for_ten_minutes()


def test_a_comparison_is_kept_in_the_status_and_a_difference_is_reported_once():
    world = protected()
    found = replication.Comparison(finished_at=world.now.wall, differing_bytes=4096)
    world.report("w1", world.volume(), disk="UpToDate", is_connected=True, is_different=True, comparison=found)
    world.reconcile()
    assert world.record().current == ("w1",)
    world.converge()
    assert (world.status().state, world.status().comparison) == ("Protected", found)
    assert world.events.count("VolumeCopiesDiffered") == 1


@pytest.mark.parametrize(
    ("fields", "disk", "counter"),
    [
        ({"slot": 0, "since": 3, "counter": 8}, "Consistent", 8),
        ({"slot": 0, "since": 3, "counter": 6}, "UpToDate", 7),
        ({"slot": 0, "since": 2, "counter": 9}, "UpToDate", 7),
        ({"slot": 0, "since": 4, "counter": 1}, "Consistent", 1),
        ({}, "Consistent", 7),
        ({"slot": 0}, "Consistent", 0),
    ],
    ids=["a later count", "an earlier count", "an earlier copy", "a later copy", "no record", "an old release"],
)
def test_the_masters_keep_the_highest_counter_of_a_copy(fields, disk, counter):
    world = protected()
    world.report("w1", world.volume(), disk="UpToDate", slot=0, since=3, counter=7)
    world.report("w1", world.volume(), disk="Consistent", **fields)
    stored = replication.read_reports(world.volume())["w1"]
    assert (stored.disk, stored.counter) == (disk, counter)


def test_a_pod_that_also_has_a_local_claim_keeps_the_volume_on_its_node():
    world = protected(objects.local_class(), objects.claim("scratch"), stateful_pod("db-0", "data", "scratch", on="w1"))
    bind(world)
    lose(world, "w1")
    world.converge()
    assert world.record().primary == "w1"
    assert world.get(Pod, "db-0") is not None


def test_a_pod_that_is_replaced_under_another_name_never_keeps_the_volume_on_a_lost_node():
    world = protected(objects.local_class(), objects.claim("scratch"), objects.pod("web", "data", "scratch", on="w1"))
    bind(world)
    lose(world, "w1")
    world.converge()
    assert world.record().current == ("w2",)
    assert world.get(Pod, "web") is not None, "it may still write to its other volume"


def test_a_handover_that_the_old_primary_blocks_is_not_called_protected():
    world = protected(stateful_pod("next", "data", on="w2"))
    world.remove(world.get(Pod, "db-0"))
    world.reconcile()
    world.report("w1", world.volume(), is_primary=True, problem="cannot release the volume: it is busy")
    world.reconcile()
    assert (world.status().state, world.status().message) == (
        "Waiting",
        "node w1 cannot release the volume: it is busy",
    )


def test_a_connected_copy_that_its_node_cannot_record_is_replaced():
    world = protected(drbd_node("w3"))
    world.report("w2", world.volume(), disk="Unavailable", problem="cannot read its copy")
    world.reconcile()
    assert (world.status().state, world.status().message) == ("Degraded", "node w2 cannot read its copy")
    world.seconds += 600
    world.reconcile()
    assert world.record().secondary == "w3"


def test_a_volume_waits_if_its_only_current_copy_is_lost():
    world = protected()
    lose(world, "w2")
    world.converge()
    degraded_at = world.now.wall
    world.seconds += 60
    lose(world, "w1")
    world.set_node_ready("w2", True)
    world.converge()
    status = world.status()
    assert (status.state, status.message) == ("Waiting", "node w1 is not ready, and no other copy is current")
    assert status.unprotected_since == degraded_at
    assert world.record().primary == "w1"
    assert world.get(Pod, "db-0") is not None


def test_another_node_builds_a_copy_after_ten_minutes():
    world = protected(drbd_node("w3"))
    lose(world, "w2")
    world.converge()
    world.seconds += 599
    world.converge()
    assert world.record().nodes == ("w1", "w2")
    world.seconds += 1
    world.reconcile()
    assert (world.record().nodes, world.record().current) == (("w1", "w3"), ("w1",))
    assert storage.stale_nodes(world.volume()) == {"w2"}
    syncing = {"disk": "UpToDate", "peer_disk": "Inconsistent", "is_connected": True, "is_mounted": True, "percent": 40}
    world.report("w1", world.volume(), **syncing)
    world.put(drbd_node("w4"))
    world.seconds += 3600
    world.reconcile()
    assert (world.status().state, world.status().percent, world.record().secondary) == ("Rebuilding", 40, "w3")


def test_a_removed_node_is_replaced_at_once():
    world = protected(drbd_node("w3"))
    world.remove(world.get(Node, "w2", ""))
    world.converge()
    assert (world.status().state, world.record().nodes) == ("Protected", ("w1", "w3"))


def test_the_primary_follows_the_pods_once_the_old_pod_is_gone():
    world = protected(stateful_pod("next", "data", on="w2"))
    link = world.record().link
    delete(world, world.get(Pod, "db-0"))
    world.converge()
    assert world.record().primary == "w1"
    world.remove(world.get(Pod, "db-0"))
    world.converge()
    assert (world.record().primary, world.record().link, world.status().state) == ("w2", link, "Protected")


def test_a_second_pod_on_the_other_node_is_evicted_unless_nothing_would_replace_it():
    world = protected(stateful_pod("rival", "data", on="w2"), objects.pod("bare", "data", on="w2"))
    world.converge()
    assert pod_names(world) == ["bare", "db-0", "rival"]
    world.seconds += 5
    world.converge()
    assert pod_names(world) == ["bare", "db-0"]


def feasible_nodes(world):
    world.put(objects.pod("new", "data"))
    return sorted(row.node for row in explain(world.view, "default", "new", world.now.wall).nodes if row.fits)


def test_a_pod_is_scheduled_beside_the_volumes_other_pods_or_else_to_any_current_copy():
    world = protected(drbd_node("w3"))
    assert feasible_nodes(world) == ["w1"]
    world.remove(world.get(Pod, "db-0"))
    assert feasible_nodes(world) == ["w1", "w2"]
    world.report("w1", world.volume(), asks_to_write_alone=True)
    world.reconcile()
    assert feasible_nodes(world) == ["w1"]


def test_a_volume_grows_only_if_both_nodes_have_room():
    world = protected(drbd_node("w2", disk="3Gi"))
    for size, reserved_mib in (("4Gi", 1408), ("2Gi", 2560)):
        resources = VolumeResourceRequirements(requests={"storage": size})
        world.change(world.get(PersistentVolumeClaim, "data"), spec={"resources": resources})
        bind(world)
        world.converge()
        assert world.record().size_bytes == reserved_mib * MIB


def test_only_the_nodes_with_a_copy_get_the_volume_and_its_secrets_and_may_report():
    world = protected(drbd_node("w3"), Secret(metadata=ObjectMeta(name="login", namespace="default")))
    world.change(world.get(Pod, "db-0"), spec={"image_pull_secrets": (LocalObjectReference(name="login"),)})
    world.converge()

    def private_kinds(node):
        (message,) = NodeAssignments(node).full_state(world.view)
        return [each["kind"] for each in message["objects"] if each["kind"] != "Node"]

    assert private_kinds("w2") == ["Secret", "Secret", "PersistentVolume"]
    assert private_kinds("w3") == []
    world.report("w3", world.volume(), asks_to_write_alone=True)
    assert sorted(replication.read_reports(world.volume())) == ["w1", "w2"]


def failed_over_and_restored(earlier):
    """Fail over to w2, then put back what ``earlier`` makes of the old volume. Return each node's own record."""
    world = protected()
    backup, on_w1 = earlier(world.volume()), world.record()
    lose(world, "w1")
    world.converge()
    on_w2 = world.record()
    world.put(backup)
    world.set_node_ready("w1", True)
    world.state.begin_new_history()
    return world, on_w1, on_w2


@pytest.mark.parametrize("has_record", [True, False], ids=["before the failover", "before replication"])
def test_a_restored_state_is_corrected_from_the_nodes_records(has_record):
    def earlier(volume):
        plain = storage.with_stale_nodes(replication.without_replication(volume, "w1"), frozenset())
        return volume if has_record else plain

    world, on_w1, on_w2 = failed_over_and_restored(earlier)
    if not has_record:
        world.report("w1", world.volume(), epoch=on_w1.epoch, recorded=on_w1)
    world.reconcile()
    answer = {"verification": world.record().verification, "disk": "Consistent", "asks_to_write_alone": True}
    world.report("w1", world.volume(), recorded=on_w1, **answer)
    world.reconcile()
    assert world.status().state == "Waiting" and "node w2 has not reported" in world.status().message
    assert world.record().current == ("w1", "w2"), "the stale copy must get no grant"
    world.report("w2", world.volume(), recorded=on_w2, **answer)
    world.reconcile()
    record = world.record()
    assert (record.verification, record.primary, record.current) == (0, "w2", ("w2",))
    assert storage.node_of(world.volume()) == "w2"


def test_ordinary_writes_are_never_taken_for_a_restore():
    world = protected()
    for _ in range(4):
        world.state.revision += limits.RESTORE_REVISIONS // 3
        world.state._history = ChangeHistory(world.state.revision)  # a history has no gaps
        world.converge()
    assert world.status().state == "Protected"


def test_a_deleted_volume_stays_until_both_nodes_have_given_up_their_copies():
    world = protected()
    volume = world.volume()
    world.remove(world.get(Pod, "db-0"))
    world.remove(world.get(PersistentVolumeClaim, "data"))

    def finalizers():
        world.converge()
        return world.view.stored(*key(volume)).obj.metadata.finalizers

    assert finalizers() == (storage.NODE_FINALIZER, replication.REPLICATION_FINALIZER)
    left = VolumeDirectoryReport(volume.metadata.name, volume.metadata.uid, "left")
    world.apply(transaction("", [volume_report_step(world.view, "w2", left)]))
    assert finalizers() == (storage.NODE_FINALIZER,)


def test_a_volume_with_a_damaged_record_can_still_be_deleted():
    world = protected()
    volume = world.volume()
    world.put(with_metadata(volume, annotations=volume.metadata.annotations | {replication.REPLICATION: "{"}))
    world.remove(world.get(PersistentVolumeClaim, "data"))
    world.reconcile()
    assert world.view.stored(*key(volume)).obj.metadata.finalizers == (storage.NODE_FINALIZER,)


def test_a_cordoned_node_gets_no_copy():
    cordoned = drbd_node("w2")
    world = ReplicatedWorld(replace(cordoned, spec=replace(cordoned.spec, unschedulable=True)))
    world.converge()
    assert world.status().message == "no node can hold a second copy: w2 is cordoned"
