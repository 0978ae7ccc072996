"""Tests of the limits, recorded sizes and accounting of thin volumes. The tests respond for the nodes."""

from __future__ import annotations

import pytest

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.resource_quota import ResourceQuota
from orchestr8.api.fields import change
from orchestr8.api.machinery import quantity
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import growth, layout
from orchestr8.api.storage.claim import TypedLocalObjectReference, VolumeResourceRequirements
from orchestr8.api.storage.growth import SpaceRequest, VolumeSpaceReport
from orchestr8.api.storage.replication import with_new_replication
from orchestr8.api.storage.volume import StorageClass
from orchestr8.api.well_known import AUTO_GROW, AUTO_GROW_LIMIT
from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import BadRequest
from orchestr8.master.nodes import reports
from orchestr8.master.storage.health.availability import restore_node
from orchestr8.master.storage.transfer import placement
from orchestr8.master.storage.transfer.sizing import sized_for_backup, sized_for_data
from orchestr8.worker.agent.host.volumes.base import FreeSpace
from orchestr8.worker.agent.node.volume_space import use_record
from tests.support.volumes.growth import FEATURES, Lab, deployed, limit_range, quota, worker
from tests.support.volumes.objects import ONE_GIB


def thin_worker(name="w1", spare="10Gi"):
    return worker(name, "20Gi", spare, (*FEATURES, layout.THIN_FEATURE))


class ThinLab(Lab):
    def __init__(self, *objects):
        super().__init__(thin_worker(), *objects)

    def limit(self, name="data"):
        return self.volume(name).metadata.annotations.get(growth.SIZE_LIMIT)

    def report(self, request, name="data"):
        meta = self.volume(name).metadata
        if step := reports.space_request_step(self.view, "w1", VolumeSpaceReport(meta.name, meta.uid, request)):
            self.commit(step)
        self.add()

    def use(self, size_gib, name="data"):
        self.report(SpaceRequest(size_gib * ONE_GIB, is_record=True), name)

    def fill(self, name="data"):
        """Report as the node does for a volume that has reached its limit."""
        limit_bytes = growth.size_limit_bytes(self.volume(name))
        total_bytes = layout.VolumeLayout(fs_type=layout.BTRFS, size_bytes=limit_bytes).reserved_bytes
        self.report(use_record(limit_bytes, FreeSpace(total_bytes, 0, is_thin=True), 0), name)

    def annotate(self, annotations):
        self.add(with_metadata(self.claim(), annotations=self.claim().metadata.annotations | annotations))


def copy_of(source):
    wanted = deployed("copy", on="")
    reference = TypedLocalObjectReference(kind="PersistentVolumeClaim", name=source)
    return change(wanted, spec=change(wanted.spec, data_source=reference))


@pytest.mark.parametrize(
    ("rule", "limit", "remedy"),
    [
        (thin_worker(), "20Gi", "free space on w1"),
        (quota({"requests.storage": "3Gi"}), "3Gi", "edit resourcequota"),
        (quota({"disk.storageclass.storage.k8s.io/requests.storage": "3Gi"}), "3Gi", "edit resourcequota"),
        (quota({"local.storageclass.storage.k8s.io/requests.storage": "3Gi"}), "20Gi", "free space on w1"),
        (limit_range("2500Mi"), "2500Mi", "edit limitrange"),
        (deployed(annotations={AUTO_GROW_LIMIT: "2Gi"}), "2Gi", f"{AUTO_GROW_LIMIT}-"),
    ],
)
def test_volume_gets_the_lowest_limit_and_is_reported_when_it_reaches_it(rule, limit, remedy):
    lab = ThinLab(deployed(), rule)
    assert (lab.size(), lab.limit(), lab.problems()) == ("1Gi", limit, [])
    lab.fill()
    (problem,) = lab.problems()
    assert (lab.size(), lab.limit()) == (limit, limit)
    assert f"is full and cannot grow beyond {limit}" in problem.cause and remedy in problem.remedy


def test_limit_follows_the_class_and_the_claim_and_nothing_else():
    lab = ThinLab(quota({"requests.storage": "3Gi"}), deployed())
    lab.annotate({AUTO_GROW_LIMIT: "9Gi", growth.SIZE_LIMIT: "9Gi"})
    lab.add(growth.with_size_limit(lab.volume(), 9 * ONE_GIB))
    assert lab.limit() == "3Gi"
    lab.add(change(lab.get(StorageClass, "disk", ""), allow_volume_expansion=False))
    assert lab.limit() == "1Gi"
    lab.annotate({AUTO_GROW: "false"})
    assert lab.limit() is None


