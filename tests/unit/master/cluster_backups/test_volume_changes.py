"""Tests of how a restored state treats volumes."""

from __future__ import annotations

import random

from orchestr8.api.encoding import codec
from orchestr8.api.meta import ObjectMeta, owner_reference, with_metadata
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.master.cluster_backups.recovery import request_volume_restores
from orchestr8.master.cluster_backups.volume_changes import describe_volume_changes
from orchestr8.util.names import NameGenerator
from tests.support.store.build import filled
from tests.support.volumes.objects import volume
from tests.support.volumes.replicated_states import in_state


def provisioned(name: str, node: str) -> storage.PersistentVolume:
    return with_metadata(volume(name, on=node), annotations={storage.PROVISIONED_BY: storage.PROVISIONER})


def test_only_volumes_that_differ_are_described():
    same = provisioned("same", "w1")
    current = filled(same, provisioned("moved", "w2"), provisioned("new", "w1"), volume("static", on="w1"))
    restored = filled(same, provisioned("moved", "w1"), provisioned("old", "w1"))
    moved, new, old = describe_volume_changes(current.view(), restored.view())
    assert moved.startswith("volume moved (never backed up) is on w2, but the backup places it on w1")
    assert new.startswith("volume new (never backed up) is not in the backup")
    assert old.startswith("volume old was deleted after the backup")


def test_a_replicated_volume_is_described_only_if_the_masters_may_not_find_its_copies():
    def replicated(name: str, nodes: str) -> storage.PersistentVolume:
        return in_state(provisioned(name, nodes.split()[0]), "Protected", nodes)

    now = {"failed-over": "w2 w1", "protected": "w2 w1", "rebuilt": "w3 w2", "unknown": "w3 w2"}
    current = filled(*(replicated(name, nodes) for name, nodes in now.items()))
    restored = filled(
        *(replicated(name, "w1 w2") for name in ("failed-over", "rebuilt")),
        *(provisioned(name, "w1") for name in ("protected", "unknown")),
    )
    rebuilt, unknown = describe_volume_changes(current.view(), restored.view())
    assert rebuilt.startswith("volume rebuilt") and rebuilt.endswith("recover CLAIM --accept-loss --from w3`")
    assert unknown.startswith("volume unknown") and "unreplicated on w1, which has no copy" in unknown


def test_restores_are_requested_only_for_provisioned_volumes():
    state = filled(provisioned("ours", "w1"), volume("static", on="w1"))
    request_volume_restores(state)
    volumes = state.view().list(storage.PersistentVolume)
    assert [each.metadata.name for each in volumes if storage.RESTORE_PENDING in each.metadata.annotations] == ["ours"]


def test_no_restore_is_requested_for_the_copy_of_a_trial_restore():
    def bound(name, *owners, uid=""):
        claim = PersistentVolumeClaim(
            metadata=ObjectMeta(name=name, namespace="shop", uid=uid or name, owner_references=owners)
        )
        reference = {"claimRef": {"namespace": "shop", "name": name}}
        document = codec.to_builtins(provisioned(name, "w1"))
        return claim, codec.from_builtins("PersistentVolume", document | {"spec": document["spec"] | reference})

    data = bound("data")
    owner, uid = owner_reference(data[0]), NameGenerator(random.Random(0)).for_owner("data").uid()
    state = filled(*data, *bound("data-trial", owner, uid=uid), *bound("of-a-user", owner))
    request_volume_restores(state)
    volumes = state.view().list(storage.PersistentVolume)
    assert [each.metadata.name for each in volumes if storage.RESTORE_PENDING in each.metadata.annotations] == [
        "data",
        "of-a-user",
    ]
