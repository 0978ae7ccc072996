"""Tests of disk volumes on the masters: provisioning, growth, snapshots and data sources."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.cluster.node import Node
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.custom.object import CustomObject, with_content
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.storage import layout
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, TypedLocalObjectReference, VolumeResourceRequirements
from orchestr8.api.storage.replication import Replication, VolumeCopy, with_replication
from orchestr8.api.storage.volume import PersistentVolume, StorageClass
from orchestr8.master.controllers.cluster import custom_resource_definitions
from orchestr8.master.controllers.cluster.cluster_defaults import LocalStorageClass
from orchestr8.master.scheduler.info import node_info
from orchestr8.master.scheduler.volume_filters import VolumeNodeAffinityFilter
from orchestr8.master.scheduler.volumes import VolumeIndex
from orchestr8.master.state.batches import key_of, put
from orchestr8.master.storage.provisioning import volume_binding
from orchestr8.master.storage.snapshots import binding, installation, objects, operations
from orchestr8.master.storage.snapshots.objects import CLASS_KIND, CONTENT_KIND, GROUP, SNAPSHOT_KIND
from orchestr8.store.command import Txn
from orchestr8.store.plan import Plan, Remove
from tests.support.controllers.cluster import World
from tests.support.volumes.objects import ONE_GIB, claim, node, pod

FEATURES = (layout.TRASH_FEATURE, layout.DISK_FEATURE, layout.BTRFS_FEATURE)
CONTROLLERS = (LocalStorageClass, installation, custom_resource_definitions, volume_binding, binding)


def disk_node(name, disk="10Gi", features=FEATURES):
    plain = node(name, disk)
    return change(plain, status=change(plain.status, declared_features=features))


class Lab(World):
    """A cluster with the claim ``data`` on w1. The test responds for the nodes."""

    def __init__(self, of="disk", disk="10Gi", features=FEATURES):
        super().__init__()
        self.messages = []
        self.add(disk_node("w1", disk, features), disk_node("w2", "99Gi"))
        self.add(with_metadata(claim(of=of), annotations={storage.SELECTED_NODE: "w1"}))

    def add(self, *added):
        for each in added:
            if isinstance(each, CustomObject):
                self.apply(Txn("", (), (put(with_metadata(each, uid=each.metadata.uid or self.names.uid())),)))
            else:
                self.put(each)
        for _ in range(10):
            before = self.state.revision
            for controller in CONTROLLERS:
                for key in list(controller.all_keys(self.view)):
                    self.messages += [event.message for event in self.step(controller.decide, key).events]
            if self.state.revision == before:
                return
        raise AssertionError("the controllers do not settle")

    def pending(self):
        return list(operations.pending_operations(self.view))

    def write(self, subject, plan):
        self.step(lambda *_: plan, subject)
        self.add()

    def respond(self, method):
        (operation,) = self.pending()
        assert (operation.node, operation.method.name) == ("w1", method)
        response = {**msgspec.to_builtins(operation.request), "createdAt": "2026-01-02T03:04:05Z"}
        self.write(
            operation.subject,
            operations.plan_success(self.view, operation, operation.method.codecs[-1].decode(response)),
        )
        return operation.request

    def delete(self, obj):
        self.write(key_of(obj), Plan((Remove(obj),)))

    def claim(self, name="data"):
        return self.get(PersistentVolumeClaim, name)

    def snapshot(self, name="first", namespace="default"):
        return objects.get(self.view, SNAPSHOT_KIND, namespace, name)

    def contents(self):
        return objects.list_all(self.view, CONTENT_KIND)

    def reported(self, words):
        return any(words in each for each in self.messages)


def custom(kind, name, namespace="", **content):
    metadata = ObjectMeta(name=name, namespace=namespace)
    return CustomObject(api_version=f"{GROUP}/v1", kind=kind, metadata=metadata, content=content)


def snapshot(**spec):
    return custom("VolumeSnapshot", "first", "default", spec={"source": {"persistentVolumeClaimName": "data"}, **spec})


def copy_of(kind, name, size="1Gi", of="disk"):
    source = TypedLocalObjectReference(api_group=GROUP if kind == "VolumeSnapshot" else None, kind=kind, name=name)
    plain = claim("copy", size, of=of)
    return change(plain, spec=change(plain.spec, data_source=source))


@pytest.fixture
def lab():
    """Return a cluster with the ready snapshot ``first``."""
    lab = Lab()
    lab.add(snapshot())
    lab.respond("snapshot.create")
    return lab


def test_a_disk_volume_is_btrfs_and_its_class_is_not_the_default():
    lab = Lab()
    (volume,) = lab.list(PersistentVolume)
    assert layout.layout_of(volume) == layout.VolumeLayout(fs_type="btrfs", size_bytes=ONE_GIB)
    assert lab.get(StorageClass, "disk", "").metadata.annotations == {}


@pytest.mark.parametrize(
    ("arguments", "words"), [({"features": ()}, "cannot create btrfs"), ({"disk": "1100Mi"}, "free for volumes")]
)
def test_a_node_needs_the_features_and_room_for_metadata(arguments, words):
    lab = Lab(**arguments)
    assert not lab.list(PersistentVolume) and lab.reported(words)


def test_the_scheduler_rejects_a_node_without_disk_volumes():
    index = VolumeIndex()
    for each in (Lab().get(StorageClass, "disk", ""), claim(of="disk")):
        index.apply(key_of(each), each)
    requirements = msgspec.defstruct("Requirements", ["volumes"])(index.requirements(pod("db", "data")))
    assert VolumeNodeAffinityFilter().passes(requirements, node_info(disk_node("w1")))
    (result,) = VolumeNodeAffinityFilter().inspect(requirements, node_info(node("w2")))
    assert "cannot create disk volumes" in repr(result)


def test_the_capacity_rises_only_after_the_node_has_grown_the_volume():
    lab = Lab()
    lab.change(lab.claim(), spec={"resources": VolumeResourceRequirements(requests={"storage": "2Gi"})})
    lab.add()
    assert lab.claim().status.capacity == {"storage": "1Gi"} and has_condition(lab.claim(), "Resizing")
    assert lab.respond("volume.grow").layout.size_bytes == 2 * ONE_GIB
    assert lab.claim().status.capacity == {"storage": "2Gi"} and not lab.claim().status.conditions
    assert not lab.pending()


def test_existing_definitions_and_classes_are_not_replaced():
    lab = Lab()
    definition = lab.put(with_metadata(lab.get(CustomResourceDefinition, installation.NAMES[0], ""), annotations={}))
    storage_class = lab.put(change(lab.get(StorageClass, "disk", ""), provisioner="example.org/disk"))
    lab.add(with_content(objects.get(lab.view, CLASS_KIND, "", "disk"), driver="example.org/disk"))
    assert lab.get(CustomResourceDefinition, installation.NAMES[0], "") == definition
    assert lab.get(StorageClass, "disk", "") == storage_class
    assert objects.get(lab.view, CLASS_KIND, "", "disk").content["driver"] == "example.org/disk"


def test_a_snapshot_reports_a_failed_attempt_and_then_becomes_ready():
    lab = Lab()
    lab.add(snapshot())
    (operation,) = lab.pending()
    lab.write(operation.subject, operations.plan_failure(lab.view, operation, "w1 is down", lab.now.wall))
    assert not lab.snapshot().status["readyToUse"] and "w1 is down" in lab.snapshot().status["error"]["message"]
    lab.respond("snapshot.create")
    assert lab.snapshot().status == {
        "boundVolumeSnapshotContentName": lab.contents()[0].metadata.name,
        "creationTime": "2026-01-02T03:04:05Z",
        "readyToUse": True,
        "restoreSize": "1Gi",
    }


def test_a_snapshot_of_a_local_claim_names_the_conversion():
    lab = Lab(of="local")
    lab.add(snapshot())
    assert "volume move data --class disk" in lab.snapshot().status["error"]["message"] and not lab.contents()


def test_snapshots_of_other_drivers_are_left_alone():
    lab = Lab()
    lab.add(custom("VolumeSnapshotClass", "other", driver="example.org"), snapshot(volumeSnapshotClassName="other"))
    assert lab.snapshot().status is None and not lab.snapshot().metadata.finalizers and not lab.contents()


def test_a_deleted_snapshot_stays_until_the_node_has_deleted_it(lab):
    lab.delete(lab.snapshot())
    assert lab.snapshot() is not None
    lab.respond("snapshot.delete")
    assert lab.snapshot() is None and not lab.contents()


def test_the_finalizer_of_kubernetes_snapshot_controller_does_not_block_deletion(lab):
    (content,), added = lab.contents(), "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"
    lab.add(with_metadata(content, finalizers=(*content.metadata.finalizers, added)))
    lab.delete(lab.snapshot())
    lab.respond("snapshot.delete")
    assert lab.snapshot() is None and not lab.contents()


def test_retain_keeps_the_data(lab):
    (content,) = lab.contents()
    lab.add(with_content(content, spec={**content.spec, "deletionPolicy": "Retain"}))
    lab.delete(lab.snapshot())
    assert lab.snapshot() is None and len(lab.contents()) == 1
    lab.delete(lab.contents()[0])
    assert not lab.contents() and not lab.pending()


def test_a_later_snapshot_of_the_same_name_does_not_get_a_retained_content(lab):
    (content,) = lab.contents()
    lab.add(with_content(content, spec={**content.spec, "deletionPolicy": "Retain"}))
    lab.delete(lab.snapshot())
    lab.add(snapshot(source={"volumeSnapshotContentName": content.metadata.name}), copy_of("VolumeSnapshot", "first"))
    assert lab.reported("is reserved for another snapshot") and len(lab.list(PersistentVolume)) == 1


def test_a_content_is_not_deleted_while_its_snapshot_exists(lab):
    lab.delete(lab.contents()[0])
    assert lab.contents() and not lab.pending()


def test_a_snapshot_on_a_removed_node_is_not_ready_and_can_be_deleted(lab):
    lab.delete(lab.get(Node, "w1", ""))
    assert not lab.snapshot().status["readyToUse"]
    lab.delete(lab.snapshot())
    assert lab.snapshot() is None and not lab.contents() and lab.reported("data was not deleted")


def test_naming_another_snapshots_content_gives_no_access(lab):
    name = lab.contents()[0].metadata.name
    forged = {"readyToUse": True, "boundVolumeSnapshotContentName": name}
    source = {"source": {"volumeSnapshotContentName": name}}
    lab.add(custom("VolumeSnapshot", "first", "other", spec=source, status=forged))
    lab.add(with_metadata(copy_of("VolumeSnapshot", "first"), namespace="other"))
    assert not lab.snapshot(namespace="other").status["readyToUse"] and len(lab.list(PersistentVolume)) == 1
    lab.delete(lab.snapshot(namespace="other"))
    assert lab.snapshot().status["readyToUse"] and not lab.pending()


@pytest.mark.parametrize("of", ["disk", "local"])
@pytest.mark.parametrize(("kind", "name"), [("VolumeSnapshot", "first"), ("PersistentVolumeClaim", "data")])
def test_a_copy_is_bound_only_after_it_is_filled_on_the_sources_node(lab, kind, name, of):
    lab.add(copy_of(kind, name, of=of))
    assert lab.claim("copy").status.phase == "Pending"
    volume = lab.get(PersistentVolume, f"pvc-{lab.claim('copy').metadata.uid}", "")
    assert storage.DIRECTORY_CREATED in volume.metadata.annotations
    request = lab.respond("volume.clone")
    assert (request.source, bool(request.snapshot)) == (lab.claim().spec.volume_name, kind == "VolumeSnapshot")
    assert lab.claim("copy").status.phase == "Bound"


def test_a_snapshot_is_kept_while_a_copy_is_filled_from_it(lab):
    lab.add(copy_of("VolumeSnapshot", "first"))
    lab.delete(lab.snapshot())
    lab.respond("volume.clone")
    lab.respond("snapshot.delete")


@pytest.mark.parametrize(
    ("copy", "words"),
    [
        (copy_of("VolumeSnapshot", "missing"), '"missing" not found'),
        (copy_of("PersistentVolumeClaim", "copy"), "not bound yet"),
        (copy_of("VolumeSnapshot", "first", "512Mi"), "larger request"),
    ],
)
def test_an_unusable_source_provisions_nothing(lab, copy, words):
    lab.add(copy)
    assert lab.reported(words) and len(lab.list(PersistentVolume)) == 1


@pytest.mark.parametrize(("is_in_copy", "expected"), [(True, "w2"), (False, "w1")])
def test_a_snapshot_follows_a_failover_unless_it_is_of_replaced_data(lab, is_in_copy, expected):
    (volume,), handle = lab.list(PersistentVolume), objects.handle_of(lab.contents()[0])
    copies = (VolumeCopy(node="w1", since=1), VolumeCopy(node="w2", since=1))
    record = Replication(epoch=2, checked_revision=1, stage="Active", copies=copies, primary="w2", current=("w2",))
    lab.add(with_replication(volume, record), copy_of("VolumeSnapshot", "first"))
    assert lab.list(PersistentVolume)[1:] == [], "the clone must wait until the snapshot's node is known"
    (search,) = lab.pending()
    assert (search.node, search.method.name) == ("w2", "snapshot.list")
    lab.write(search.subject, operations.plan_failure(lab.view, search, "not mounted", lab.now.wall))
    assert objects.is_ready(lab.snapshot())

    found = [{"volume": handle.volume, "id": handle.id, "createdAt": "2026-01-02T03:04:05Z"}] if is_in_copy else []
    lab.write(
        search.subject, operations.plan_success(lab.view, search, search.method.codecs[-1].decode({"snapshots": found}))
    )
    assert objects.text(lab.contents()[0], "status.snapshotHandle") == f"{expected}/{handle.volume}/{handle.id}"
    assert [(each.node, each.method.name) for each in lab.pending()] == [(expected, "volume.clone")]