def test_replicated_volume_and_volume_of_an_older_worker_have_no_limit():
    lab = ThinLab(worker("w2"), deployed(), deployed("old", on="w2"))
    lab.add(with_new_replication(lab.volume(), "w1", 1))
    assert (lab.limit(), lab.limit("old")) == (None, None)
    lab.add(thin_worker("w2"))
    assert lab.limit("old") == "20Gi"


def test_limits_never_exceed_the_quota_and_one_claim_gets_all_of_it():
    lab = ThinLab(quota({"requests.storage": "12Gi"}), deployed("fixed", of="disk"), *map(deployed, "abc"))
    assert [lab.limit(name) for name in "abc"] == ["3Gi"] * 3
    for _ in range(20):
        lab.fill("a")
        assert sum(quantity.memory_bytes(lab.limit(name)) for name in "abc") <= 11 * ONE_GIB
    assert [lab.limit(name) for name in "abc"] == ["9Gi", "1Gi", "1Gi"]
    assert lab.get(ResourceQuota, "q").status.used == {"requests.storage": "12Gi"}
    lab.use(0, "a")
    assert [lab.limit(name) for name in "abc"] == ["3Gi"] * 3


def test_growth_of_one_claim_seldom_rewrites_the_others():
    lab = ThinLab(quota({"requests.storage": "17Gi"}), *map(deployed, "ab"))
    before = lab.volume("b")
    lab.use(3, "a")
    assert (lab.size("a"), lab.volume("b")) == ("3Gi", before)


def test_size_follows_the_use_but_stays_at_the_request():
    lab = ThinLab(deployed(size="2Gi"))
    for used_gib, size in ((8, "8Gi"), (3, "3Gi"), (1, "2Gi")):
        lab.use(used_gib)
        assert (lab.size(), growth.allocated_size(lab.claim()), lab.limit()) == (size, size, "20Gi")
    resources = VolumeResourceRequirements(requests={"storage": "19Gi"})
    lab.add(change(lab.claim(), spec=change(lab.claim().spec, resources=resources)))
    lab.resize()
    assert lab.size() == "19Gi" and not lab.claim().status.conditions


@pytest.mark.parametrize("of", [None, "disk"])
def test_writer_that_the_disk_has_stopped_is_reported(of):
    lab = ThinLab(deployed(size="8Gi", of=of))
    lab.report(SpaceRequest(2 * ONE_GIB, True, True, is_record=of is None, is_disk_short=True))
    (problem,) = lab.problems()
    assert problem.cause == "its volume is full, because node w1 has too little free disk space"
    assert "volume move data -n default" in problem.remedy


def test_growing_claims_do_not_reserve_their_size_but_fixed_ones_do():
    names = [f"data-{number}" for number in range(80)]
    lab = ThinLab(thin_worker(spare="0"), *(deployed(name, "8Gi") for name in names))
    assert {(lab.claim(name).spec.storage_class_name, lab.size(name)) for name in names} == {("disk", "8Gi")}
    lab.add(*(deployed(name, "8Gi", of="disk") for name in "ab"), deployed("huge", "21Gi"))
    assert [lab.claim(name).status.phase for name in ("a", "b", "huge")] == ["Bound", "Pending", "Pending"]


@pytest.mark.parametrize(("of", "expected"), [(None, ("disk", "15Gi", "20Gi")), ("local", ("local", "1Gi", None))])
def test_copy_without_a_class_is_like_its_source(of, expected):
    lab = ThinLab(thin_worker(spare="1Gi"), deployed(of=of))
    lab.use(15)
    lab.add(copy_of("data"))
    (volume,) = (each for each in lab.list(type(lab.volume())) if each.spec.claim_ref.name == "copy")
    limit = volume.metadata.annotations.get(growth.SIZE_LIMIT)
    assert (volume.spec.storage_class_name, volume.spec.capacity["storage"], limit) == expected


def test_restore_and_its_advice_depend_on_the_data_and_the_spare_space():
    lab = ThinLab(thin_worker("w2", "3Gi"), thin_worker("w3", "7Gi"), deployed(size="19Gi"))
    lab.use(6)
    to = placement.destination(lab.view, lab.volume(), "w2")
    assert sized_for_data(lab.view, lab.volume(), to, 2 * ONE_GIB) == to
    backup = BackupRecord(id="a", at=lab.now.wall, volume_uid=lab.volume().metadata.uid, size_bytes=5 * ONE_GIB)
    with pytest.raises(BadRequest, match=r"needs about 5.0 GiB, but node w2 can spare only 3.0 GiB"):
        sized_for_backup(lab.view, lab.volume(), to, backup)
    own = lab.get(Node, "w1", "")
    lab.add(change(own, spec=change(own.spec, unschedulable=True)))
    assert restore_node(lab.view, lab.volume(), frozenset()) == "w3"
