"""An in-memory cluster that runs the storage controllers, and whose nodes report that their copies work."""

from __future__ import annotations

from msgspec.structs import replace

from orchestr8.api.cluster.node import Node, NodeCondition
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import ObjectMeta, OwnerReference, with_metadata
from orchestr8.api.storage import replication
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.layout import BTRFS_FEATURE, DISK_FEATURE
from orchestr8.api.storage.replication import CopyReport, CopyReportParams
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.master.nodes.reports import copy_report_step
from orchestr8.master.state.batches import transaction
from orchestr8.master.storage.provisioning import volume_lifecycle
from orchestr8.master.storage.replication import controller
from tests.support.controllers.cluster import World
from tests.support.volumes import objects
from tests.support.volumes.binding import bind

FEATURES = (DISK_FEATURE, BTRFS_FEATURE, replication.REPLICATION_FEATURE)
CLASS = StorageClass(
    metadata=ObjectMeta(name="replicated"),
    provisioner="orchestr8.io/disk",
    parameters={"copies": "2"},
    volume_binding_mode="WaitForFirstConsumer",
    allow_volume_expansion=True,
)
_STATEFUL_SET = OwnerReference(api_version="apps/v1", kind="StatefulSet", name="db", uid="uid-db", controller=True)


def drbd_node(name, disk="10Gi", features=FEATURES, **labels):
    node = objects.node(name, disk)
    node = with_metadata(node, labels=node.metadata.labels | labels)
    return replace(node, status=replace(node.status, declared_features=features))


def stateful_pod(name, *claims, on):
    return with_metadata(objects.pod(name, *claims, on=on), uid="", owner_references=(_STATEFUL_SET,))


class ReplicatedWorld(World):
    """The pod ``db-0`` on w1 uses the claim ``data``. Nodes that are ready have working, connected copies."""

    def __init__(self, *others):
        super().__init__()
        self.events = []
        system, claim = Namespace(metadata=ObjectMeta(name="kube-system")), objects.claim(of="replicated")
        for each in (system, CLASS, drbd_node("w1"), claim, stateful_pod("db-0", "data", on="w1"), *others):
            self.put(each)
        bind(self)

    def volume(self, claim="data"):
        return self.get(PersistentVolume, self.get(PersistentVolumeClaim, claim).spec.volume_name, "")

    def record(self, claim="data"):
        return replication.read_replication(self.volume(claim))

    def status(self, claim="data"):
        return replication.read_status(self.volume(claim))

    def set_node_ready(self, name, is_ready):
        condition = NodeCondition(type="Ready", status="True" if is_ready else "Unknown")
        self.change(self.get(Node, name, ""), status={"conditions": (condition,)})

    def report(self, node, volume, **fields):
        """Store a report as the node's call would. Its epoch defaults to the record's."""
        volume = self.get(PersistentVolume, volume.metadata.name, "")
        epoch = fields.pop("epoch", None) or replication.read_replication(volume).epoch
        params = CopyReportParams(volume.metadata.name, volume.metadata.uid, CopyReport(epoch=epoch, **fields))
        if (step := copy_report_step(self.view, node, params)) is not None:
            self.apply(transaction("", [step]))

    def reconcile(self):
        """Run the controllers until nothing changes, without any report."""
        self._until_settled(self._run_controllers)

    def converge(self):
        """Run the controllers and the nodes until nothing changes."""

        def run():
            self._run_controllers()
            for volume in self.list(PersistentVolume):
                self._report_working_copies(volume)

        self._until_settled(run)

    def _until_settled(self, run):
        for _ in range(50):
            before = self.state.revision
            run()
            if self.state.revision == before:
                return
        raise AssertionError("the volume does not come to rest")

    def _run_controllers(self):
        for key in list(volume_lifecycle.all_keys(self.view)):
            self.step(volume_lifecycle.decide, key)
        for key in list(controller.all_keys(self.view)):
            self.events += [event.reason for event in self.step(controller.decide, key, self.names).events]

    def _report_working_copies(self, volume):
        record, stored = replication.read_replication(volume), replication.read_reports(volume)
        ready = [node.metadata.name for node in self.list(Node) if node.is_ready]
        up = [node for node in record.nodes if node in ready] if record is not None and not record.verification else []
        for node in up:
            if record.stage == "Removing":
                self.report(node, volume, disk="Missing", has_data=True)
                continue
            is_connected, is_primary = len(up) == 2, node == record.primary
            is_blank = record.stage == "Creating" and not is_connected
            was_connected = node in stored and stored[node].is_connected
            asks = is_primary and not is_connected and not is_blank and (len(record.current) > 1 or was_connected)
            self.report(
                node,
                volume,
                slot=0,
                has_data=True,
                disk="Inconsistent" if is_blank else "UpToDate",
                peer_disk="UpToDate" if is_connected else "Unknown",
                is_connected=is_connected,
                is_primary=is_primary and not is_blank,
                is_mounted=is_primary and not is_blank,
                asks_to_write_alone=asks,
            )


def protected(*others):
    """Return a world whose volume is Protected on w1 and w2. ``others`` are added afterwards."""
    world = ReplicatedWorld(drbd_node("w2"))
    world.converge()
    assert world.status().state == "Protected"
    for each in others:
        world.put(each)
    return world
