"""The binder with nodes that can have `disk` volumes, and the rules that limit a claim's size."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.cluster.limit_range import LimitRange, LimitRangeItem, LimitRangeSpec
from orchestr8.api.cluster.resource_quota import ResourceQuota, ResourceQuotaSpec
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.storage import layout
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.growth import SpaceRequest, VolumeSpaceReport
from orchestr8.api.storage.replication import REPLICATION_FEATURE
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import SPARE_DISK
from orchestr8.master.controllers.cluster.cluster_defaults import LocalStorageClass
from orchestr8.master.nodes import reports
from orchestr8.master.state.batches import transaction
from orchestr8.master.storage.access import lock_steps
from orchestr8.master.storage.health.growth import growth_problems
from orchestr8.master.storage.provisioning import volume_binding
from orchestr8.master.storage.snapshots import operations
from orchestr8.master.storage.transfer import placement
from orchestr8.rpc.methods.nodes import VolumeDirectoryReport
from tests.support.controllers.cluster import World
from tests.support.volumes.objects import ONE_GIB, claim, node

FEATURES = (layout.TRASH_FEATURE, layout.DISK_FEATURE, layout.BTRFS_FEATURE, REPLICATION_FEATURE)


def worker(name="w1", disk="99Gi", spare="50Gi", features=FEATURES):
    plain = node(name, disk)
    annotations = plain.metadata.annotations | ({SPARE_DISK: spare} if spare else {})
    return with_metadata(
        change(plain, status=change(plain.status, declared_features=features)), annotations=annotations
    )


def deployed(name="data", size="1Gi", of=None, on="w1", annotations=None):
    marks = ({storage.SELECTED_NODE: on} if on else {}) | (annotations or {})
    return with_metadata(claim(name, size, of=of), annotations=marks)


def quota(hard):
    return ResourceQuota(metadata=ObjectMeta(name="q", namespace="default"), spec=ResourceQuotaSpec(hard=hard))


def limit_range(maximum):
    spec = LimitRangeSpec(limits=(LimitRangeItem(type="PersistentVolumeClaim", max={"storage": maximum}),))
    return LimitRange(metadata=ObjectMeta(name="l", namespace="default"), spec=spec)


class Lab(World):
    def __init__(self, *objects):
        super().__init__()
        self.messages = []
        self.add(worker())
        self.add(*objects)

    def add(self, *objects):
        for each in objects:
            self.put(each)
        for _ in range(10):
            before = self.state.revision
            for controller in (LocalStorageClass, volume_binding):
                for key in list(controller.all_keys(self.view)):
                    self.messages += [event.message for event in self.step(controller.decide, key).events]
            if self.state.revision == before:
                return
        raise AssertionError("the controllers do not settle")

    def claim(self, name="data"):
        return self.get(PersistentVolumeClaim, name)

    def volume(self, name="data"):
        return self.get(PersistentVolume, self.claim(name).spec.volume_name, "")

    def size(self, name="data"):
        return self.claim(name).status.capacity["storage"]

    def commit(self, step):
        self.apply(transaction(self.names.uid(), [step]))

    def ask(self, size_gib, *names, is_nearly_full=True):
        for name in names or ("data",):
            meta = self.volume(name).metadata
            made = VolumeDirectoryReport(meta.name, meta.uid, "made")
            if step := reports.volume_report_step(self.view, "w1", made):
                self.commit(step)
            report = VolumeSpaceReport(meta.name, meta.uid, SpaceRequest(size_gib * ONE_GIB, is_nearly_full))
            assert reports.space_request_step(self.view, "w2", report) is None, "only its own node may ask"
            self.commit(reports.space_request_step(self.view, "w1", report))
        self.add()

    def resize(self):
        for operation in list(operations.pending_operations(self.view)):
            self.step(lambda view, *_, done=operation: operations.plan_success(view, done, None), operation.subject)
        self.add()

    def problems(self, seconds=0):
        return list(growth_problems(self.view, self.now.wall + dt.timedelta(seconds=seconds)))

    def replace_data(self, to):
        self.commit(lock_steps.hold_step(self.view, (self.volume(),), "move-x", self.now.wall))
        self.commit(placement.commit_step(self.view, [(self.volume(), to)], "move-x"))
        self.add()
