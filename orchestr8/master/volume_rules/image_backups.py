"""Decides which loaded images to back up to the target, restore from it or expire there. Pure.

The leader records the outcomes in one ConfigMap, because every change of a LoadedImage is sent to all nodes. Images are
identified by the digest of their manifest. The record is not needed for a restore, which searches the repository.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import re
from collections.abc import Collection, Iterable, Iterator
from typing import Literal

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.images.loaded_image import FAILED, FETCHING, LOADED, LoadedImage
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.api.storage.layout import RESTIC_FEATURE
from orchestr8.backup.ownership import OWNED
from orchestr8.master.volume_rules.backup_target import read_ownership, read_target
from orchestr8.store.command import Key
from orchestr8.store.view import View

RECORD_KEY = Key("ConfigMap", "kube-system", "orchestr8-image-backups")
RECORD_FIELD = "images.json"
KEEP_UNUSED = dt.timedelta(days=14)  # an older backup of the cluster state may still refer to the image
_PRUNE_INTERVAL = dt.timedelta(days=1)
WORKLOAD_KINDS = frozenset({"Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicationController", "Job", "CronJob"})
_REVISIONS = frozenset({"ReplicaSet", "ControllerRevision"})
_REFERENCE = re.compile(rb'"(?:image|reference)": ?"([^"\\]+)"')  # of a container or an image volume


class ImageBackupState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="camel"):
    """``error`` is why the last backup or restore failed."""

    last_used: dt.datetime
    is_backed_up: bool = False
    error: str = ""


class ImageBackupRecord(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The images in the target at ``address``."""

    address: str = ""
    pruned_at: dt.datetime | None = None
    images: dict[str, ImageBackupState] = {}

    def has_backup(self, image: LoadedImage) -> bool:
        return (state := self.images.get(image.manifest_digest)) is not None and state.is_backed_up

    def error_of(self, image: LoadedImage) -> str:
        return state.error if (state := self.images.get(image.manifest_digest)) is not None else ""


class ImageJob(msgspec.Struct, frozen=True):
    """Work that any of ``nodes`` can do. A prune has no image."""

    action: Literal["restore", "back up", "prune"]
    nodes: tuple[str, ...]
    image: LoadedImage | None = None
    is_urgent: bool = False  # pods need the image now

    @property
    def id(self) -> str:
        return f"{self.action} {self.image.manifest_digest if self.image else ''}"


def read_image_record(view: View) -> ImageBackupRecord:
    """Return the record of the current target, which is empty after the target has changed."""
    return view.derived(frozenset({"ConfigMap"}), _decode_record)


def _decode_record(view: View) -> ImageBackupRecord:
    target, stored = read_target(view), view.get(ConfigMap, RECORD_KEY.namespace, RECORD_KEY.name)
    if target is not None and stored is not None:
        with contextlib.suppress(msgspec.DecodeError):
            record = msgspec.json.decode(stored.data.get(RECORD_FIELD, ""), type=ImageBackupRecord)
            if record.address == target.address:
                return record
    return ImageBackupRecord(address=target.address if target else "")


def is_current(view: View, image: LoadedImage) -> bool:
    """Return whether a pod or the current template of a workload uses the image."""
    return is_among(image, view.derived(WORKLOAD_KINDS, _workload_references))


def is_used(view: View, image: LoadedImage) -> bool:
    """Return whether the image is current, or a rollback needs it."""
    return is_current(view, image) or is_among(image, view.derived(_REVISIONS, _revision_references))


def is_named(image: LoadedImage, reference: str) -> bool:
    """Return whether a container's image refers to this image."""
    return is_among(image, _normalized([reference]))


def is_among(image: LoadedImage, references: set[str]) -> bool:
    return not references.isdisjoint((*image.spec.normalized_names, image.manifest_digest))


def _workload_references(view: View) -> set[str]:
    return _references(view, WORKLOAD_KINDS)


def _revision_references(view: View) -> set[str]:
    return _references(view, _REVISIONS)


def _references(view: View, kinds: Collection[str]) -> set[str]:
    return find_references(each.json for kind in kinds for each in view.stored_list(kind))


def find_references(encoded: Iterable[bytes]) -> set[str]:
    """Return full names and digests. Searching the encoded objects is faster than decoding them."""
    texts = {text for each in encoded for text in _REFERENCE.findall(each)}
    return _normalized(map(bytes.decode, texts))


def _normalized(references: Iterable[str]) -> set[str]:
    found = set()
    for text in references:
        with contextlib.suppress(InvalidImageName):
            found.add(text.partition("@")[2] or complete(text))
    return found


def is_missing(view: View, image: LoadedImage) -> bool:
    """Return whether every ready node has tried to fetch the image, and none has all of its blobs."""
    size_bytes = sum(blob.size_bytes for blob in set(image.spec.blobs))
    reports = {each.node: each for each in image.status.nodes}
    ready = [reports.get(node.metadata.name) for node in view.list(Node) if node.is_ready]
    tried = [each for each in ready if each is None or each.state != FAILED]
    return bool(tried) and all(each and each.state == FETCHING and each.bytes_received < size_bytes for each in tried)


def capable_nodes(view: View) -> tuple[str, ...]:
    """Return the ready nodes that can back up and restore images."""
    nodes = (node for node in view.list(Node) if node.is_ready)
    return tuple(node.metadata.name for node in nodes if RESTIC_FEATURE in node.status.declared_features)


def needed_jobs(view: View, now: dt.datetime) -> Iterator[ImageJob]:
    """Yield the restores, the backups and the prune that are due."""
    if read_target(view) is None or not (nodes := capable_nodes(view)):
        return
    record, may_write = read_image_record(view), read_ownership(view) == OWNED
    for image in view.list(LoadedImage):
        if (record.has_backup(image) or is_used(view, image)) and is_missing(view, image):
            # The node that it was uploaded to may have all blobs and not have said so yet.
            preferred = tuple(sorted(nodes, key=lambda node: node != image.spec.source))
            yield ImageJob("restore", preferred, image, is_current(view, image))
        holders = tuple(each.node for each in image.status.nodes if each.state == LOADED and each.node in nodes)
        if may_write and holders and not record.has_backup(image) and is_used(view, image):
            yield ImageJob("back up", holders, image)
    if may_write and record.pruned_at is not None and abs(now - record.pruned_at) >= _PRUNE_INTERVAL:
        yield ImageJob("prune", nodes)


def with_outcome(record: ImageBackupRecord, image: LoadedImage, error: str, now: dt.datetime) -> ImageBackupRecord:
    """Return the record after a backup or restore. Either proves that the target has the image if it succeeds."""
    before = record.images.get(image.manifest_digest) or ImageBackupState(last_used=now)
    state = msgspec.structs.replace(before, is_backed_up=before.is_backed_up or not error, error=error)
    images = {**record.images, image.manifest_digest: state}
    return msgspec.structs.replace(record, images=images, pruned_at=record.pruned_at or now)


def without_expired(view: View, record: ImageBackupRecord, now: dt.datetime, cutoff: dt.datetime) -> ImageBackupRecord:
    """Return the record with only the images that a prune must keep."""
    used = {image.manifest_digest for image in view.list(LoadedImage) if is_used(view, image)}
    images = {
        digest: msgspec.structs.replace(state, last_used=now) if digest in used else state
        for digest, state in record.images.items()
        if digest in used or state.last_used > cutoff
    }
    return msgspec.structs.replace(record, images=images, pruned_at=now)
