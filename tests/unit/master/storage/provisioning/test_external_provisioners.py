"""Tests of the annotations and phases that an external provisioner relies on."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.meta import with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import StorageClass
from orchestr8.master.volume_rules.matching import claim_reference
from tests.support.volumes.binding import bind
from tests.support.volumes.lifecycle import delete, settle, volumes, world
from tests.support.volumes.objects import claim, local_class, node, pod, volume

PROVISIONER = "example.com/nfs"
ASKED = {
    "volume.kubernetes.io/storage-provisioner": PROVISIONER,
    "volume.beta.kubernetes.io/storage-provisioner": PROVISIONER,
}


def their_class(mode: str, provisioner: str = PROVISIONER) -> StorageClass:
    return msgspec.structs.replace(local_class("theirs"), provisioner=provisioner, volume_binding_mode=mode)


def test_claim_is_provisioned_externally_and_its_volume_is_released() -> None:
    made = world(their_class("Immediate"), claim(of="theirs"))
    waiting = made.get(PersistentVolumeClaim, "data")
    assert waiting.metadata.annotations == ASKED
    new = with_metadata(volume("new", of="theirs", policy="Delete"), annotations={storage.PROVISIONED_BY: PROVISIONER})
    made.put(msgspec.structs.replace(new, spec=msgspec.structs.replace(new.spec, claim_ref=claim_reference(waiting))))
    bind(made)
    bound = made.get(PersistentVolumeClaim, "data")
    assert (bound.status.phase, bound.spec.volume_name) == ("Bound", "new")
    delete(made, bound)
    settle(made)
    assert volumes(made)["new"].status.phase == "Released"


def test_delayed_claim_is_annotated_with_provisioner_and_selected_node() -> None:
    made = world(node("w1"), their_class("WaitForFirstConsumer"), claim(of="theirs"))
    assert made.get(PersistentVolumeClaim, "data").metadata.annotations == {}
    made.put(pod("web", "data", on="w1"))
    bind(made)
    assert made.get(PersistentVolumeClaim, "data").metadata.annotations == {**ASKED, storage.SELECTED_NODE: "w1"}


@pytest.mark.parametrize("provisioner", ["kubernetes.io/no-provisioner", storage.PROVISIONER])
def test_built_in_provisioners_get_no_provisioner_annotation(provisioner: str) -> None:
    made = world(their_class("Immediate", provisioner), claim(of="theirs"))
    assert made.get(PersistentVolumeClaim, "data").metadata.annotations == {}
