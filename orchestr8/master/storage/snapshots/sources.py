"""Find the data that a snapshot or a claim with a ``dataSource`` is copied from. Pure.

Each function returns a string, for the user, if the data is not available.
"""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.policy.host_directories import access_problem
from orchestr8.master.storage.snapshots import objects
from orchestr8.master.storage.snapshots.relocation import copy_to_search
from orchestr8.master.volume_rules import matching as rules
from orchestr8.store.view import View

CLONE_FROM = "orchestr8.io/clone-from"  # annotation of a volume that is not filled yet: VOLUME or VOLUME/SNAPSHOT_ID
_UNSETTLED = (storage.BUSY, storage.RESTORE_PENDING, CLONE_FROM)


class DataSource(NamedTuple):
    """``location`` is the value for ``CLONE_FROM``."""

    node: Node
    location: str
    size_bytes: int


def is_settled(volume: PersistentVolume) -> bool:
    """Return whether the volume's data is in place, and not being moved, restored or cloned."""
    return not any(each in volume.metadata.annotations for each in _UNSETTLED)


def volume_of_claim(view: View, namespace: str, name: str) -> PersistentVolume | str:
    claim = view.get(PersistentVolumeClaim, namespace, name)
    if claim is None:
        return f'persistentvolumeclaim "{name}" not found'
    volume = view.get(PersistentVolume, "", claim.spec.volume_name or "")
    # A user can name any volume in a claim, so the volume must refer back to it.
    if volume is None or claim.status.phase != "Bound" or not rules.is_reserved_for(volume, claim):
        return f'persistentvolumeclaim "{name}" is not bound yet'
    return volume


def find_data_source(view: View, claim: PersistentVolumeClaim) -> DataSource | str:
    """Return the source of a claim that has one. Only the claim's own namespace is searched."""
    reference = claim.spec.data_source_ref or claim.spec.data_source
    assert reference is not None
    match reference.api_group or "", reference.kind:
        case "", "PersistentVolumeClaim":
            return _claim_source(view, claim.metadata.namespace, reference.name)
        case objects.GROUP, "VolumeSnapshot":
            return _snapshot_source(view, claim.metadata.namespace, reference.name)
    return f"the data source must be a PersistentVolumeClaim, or a VolumeSnapshot with apiGroup {objects.GROUP}"


def _claim_source(view: View, namespace: str, name: str) -> DataSource | str:
    volume = volume_of_claim(view, namespace, name)
    if isinstance(volume, str):
        return volume
    if not storage.is_locally_provisioned(volume):
        return f'persistentvolumeclaim "{name}" cannot be cloned, because it is neither a local nor a disk volume'
    if problem := access_problem(view, volume):
        return problem
    if not is_settled(volume):
        return f'the data of persistentvolumeclaim "{name}" is being moved or restored'
    node = rules.node_holding(volume, view.list(Node))
    if node is None:
        return f'node {storage.node_of(volume)}, which holds persistentvolumeclaim "{name}", is not in the cluster'
    return DataSource(node, volume.metadata.name, rules.capacity_bytes(volume))


def _snapshot_source(view: View, namespace: str, name: str) -> DataSource | str:
    snapshot = objects.get(view, objects.SNAPSHOT_KIND, namespace, name)
    if snapshot is None:
        return f'volumesnapshot "{name}" not found'
    if snapshot.metadata.deletion_timestamp is not None:
        return f'volumesnapshot "{name}" is being deleted'
    content = objects.content_of(view, snapshot)
    if content is not None and copy_to_search(view, content) is not None:
        return f'volumesnapshot "{name}" is moving to another node with its volume'
    handle = objects.handle_of(content) if content is not None and objects.is_ready(content) else None
    node = view.get(Node, "", handle.node) if handle is not None else None
    if content is None or handle is None or node is None:
        return f'volumesnapshot "{name}" is not a ready snapshot of a disk volume: see its status'
    return DataSource(node, f"{handle.volume}/{handle.id}", objects.field(content, "status.restoreSize") or 0)
