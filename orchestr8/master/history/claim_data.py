"""Decide whether a reverted claim gets its data back from a node's trash, and say so. Pure."""

from __future__ import annotations

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.trash_messages import TrashSurvey, has_trash
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.manifests.user_fields import Document
from orchestr8.master.scheduler.volume_matching import node_holding
from orchestr8.store.command import Key
from orchestr8.store.view import View

_EXTERNAL_PROVISIONER = "volume.kubernetes.io/storage-provisioner"


def trash_note(key: Key, claim: Document, volume_name: str, view: View, trash: TrashSurvey) -> str:
    """Return how the claim gets the data of its deleted volume, or "" if no node can have that data."""
    volume = view.get(PersistentVolume, "", volume_name)
    if volume is not None:
        node, owner = node_holding(volume, view.list(Node)), volume.spec.claim_ref
        is_own = owner is not None and (owner.namespace, owner.name) == (key.namespace, key.name)
        if is_own and (export := volume_export(volume)) is not None:
            return f"The claim {key.name} gets its data back as soon as {export.address} responds."
        if not is_own or not storage.is_locally_provisioned(volume) or node is None or not has_trash(node):
            return ""
        if storage.DIRECTORY_CREATED not in volume.metadata.annotations and node.is_ready:
            return ""  # no pod has ever used it
        return (
            f"The claim {key.name} gets its data back as soon as node {node.metadata.name} responds. Its pods wait "
            "until then."
        )
    if (item := trash.find_deleted(volume_name, key.namespace, key.name)) is not None:
        place = item.location if item.export is not None else f"node {item.node}"
        return f"The claim {key.name} gets its data back from the trash of {place}."
    if trash.problems and _EXTERNAL_PROVISIONER not in (claim["metadata"].get("annotations") or {}):
        return (
            f"The data of the claim {key.name} may be in the trash of a node that does not respond "
            f"({', '.join(trash.problems)}). The claim stays Pending, and its pods wait, until the data is found."
        )
    return ""


def replaced_claim_note(key: Key, earlier: Document, live: Document, trash: TrashSurvey) -> str:
    """Return how to get the data back if a new claim has taken the deleted claim's name, or ""."""
    volume_name = earlier["spec"].get("volumeName")
    if not volume_name or earlier["metadata"].get("uid") == live["metadata"].get("uid"):
        return ""
    if live["spec"].get("volumeName") == volume_name:
        return ""
    note = f"The claim {key.name} was created again and keeps its present data."
    if (item := trash.find_deleted(volume_name, key.namespace, key.name)) is None:
        return note
    command = f"orchestr8 volume restore {key.name} -n {key.namespace} --from {item.entry.id}"
    return f"{note} To restore the deleted data: {command}"
