"""Tests of claims that name no class, and that grow through the masters. The tests respond for the nodes."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectReference
from orchestr8.api.storage import growth, layout
from orchestr8.api.storage.claim import storage_of
from orchestr8.api.storage.replication import Replication, VolumeCopy, with_replication
from orchestr8.api.storage.volume import StorageClass
from orchestr8.api.storage.volume_validation import check_claim
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import AUTO_GROW, AUTO_GROW_LIMIT
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import BadRequest
from orchestr8.master.nodes import reports
from orchestr8.master.scheduler.volumes import VolumeIndex
from orchestr8.master.state.batches import key_of
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.sizing import sized_for_backup, sized_for_data
from tests.support.apiserver.local_api import Api
from tests.support.volumes.growth import Lab, deployed, limit_range, quota, worker
from tests.support.volumes.objects import ONE_GIB, local_class, pod, volume


@pytest.mark.parametrize(("request_size", "size"), [("100Mi", "512Mi"), ("1Gi", "1Gi")])
def test_claim_gets_snapshots_once_its_node_is_known(request_size, size):
    lab = Lab(deployed(size=request_size, on=""))
    assert lab.claim().spec.storage_class_name is None
    index = VolumeIndex()
    for each in (*lab.list(StorageClass), lab.claim()):
        index.apply(key_of(each), each)
    needs = index.requirements(pod("app", "data"))
    assert not needs.blockers and not needs.unbound_claims[0].features, "every node that holds directories will do"
    lab.add(pod("app", "data", on="w1"))
    assert (lab.claim().spec.storage_class_name, lab.size()) == ("disk", size)
    assert growth.grows(lab.claim()) and layout.layout_of(lab.volume()).fs_type == "btrfs"


@pytest.mark.parametrize(
    ("obstacle", "words"),
    [
        (worker(features=(layout.DISK_FEATURE,)), "cannot create btrfs"),
        (worker(spare=""), "does not report its free space"),
        (worker(spare="1Gi"), "too little free disk space"),
        (worker(disk="1100Mi"), "too little free disk space"),
        (quota({"disk.storageclass.storage.k8s.io/persistentvolumeclaims": "0"}), "exceeded quota"),
        (local_class(policy="Retain"), "cannot replace the default class"),
    ],
)
def test_claim_falls_back_to_a_directory_and_says_why(obstacle, words):
    lab = Lab(worker("w2"), obstacle, deployed())
    assert (lab.claim().spec.storage_class_name, lab.claim().status.phase) == ("local", "Bound")
    assert not layout.layout_of(lab.volume()).fs_type
    assert any(words in each and "plain directory" in each for each in lab.messages)


def test_new_claims_do_not_share_the_same_spare_space():
    lab = Lab(worker(spare="2Gi"), deployed("a"), deployed("b"))
    assert [lab.claim(name).spec.storage_class_name for name in "ab"] == ["disk", "local"]


@pytest.mark.parametrize(("default", "admitted"), [(local_class(), None), (local_class("a-choice"), "a-choice")])
async def test_admission_leaves_the_class_open_only_for_the_built_in_default(default, admitted):
    api = Api()
    await api.request("POST", "/apis/storage.k8s.io/v1/storageclasses", msgspec.to_builtins(default))
    path = "/api/v1/namespaces/default/persistentvolumeclaims"
    created = await api.request("POST", path, msgspec.to_builtins(deployed(on="")))
    assert created["spec"].get("storageClassName") == admitted


def test_choices_of_users_and_administrators_win():
    lab = Lab(deployed("named", of="local"), deployed("fixed", of="disk"))
    kept = volume("kept", of="local")
    reference = ObjectReference(kind="PersistentVolumeClaim", namespace="default", name="reserved")
    lab.add(change(kept, spec=change(kept.spec, claim_ref=reference)), deployed("reserved", on=""))
    assert lab.claim("reserved").spec.volume_name == "kept", "it needs no pod"
    lab.add(volume("prepared", of="local"), deployed("static"))
    lab.add(local_class("a-choice"), deployed())
    classes = [lab.claim(name).spec.storage_class_name for name in ("named", "reserved", "static", "data")]
    assert classes == ["local", "local", "local", "a-choice"]
    lab.ask(2, "fixed")
    lab.resize()
    assert lab.size("fixed") == "1Gi" and not lab.problems()


def test_claim_of_another_provisioner_is_told_that_it_does_not_grow():
    lab = Lab(volume("foreign", of="nas"), deployed(of="nas", annotations={AUTO_GROW: "true"}))
    assert any("raise the claim's request" in each for each in lab.messages)


def test_volume_grows_without_changing_the_request():
    lab = Lab(deployed())
    lab.ask(2)
    assert not lab.problems()
    (overdue,) = lab.problems(seconds=120)
    assert "has not finished" in overdue.cause
    lab.resize()
    assert (storage_of(lab.claim()), lab.size()) == ("1Gi", "2Gi") and not lab.problems(seconds=120)
    assert "the volume grows to 2Gi to keep enough space free" in lab.messages


@pytest.mark.parametrize(
    ("limit", "size", "words"),
    [
        (quota({"requests.storage": "3Gi"}), "3Gi", "edit resourcequota"),
        (quota({"disk.storageclass.storage.k8s.io/requests.storage": "3Gi"}), "3Gi", "edit resourcequota"),
        (limit_range("2500Mi"), "2500Mi", "edit limitrange"),
        (deployed(annotations={AUTO_GROW_LIMIT: "2Gi"}), "2Gi", f"{AUTO_GROW_LIMIT}-"),
    ],
)
def test_growth_stops_at_a_limit_and_status_names_the_fix(limit, size, words):
    lab = Lab(deployed(), limit)
    lab.ask(8, is_nearly_full=False)
    lab.resize()
    assert lab.size() == size and not lab.problems()
    lab.ask(8)
    (problem,) = lab.problems()
    assert f"cannot grow beyond {size}" in problem.cause and words in problem.remedy


def test_claims_that_grow_together_share_their_quota():
    lab = Lab(quota({"requests.storage": "5Gi"}), deployed("a"), deployed("b"))
    lab.ask(3, "a", "b")
    lab.resize()
    assert (lab.size("a"), lab.size("b")) == ("3Gi", "2Gi")
    assert lab.get(ResourceQuota, "q").status.used == {"requests.storage": "5Gi"}


@pytest.mark.parametrize("full", ["w1", "w2"])
def test_replicated_volume_grows_only_while_both_disks_have_room(full):
    lab = Lab(worker("w2"), deployed())
    copies = (VolumeCopy(node="w1", since=1), VolumeCopy(node="w2", since=1))
    record = Replication(epoch=1, stage="Active", primary="w1", copies=copies, checked_revision=0)
    lab.add(with_replication(lab.volume(), record))
    lab.commit(reports.spare_disk_step(lab.view, full, 0))
    lab.ask(2)
    (problem,) = lab.problems()
    assert f"node {full} has too little" in problem.cause
    lab.commit(reports.spare_disk_step(lab.view, full, 2 * ONE_GIB))
    lab.add()
    lab.resize()
    assert lab.size() == "2Gi" and not lab.problems()


@pytest.mark.parametrize(("of", "class_name"), [(None, ""), ("local", "disk")])
def test_restore_or_move_gets_a_size_that_holds_the_data(of, class_name):
    lab = Lab(quota({"requests.storage": "6Gi"}), deployed(of=of))
    to = placement.destination(lab.view, lab.volume(), "w1", class_name)
    assert sized_for_data(lab.view, lab.volume(), to, ONE_GIB // 2) == to
    with pytest.raises(BadRequest, match=r"needs about 7Gi.*exceeded quota"):
        sized_for_data(lab.view, lab.volume(), to, 7 * ONE_GIB)
    lab.replace_data(sized_for_data(lab.view, lab.volume(), to, 4 * ONE_GIB))
    assert (lab.size(), growth.allocated_size(lab.claim()), growth.grows(lab.claim())) == ("5Gi", "5Gi", True)


def test_own_backup_with_a_huge_sparse_file_is_restored_at_the_present_size():
    lab = Lab(deployed())
    to = placement.Destination(lab.get(Node, "w1", ""), layout.layout_of(lab.volume()))
    backup = BackupRecord(id="a", at=lab.now.wall, volume_uid=lab.volume().metadata.uid, size_bytes=1 << 40)
    assert sized_for_backup(lab.view, lab.volume(), to, backup) == to


@pytest.mark.parametrize("annotations", [{AUTO_GROW: "yes"}, {AUTO_GROW_LIMIT: "10 GB"}])
def test_invalid_annotation_is_rejected(annotations):
    errors = FieldErrors()
    check_claim(errors, deployed(annotations=annotations))
    assert [cause.field for cause in errors.causes] == [f"metadata.annotations[{name}]" for name in annotations]
