"""Tests of releasing and deleting claims and volumes, and of the finalizers that protect them."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.trash_entry import DELETED, origin_of
from orchestr8.master.nodes import reports as node_volumes
from orchestr8.master.storage.provisioning import volume_binding, volume_lifecycle
from orchestr8.rpc.methods.nodes import VolumeDirectoryReport
from orchestr8.store.command import Key, Txn
from tests.support.controllers.cluster import World, key
from tests.support.volumes.lifecycle import delete, settle, volumes, world
from tests.support.volumes.objects import claim, local_class, node, pod, volume


def test_a_volume_is_available_then_bound_then_released() -> None:
    made = world(volume("one"))
    settle(made)
    assert volumes(made)["one"].status.phase == "Available"
    made.put(claim(of=""))
    made.settle(volume_binding.decide, Key("PersistentVolumeClaim", "", ""))
    settle(made)
    assert volumes(made)["one"].status.phase == "Bound"
    delete(made, made.get(PersistentVolumeClaim, "data"))
    settle(made)
    assert volumes(made)["one"].status.phase == "Released"


def test_a_new_claim_of_the_same_name_does_not_get_the_data_of_the_old_one() -> None:
    made = world(volume("one"), claim(of=""))
    delete(made, made.get(PersistentVolumeClaim, "data"))
    settle(made)
    made.put(claim(of=""))
    made.settle(volume_binding.decide, Key("PersistentVolumeClaim", "", ""))
    assert made.get(PersistentVolumeClaim, "data").status.phase == "Pending"


@pytest.mark.parametrize(
    ("on", "phase", "stays"), [("w1", "Running", True), ("w1", "Succeeded", False), ("", "Pending", False)]
)
def test_a_claim_stays_while_a_pod_uses_it(on: str, phase: str, stays: bool) -> None:
    made = world(volume("one"), claim(of=""), pod("user", "data", on=on, phase=phase))
    delete(made, made.get(PersistentVolumeClaim, "data"))
    settle(made)
    left = made.get(PersistentVolumeClaim, "data")
    assert (left is not None) == stays
    if stays:
        assert volumes(made)["one"].status.phase == "Bound"
        made.remove(made.get(Pod, "user"))
        settle(made)
        assert made.get(PersistentVolumeClaim, "data") is None


def test_a_volume_stays_while_a_claim_is_bound_to_it() -> None:
    made = world(volume("one"), claim(of=""))
    delete(made, volumes(made)["one"])
    settle(made)
    assert "one" in volumes(made)
    delete(made, made.get(PersistentVolumeClaim, "data"))
    settle(made)
    assert volumes(made) == {}


def ours(policy: str = "Delete") -> World:
    made = world(local_class(mode="Immediate", policy=policy), node("w1"), claim())
    delete(made, made.get(PersistentVolumeClaim, "data"))
    settle(made)
    return made


def test_local_volume_is_deleted_after_its_node_removes_the_directory() -> None:
    made = ours()
    (left,) = volumes(made).values()
    assert left.metadata.deletion_timestamp is not None and left.metadata.finalizers == (storage.NODE_FINALIZER,)
    assert node_volumes.must_remove_directory(made.view, left, "w1") and not node_volumes.must_remove_directory(
        made.view, left, "w2"
    )
    name, uid = left.metadata.name, left.metadata.uid
    assert node_volumes.volume_report_step(made.view, "w2", VolumeDirectoryReport(name, uid, "removed")) is None
    assert node_volumes.volume_report_step(made.view, "w1", VolumeDirectoryReport(name, "another", "removed")) is None
    output = node_volumes.volume_report_step(made.view, "w1", VolumeDirectoryReport(name, uid, "removed"))
    assert output is not None
    made.apply(Txn("", output.compares, output.writes))
    assert volumes(made) == {}


def test_retain_policy_keeps_the_volume_until_it_is_deleted() -> None:
    made = ours("Retain")
    (left,) = volumes(made).values()
    assert left.status.phase == "Released"
    assert not node_volumes.must_remove_directory(made.view, left, "w1")
    delete(made, left)
    settle(made)
    assert volumes(made) == {}


def test_volume_of_a_removed_node_is_deleted_with_a_warning() -> None:
    made = ours()
    (left,) = volumes(made).values()
    made.remove(made.view.get(type(node("w1")), "", "w1"))
    plan = made.step(volume_lifecycle.decide, key(left))
    assert [note.reason for note in plan.events] == ["VolumeFailedDelete"]
    assert volumes(made) == {}


def test_delete_policy_fails_for_a_static_volume() -> None:
    made = world(volume("one", policy="Delete"), claim(of=""))
    delete(made, made.get(PersistentVolumeClaim, "data"))
    settle(made)
    assert volumes(made)["one"].status.phase == "Failed"


def test_busy_annotation_of_an_abandoned_move_expires() -> None:
    made = world(volume("one"))
    until = (made.now.wall + dt.timedelta(seconds=30)).isoformat()
    made.put(with_metadata(volumes(made)["one"], annotations={storage.BUSY: f"{until} move"}))
    busy = volumes(made)["one"]
    plan = made.step(volume_lifecycle.decide, key(busy))
    assert plan.writes == () and plan.wake_at == made.now.wall + dt.timedelta(seconds=30)
    made.seconds += 31
    made.step(volume_lifecycle.decide, key(busy))
    assert storage.BUSY not in volumes(made)["one"].metadata.annotations


def test_finished_pod_requeues_its_claim() -> None:
    made = world(volume("one"), claim(of=""), pod("user", "data", on="w1", phase="Running"))
    before = made.state.revision
    made.put(pod("user", "data", on="w1", phase="Succeeded"))
    (change,) = made.state.since(before)
    assert list(volume_lifecycle.affected(change, made.view)) == [Key("PersistentVolumeClaim", "default", "data")]


def test_deleted_data_is_labelled_with_the_uid_of_its_namespace() -> None:
    made = world(node("w1"), local_class(mode="Immediate"), claim())
    settle(made)
    (provisioned,) = volumes(made).values()
    namespace = made.view.get(Namespace, "", "default")
    assert origin_of(provisioned, DELETED).namespace_uid == namespace.metadata.uid != ""
