"""Tests that the Recycle reclaim policy is accepted with the same warning as in Kubernetes."""

from __future__ import annotations

from tests.kubernetes.comparison import ServerPair, unknown_differences
from tests.kubernetes.manifests import with_spec


async def test_recycle_policy_gets_a_deprecation_warning(both: ServerPair) -> None:
    volume = with_spec("PersistentVolume", metadata={"name": "recycled"}, persistentVolumeReclaimPolicy="Recycle")
    theirs, ours = await both.ask("POST", "/api/v1/persistentvolumes?dryRun=All", volume.body)
    assert theirs.warnings and not unknown_differences(volume.kind, theirs, ours)
