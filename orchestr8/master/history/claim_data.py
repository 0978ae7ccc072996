"""Decide whether a reverted claim gets its data back from a node's trash, and say so. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from shlex import quote

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.host_directory import host_directory_of
from orchestr8.api.storage.nas import volume_export
from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin, origin_of
from orchestr8.api.storage.trash_messages import TrashSurvey, has_trash
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.manifests.user_fields import Document
from orchestr8.master.volume_rules.deleted_data import is_in_owning_namespace
from orchestr8.master.volume_rules.matching import node_holding
from orchestr8.store.command import Key
from orchestr8.store.view import View

_EXTERNAL_PROVISIONER = "volume.kubernetes.io/storage-provisioner"


@dataclass(frozen=True, slots=True)
class RevertedClaim:
    """A deleted claim. Any claim can name any volume, so only its ``uid`` shows that a volume's data was its own."""

    key: Key
    uid: str
    volume_name: str
    is_external: bool

    @classmethod
    def from_document(cls, key: Key, earlier: Document) -> RevertedClaim:
        metadata = earlier["metadata"]
        is_external = _EXTERNAL_PROVISIONER in (metadata.get("annotations") or {})
        return cls(key, metadata.get("uid", ""), earlier["spec"].get("volumeName") or "", is_external)

    def owns(self, view: View, origin: TrashOrigin) -> bool:
        is_named = (origin.namespace, origin.claim) == (self.key.namespace, self.key.name)
        return is_named and (origin.claim_uid == self.uid or is_in_owning_namespace(view, origin))

    def has_retained(self, view: View, volume: PersistentVolume) -> bool:
        """Return whether the volume was kept for this claim. One that is bound to a predecessor never was."""
        reference, key = volume.spec.claim_ref, self.key
        if volume.metadata.deletion_timestamp is not None or volume.spec.persistent_volume_reclaim_policy == "Delete":
            return False
        if reference is not None and reference.uid:
            return self.owns(view, origin_of(volume, DELETED))
        return reference is None or (reference.namespace, reference.name) == (key.namespace, key.name)


def trash_note(claim: RevertedClaim, view: View, trash: TrashSurvey) -> str:
    """Return how the claim gets the data of its deleted volume, or "" if no node can have that data."""
    key, volume = claim.key, view.get(PersistentVolume, "", claim.volume_name)
    if volume is not None:
        node, is_own = node_holding(volume, view.list(Node)), claim.owns(view, origin_of(volume, DELETED))
        if is_own and (export := volume_export(volume)) is not None:
            return f"The claim {key.name} gets its data back as soon as {export.address} responds."
        if not is_own or not storage.is_locally_provisioned(volume) or node is None or not has_trash(node):
            return ""
        if host_directory_of(volume) is not None:
            return ""  # its files never go to the trash
        if storage.DIRECTORY_CREATED not in volume.metadata.annotations and node.is_ready:
            return ""  # no pod has ever used it
        return (
            f"The claim {key.name} gets its data back as soon as node {node.metadata.name} responds. Its pods wait "
            "until then."
        )
    if (item := trash.find_deleted(claim.volume_name, key.namespace, key.name)) is not None:
        if not claim.owns(view, item.entry.origin):
            return ""
        place = item.location if item.export is not None else f"node {item.node}"
        return f"The claim {key.name} gets its data back from the trash of {place}."
    if trash.problems and not claim.is_external:
        return (
            f"The data of the claim {key.name} may be in a trash that cannot be read ({trash.describe_problems()}). "
            "The claim stays Pending, and its pods wait, until the data is found."
        )
    return ""


def replaced_claim_note(claim: RevertedClaim, live: Document, view: View, trash: TrashSurvey) -> str:
    """Return where the data is if a new claim has taken the deleted claim's name, or ""."""
    key = claim.key
    if not claim.volume_name or claim.uid == live["metadata"].get("uid"):
        return ""
    if claim.volume_name == live["spec"].get("volumeName"):
        restored = f"The claim {key.name} has already been restored"
        if live.get("status", {}).get("phase") == "Bound":
            return f"{restored} with its data."
        return f"{restored}, and is waiting for its data: orchestr8 why pvc/{quote(key.name)} -n {key.namespace}"
    note = f"The claim {key.name} was created again and keeps its present data."
    item = trash.find_deleted(claim.volume_name, key.namespace, key.name)
    if item is None or not claim.owns(view, item.entry.origin):
        return note
    command = f"orchestr8 volume restore {quote(key.name)} -n {key.namespace} --from {quote(item.entry.id)}"
    return f"{note} To restore the deleted data: {command}"
