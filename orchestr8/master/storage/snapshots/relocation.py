"""Follow the snapshots of a replicated volume to its new primary. Pure.

The new primary is asked for each snapshot, because one from before a restore is not in the replicated file system. It
stays in the trash of the node that its handle names.
"""

from __future__ import annotations

from orchestr8.api.custom.object import CustomObject, with_content
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.replication import VolumeCopy, read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.storage.snapshots import objects
from orchestr8.store.view import View

_NOT_IN_COPY = "orchestr8.io/snapshot-not-in-copy"  # annotation of a content: the last copy that did not have it


def copy_to_search(view: View, content: CustomObject) -> VolumeCopy | None:
    """Return the primary's copy if the content's snapshot may have moved there, and it has not been asked yet."""
    handle = objects.handle_of(content)
    volume = view.get(PersistentVolume, "", handle.volume) if handle is not None else None
    record = read_replication(volume) if volume is not None else None
    if handle is None or record is None or record.stage != "Active" or record.primary == handle.node:
        return None
    copy = record.copy_on(record.primary)
    return None if copy is None or content.metadata.annotations.get(_NOT_IN_COPY) == _label(copy) else copy


def after_search(content: CustomObject, handle: objects.Handle, copy: VolumeCopy, *, is_found: bool) -> CustomObject:
    """Return the content with the search's result. A snapshot that is still to be taken always moves."""
    is_pending = not objects.is_ready(content) and bool(objects.text(content, "spec.source.volumeHandle"))
    annotations = dict(content.metadata.annotations)
    if not is_found and not is_pending:
        return with_metadata(content, annotations=annotations | {_NOT_IN_COPY: _label(copy)})
    annotations.pop(_NOT_IN_COPY, None)
    location = str(handle._replace(node=copy.node))
    if objects.text(content, "status.snapshotHandle"):
        content = with_content(content, status={**(content.status or {}), "snapshotHandle": location})
    return with_metadata(content, annotations=annotations | {objects.HANDLE: location})


def _label(copy: VolumeCopy) -> str:
    return f"{copy.node}/{copy.since}"
