"""Read VolumeSnapshots, their contents and their classes, which are stored as custom objects. Pure."""

from __future__ import annotations

from typing import Any, NamedTuple

from orchestr8.api.custom.object import CustomObject
from orchestr8.api.storage.volume import DISK_PROVISIONER
from orchestr8.store.view import View

GROUP = "snapshot.storage.k8s.io"
SNAPSHOT_KIND = f"VolumeSnapshot.{GROUP}"
CONTENT_KIND = f"VolumeSnapshotContent.{GROUP}"
CLASS_KIND = f"VolumeSnapshotClass.{GROUP}"
DEFAULT_CLASS = "snapshot.storage.kubernetes.io/is-default-class"  # annotation
FINALIZER = "orchestr8.io/snapshot"  # keeps a snapshot and its content until the deletion policy has been applied
# If Kubernetes' snapshot-controller is installed, it adds this finalizer and expects the content's driver to remove it.
DRIVER_FINALIZER = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"
# Annotation of a content that we created: its handle. It is recorded before the node is asked, so that a snapshot can
# be deleted even if the node's response was lost. Any content has it after its replicated volume has changed nodes.
HANDLE = "orchestr8.io/snapshot-handle"


class Handle(NamedTuple):
    """The location of a snapshot, written as ``NODE/VOLUME/ID``."""

    node: str
    volume: str
    id: str

    def __str__(self) -> str:
        return "/".join(self)


def get(view: View, kind: str, namespace: str, name: str) -> CustomObject | None:
    stored = view.stored(kind, namespace, name)
    return stored.obj if stored is not None and isinstance(stored.obj, CustomObject) else None


def list_all(view: View, kind: str, namespace: str | None = None) -> list[CustomObject]:
    return [each.obj for each in view.stored_list(kind, namespace) if isinstance(each.obj, CustomObject)]


def field(obj: CustomObject, path: str) -> Any:
    """Return the value at a dotted path, or None if it is missing."""
    value: Any = obj.content
    for name in path.split("."):
        value = value.get(name) if isinstance(value, dict) else None
    return value


def text(obj: CustomObject, path: str) -> str:
    """Return the string at a dotted path, or "". A user's own definition may allow values of other types."""
    value = field(obj, path)
    return value if isinstance(value, str) else ""


def is_ours(content: CustomObject) -> bool:
    return text(content, "spec.driver") == DISK_PROVISIONER


def is_ready(obj: CustomObject) -> bool:
    return field(obj, "status.readyToUse") is True


def handle_of(content: CustomObject) -> Handle | None:
    """Return where the content's snapshot is, or None if its handle is malformed."""
    parts = (content.metadata.annotations.get(HANDLE) or text(content, "spec.source.snapshotHandle")).split("/")
    return Handle(*parts) if len(parts) == len(Handle._fields) and all(parts) else None


def content_name(snapshot: CustomObject) -> str:
    return text(snapshot, "spec.source.volumeSnapshotContentName") or f"snapcontent-{snapshot.metadata.uid}"


def refers_to(content: CustomObject, snapshot: CustomObject) -> bool:
    """Return whether the content is reserved for the snapshot. A reference without a uid matches by name.

    A user can name any content in a snapshot, so only this reference from the content grants access to the data.
    """
    namespace, name, uid = (text(content, f"spec.volumeSnapshotRef.{each}") for each in ("namespace", "name", "uid"))
    meta = snapshot.metadata
    return (namespace, name) == (meta.namespace, meta.name) and uid in ("", meta.uid)


def content_of(view: View, snapshot: CustomObject) -> CustomObject | None:
    """Return our content that is reserved for the snapshot, or None."""
    content = get(view, CONTENT_KIND, "", content_name(snapshot))
    return content if content is not None and is_ours(content) and refers_to(content, snapshot) else None


def snapshot_of(view: View, content: CustomObject) -> CustomObject | None:
    """Return the snapshot that uses the content, or None."""
    namespace, name = (text(content, f"spec.volumeSnapshotRef.{each}") for each in ("namespace", "name"))
    snapshot = get(view, SNAPSHOT_KIND, namespace, name)
    if snapshot is None or content_name(snapshot) != content.metadata.name or not refers_to(content, snapshot):
        return None
    return snapshot
