"""Tests of binding claims to volumes, and of the events for claims that stay pending."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from orchestr8.api.fields import change
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim, TypedLocalObjectReference, VolumeResourceRequirements
from orchestr8.api.storage.volume import OLD_CLASS, PersistentVolume, StorageClass
from orchestr8.master.controllers.cluster.cluster_defaults import LocalStorageClass
from orchestr8.master.storage.provisioning import volume_binding
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from tests.support.controllers.cluster import World
from tests.support.volumes.binding import ALL, bind
from tests.support.volumes.objects import claim, local_class, node, pod, volume


def world(*objects: Any) -> World:
    made = World()
    for each in objects:
        made.put(each)
        made.seconds += 1
    return made


def bound_to(made: World, name: str = "data") -> str:
    stored_claim = made.get(PersistentVolumeClaim, name)
    assert (stored_claim.status.phase == "Bound") == bool(stored_claim.spec.volume_name)
    return str(stored_claim.spec.volume_name or "")


def notes(plan: Plan) -> set[str]:
    return {note.reason for note in plan.events}


def selected(node_name: str, made: PersistentVolumeClaim) -> PersistentVolumeClaim:
    return with_metadata(made, annotations={storage.SELECTED_NODE: node_name})


def test_local_default_storage_class_is_created_once() -> None:
    made = world()
    made.settle(LocalStorageClass.decide, Key("StorageClass", "", "local"))
    storage_class = made.view.get(StorageClass, "", "local")
    assert storage_class is not None and storage_class.provisioner == "orchestr8.io/local"
    assert storage_class.volume_binding_mode == "WaitForFirstConsumer"
    assert storage_class.metadata.annotations == {storage.DEFAULT_CLASS: "true"}
    kept = with_metadata(storage_class, annotations={})
    made.put(kept)
    made.settle(LocalStorageClass.decide, Key("StorageClass", "", "local"))
    assert made.view.get(StorageClass, "", "local").metadata.annotations == {}


def test_claim_binds_the_smallest_matching_volume() -> None:
    made = world(
        volume("large", "9Gi"),
        volume("fitting", "2Gi"),
        volume("small", "512Mi"),
        volume("other-class", "1Gi", of="fast"),
        volume("read-only", "1Gi", modes=["ReadOnlyMany"]),
        claim(size="1Gi", of=""),
    )
    bind(made)
    assert bound_to(made) == "fitting"
    stored_claim = made.get(PersistentVolumeClaim, "data")
    assert stored_claim.status.capacity == {"storage": "2Gi"} and stored_claim.status.access_modes == ("ReadWriteOnce",)
    taken = made.view.get(PersistentVolume, "", "fitting")
    assert taken.status.phase == "Bound" and taken.spec.claim_ref.uid == stored_claim.metadata.uid


def test_no_volume_is_given_to_two_claims() -> None:
    made = world(volume("one"), claim("a", of=""), claim("b", of=""))
    bind(made)
    assert [bound_to(made, "a"), bound_to(made, "b")] == ["one", ""]


def test_a_selector_narrows_the_choice() -> None:
    made = world(volume("a"), volume("b", labels={"disk": "ssd"}), claim(of="", labels={"disk": "ssd"}))
    bind(made)
    assert bound_to(made) == "b"


def test_prebound_volume_binds_only_to_its_claim() -> None:
    reference = msgspec.structs.replace(volume("kept").spec, claim_ref=_reference("data"))
    made = world(msgspec.structs.replace(volume("kept"), spec=reference), claim("other", of=""), claim("data", of=""))
    bind(made)
    assert [bound_to(made, "other"), bound_to(made)] == ["", "kept"]


def _reference(name: str) -> Any:
    from orchestr8.api.meta import ObjectReference

    return ObjectReference(kind="PersistentVolumeClaim", namespace="default", name=name)


def test_claim_of_the_default_class_waits_for_its_first_consumer() -> None:
    made = world(local_class(), node("w1"), claim(of=None))
    plan = made.step(volume_binding.decide, ALL)
    assert notes(plan) == {"WaitForFirstConsumer"}
    assert made.get(PersistentVolumeClaim, "data").spec.storage_class_name is None, "its node decides the class"
    bind(made)
    assert bound_to(made) == ""


def test_local_volume_is_provisioned_on_the_selected_node() -> None:
    made = world(local_class(), node("w1"), node("w2"), selected("w2", claim(size="3Gi")))
    bind(made)
    name = bound_to(made)
    stored_volume = made.view.get(PersistentVolume, "", name)
    assert name == f"pvc-{made.get(PersistentVolumeClaim, 'data').metadata.uid}"
    assert storage.node_of(stored_volume) == "w2" and storage.is_locally_provisioned(stored_volume)
    assert stored_volume.spec.local.path == f"/var/lib/o8/volumes/{name}/data"
    assert (
        stored_volume.spec.capacity == {"storage": "3Gi"}
        and stored_volume.spec.persistent_volume_reclaim_policy == "Delete"
    )
    assert set(stored_volume.metadata.finalizers) == {storage.NODE_FINALIZER, storage.PROTECTION}


def test_pod_with_a_node_name_selects_the_node_for_its_claim() -> None:
    made = world(local_class(), node("w1"), node("w2"), claim(), pod("direct", "data", on="w1"))
    bind(made)
    assert storage.node_of(made.view.get(PersistentVolume, "", bound_to(made))) == "w1"


def test_immediate_binding_picks_the_node_with_the_most_free_space() -> None:
    made = world(local_class(mode="Immediate"), node("w1", "5Gi"), node("w2", "8Gi"), claim())
    bind(made)
    assert storage.node_of(made.view.get(PersistentVolume, "", bound_to(made))) == "w2"


def test_provisioned_capacity_never_exceeds_the_disk() -> None:
    made = world(local_class(mode="Immediate"), node("w1", "5Gi"), *(claim(f"c{i}", "2Gi") for i in range(4)))
    plan = made.step(volume_binding.decide, ALL)
    bind(made)
    assert [bool(bound_to(made, f"c{i}")) for i in range(4)] == [True, True, False, False]
    assert "ProvisioningFailed" in notes(plan)


def test_deleting_a_volume_frees_capacity_for_the_next_claim() -> None:
    made = world(local_class(mode="Immediate"), node("w1", "3Gi"), claim("a", "2Gi"), claim("b", "2Gi"))
    bind(made)
    made.remove(made.view.get(PersistentVolume, "", bound_to(made, "a")))
    made.remove(made.get(PersistentVolumeClaim, "a"))
    bind(made)
    assert bound_to(made, "b")


def test_node_without_volume_support_gets_no_volume() -> None:
    old = with_metadata(node("w1"), annotations={})
    made = world(local_class(mode="Immediate"), old, claim())
    bind(made)
    assert bound_to(made) == ""


def test_bound_claim_expands_while_the_disk_has_capacity() -> None:
    made = world(local_class(mode="Immediate"), node("w1", "5Gi"), claim(size="1Gi"))
    bind(made)
    _ask(made, "4Gi")
    bind(made)
    assert made.get(PersistentVolumeClaim, "data").status.capacity == {"storage": "4Gi"}
    _ask(made, "6Gi")
    plan = made.step(volume_binding.decide, ALL)
    assert notes(plan) == {"VolumeResizeFailed"}
    assert made.get(PersistentVolumeClaim, "data").status.capacity == {"storage": "4Gi"}


def _ask(made: World, size: str) -> None:
    stored_claim = made.get(PersistentVolumeClaim, "data")
    made.change(stored_claim, spec={"resources": VolumeResourceRequirements(requests={"storage": size})})


SNAPSHOT = TypedLocalObjectReference(api_group="snapshot.storage.k8s.io", kind="VolumeSnapshot", name="s")


def asking(**fields: Any) -> PersistentVolumeClaim:
    return change(claim(), spec=change(claim().spec, **fields))


@pytest.mark.parametrize(
    ("objects", "reason"),
    [
        ([claim(of="")], "FailedBinding"),
        ([claim(of="absent")], "ProvisioningFailed"),
        ([claim(of="theirs"), StorageClass(metadata=local_class("theirs").metadata, provisioner="a.b/c")], "External"),
        ([claim(volume="absent")], "FailedBinding"),
        ([asking(volume_mode="Block"), local_class(mode="Immediate"), node("w1")], "ProvisioningFailed"),
        ([asking(data_source=SNAPSHOT), local_class(mode="Immediate"), node("w1")], "ProvisioningFailed"),
        ([asking(volume_mode="Block", volume_name="one"), volume("one", of="local")], "VolumeMismatch"),
        ([claim(volume="fast", of=""), volume("fast", of="fast")], "VolumeMismatch"),
    ],
)
def test_unbound_claim_gets_an_event_with_the_reason(objects: list[Any], reason: str) -> None:
    made = world(*objects)
    plan = made.step(volume_binding.decide, ALL)
    assert any(each.startswith(reason) for each in notes(plan))
    assert made.get(PersistentVolumeClaim, "data").status.phase == "Pending"


def test_claim_becomes_lost_when_its_volume_is_deleted() -> None:
    made = world(volume("one"), claim(of=""))
    bind(made)
    made.remove(made.view.get(PersistentVolume, "", "one"))
    bind(made)
    assert made.get(PersistentVolumeClaim, "data").status.phase == "Lost"


def test_legacy_storage_class_annotation_is_honoured() -> None:
    asked = with_metadata(claim(of=None), annotations={OLD_CLASS: "shared"})
    made = world(local_class(mode="Immediate"), node("w1"), asked, volume("other", of="local"))
    bind(made)
    assert bound_to(made) == "" and made.get(PersistentVolumeClaim, "data").spec.storage_class_name is None
    made.put(volume("nfs", of="shared"))
    bind(made)
    assert bound_to(made) == "nfs"
