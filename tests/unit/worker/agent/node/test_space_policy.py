"""Tests of which volumes give way when the node's disk runs short."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage import backup_policy
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.well_known import CLONE_OF
from orchestr8.worker.agent.node.space_policy import space_policy

WITHOUT_BACKUPS = {backup_policy.ENABLED: "false"}  # as are the claims into which a rewind or an upgrade writes


@pytest.mark.parametrize(
    ("annotations", "gives_way"), [({}, False), (WITHOUT_BACKUPS, False), (WITHOUT_BACKUPS | {CLONE_OF: "shop"}, True)]
)
def test_only_a_copy_gives_way(annotations, gives_way):
    volume = storage.PersistentVolume(
        metadata=ObjectMeta(name="pv", annotations={storage.PROVISIONED_BY: storage.DISK_PROVISIONER}),
        spec=storage.PersistentVolumeSpec(
            capacity={"storage": "1Gi"}, local=storage.LocalVolumeSource(fs_type="btrfs")
        ),
    )
    assignments = SimpleNamespace(
        volumes=lambda: [volume],
        claim_of=lambda _: PersistentVolumeClaim(metadata=ObjectMeta(annotations=annotations)),
        settings=lambda: SimpleNamespace(spec=SimpleNamespace(nodes=NodeSettings())),
    )
    assert space_policy(assignments).bounds["pv"].is_expendable == gives_way
