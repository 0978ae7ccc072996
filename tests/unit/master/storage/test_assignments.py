"""Tests that a node receives only the claims and volumes of its pods, and the directories that it must remove."""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage import volume as storage
from orchestr8.master.nodes.assignments import NodeAssignments
from orchestr8.store.command import Key
from tests.support.controllers.cluster import World
from tests.support.volumes.objects import claim, node, pinned_to, pod, volume
from tests.support.volumes.world import world


def kinds_in(messages: list[dict[str, Any]]) -> set[str]:
    return {each["kind"] for message in messages for each in (*message.get("objects", ()), *message.get("put", ()))}


def named(kind: str, messages: list[dict[str, Any]]) -> int:
    everything = [each for message in messages for each in (*message.get("objects", ()), *message.get("put", ()))]
    return sum(each["kind"] == kind for each in everything)


def test_node_receives_only_the_claims_and_volumes_of_its_pods() -> None:
    made = world(
        node("w1"),
        volume("mine"),
        volume("other"),
        claim("mine", volume="mine"),
        claim("other", volume="other"),
        pod("here", "mine", on="w1"),
        pod("there", "other", on="w2"),
    )
    messages = NodeAssignments("w1").full_state(made.view)
    assert (named("PersistentVolumeClaim", messages), named("PersistentVolume", messages)) == (1, 1)


def test_volume_is_sent_once_bound_and_withdrawn_with_the_pod() -> None:
    made = world(node("w1"), volume("mine"), claim("mine"), pod("here", "mine", on="w1"))
    assigned = NodeAssignments("w1")
    assert "PersistentVolume" not in kinds_in(assigned.full_state(made.view))
    made.put(claim("mine", volume="mine"))
    key = Key("PersistentVolumeClaim", "default", "mine")
    assert kinds_in(assigned.changes(made.view, [key])) == {"PersistentVolumeClaim", "PersistentVolume"}
    made.remove(made.get(Pod, "here"))
    (message,) = assigned.changes(made.view, [Key("Pod", "default", "here")])
    assert {each[0] for each in message["gone"]} == {"Namespace", "Pod", "PersistentVolumeClaim", "PersistentVolume"}


def test_node_receives_the_volumes_whose_directories_it_must_remove() -> None:
    mine = volume("old", policy="Delete", on="w1")
    deleted = with_metadata(
        msgspec.structs.replace(mine, spec=msgspec.structs.replace(mine.spec, node_affinity=pinned_to("w1"))),
        annotations={storage.PROVISIONED_BY: storage.PROVISIONER},
        finalizers=(storage.NODE_FINALIZER,),
        deletion_timestamp=World().now.wall,
    )
    moved = with_metadata(volume("moved", on="w2"), annotations={storage.STALE_ON: "w1"})
    made = world(node("w1"), node("w2"), deleted, moved, volume("other", on="w1"))
    assert named("PersistentVolume", NodeAssignments("w1").full_state(made.view)) == 2
    assert named("PersistentVolume", NodeAssignments("w2").full_state(made.view)) == 0
