"""Chooses the built image to delete when a node needs disk space. Pure.

The revisions that use the image are deleted with it, so that no client can roll back to pods that could never start.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Iterator

import msgspec

from orchestr8 import limits
from orchestr8.api import operation
from orchestr8.api.encoding import codec
from orchestr8.api.images.builds import BUILD_LABEL
from orchestr8.api.images.loaded_image import ImageBlob, LoadedImage
from orchestr8.api.meta import Object, controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import DEPLOYMENT_REVISION, HAS_SERVED
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.api.workloads.revision_list import RELEASE_OUTCOME
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.controllers.cleanup.built_images import last_requested
from orchestr8.master.volume_rules.image_backups import WORKLOAD_KINDS, find_references, is_among
from orchestr8.rpc.methods.nodes import ReclaimParams
from orchestr8.store.view import View

_NEW_BUILD_KEPT = dt.timedelta(hours=6)  # its workload may not exist yet
_WORTH_A_ROLLBACK_BYTES = 4 * limits.MIB


class RollbackRevision(msgspec.Struct, frozen=True):
    """A ReplicaSet without pods, or a ControllerRevision."""

    obj: Object
    owner: Object
    number: int
    references: set[str]

    def rank(self) -> tuple[bool, bool, int]:
        """Sort the revision that a rollback would choose last. It skips those that were undone or never served."""
        annotations = self.obj.metadata.annotations
        was_undone = annotations.get(RELEASE_OUTCOME, "").startswith(f"{self.number}:")
        return not was_undone, HAS_SERVED in annotations, self.number

    def goes_with(self, deleted: RollbackRevision) -> bool:
        """Older ReplicaSets go too, because a gap would let a project's services roll back to different releases."""
        is_sibling = isinstance(self.obj, ReplicaSet) and self.owner.metadata.uid == deleted.owner.metadata.uid
        return self is deleted or (is_sibling and self.number < deleted.number and self.rank() < deleted.rank())

    def describe(self) -> str:
        return f"{self.owner.kind.lower()}/{self.owner.metadata.name} to revision {self.number}"


def choose_old_build(
    view: View, request: ReclaimParams, now: dt.datetime
) -> tuple[LoadedImage, list[RollbackRevision]] | None:
    """Return an image with its revisions. Images without a revision go first, and previous versions last."""
    images = sorted(view.list(LoadedImage), key=lambda each: last_requested(each, now))
    revisions = list(_list_revisions(view))
    current = _current_references(view, revisions)
    users = {each.metadata.name: [r for r in revisions if is_among(each, r.references)] for each in images}
    newest = {_repository(each): each for each in images}
    earlier = (each for each in sorted(revisions, key=RollbackRevision.rank) if not each.references <= current)
    previous = {each.owner.metadata.uid: each for each in earlier}
    active = unfinished_requests(view)
    in_progress = b"".join(codec.encode(each.obj) for each in active)  # a release's output names its images
    may_undo = {each.namespace for each in active if each.status.committed}
    rewound = {each.namespace for each in active if each.spec.type == operation.REWIND}

    def is_previous(image: LoadedImage) -> bool:
        return any(previous.get(each.owner.metadata.uid) is each for each in users[image.metadata.name])

    def is_needed(image: LoadedImage) -> bool:
        if BUILD_LABEL not in image.metadata.labels or image.metadata.finalizers or is_among(image, current):
            return True
        if any(name.encode() in in_progress for name in image.spec.names) or rewound.intersection(
            image.namespaces or ()
        ):
            return True
        if not (own := users[image.metadata.name]):
            is_new = newest[_repository(image)] is image and now - last_requested(image, now) < _NEW_BUILD_KEPT
            return is_new and image.namespaces != frozenset()
        if is_previous(image):
            return request.urgency != "pressure" or any(each.obj.metadata.namespace in may_undo for each in own)
        return request.urgency == "budget"

    shared = _blobs_of(filter(is_needed, images))
    spare = [each for each in images if not is_needed(each)]
    if request.urgency == "budget" and _total_bytes(_blobs_of(spare) - shared) <= request.budget_bytes:
        return None
    for image in sorted(spare, key=lambda each: (bool(users[each.metadata.name]), is_previous(each))):
        if (
            not (own := users[image.metadata.name])
            or _total_bytes(set(image.spec.blobs) - shared) >= _WORTH_A_ROLLBACK_BYTES
        ):
            return image, [each for each in revisions if any(each.goes_with(other) for other in own)]
    return None


def _list_revisions(view: View) -> Iterator[RollbackRevision]:
    for stored in (*view.stored_list("ReplicaSet"), *view.stored_list("ControllerRevision")):
        obj, reference = stored.obj, controller_of(stored.obj)
        owner = view.stored(reference.kind, obj.metadata.namespace, reference.name) if reference else None
        if owner is None or obj.metadata.finalizers or (isinstance(obj, ReplicaSet) and obj.spec.replicas != 0):
            continue
        number = str(getattr(obj, "revision", obj.metadata.annotations.get(DEPLOYMENT_REVISION)))[:20]
        yield RollbackRevision(obj, owner.obj, int(number) if number.isdecimal() else 0, find_references([stored.json]))


def _current_references(view: View, revisions: list[RollbackRevision]) -> set[str]:
    """Return the images that run or may start. An evicted pod has no containers, but its object can stay for months."""
    ignored = {each.obj.metadata.uid for each in revisions}
    ignored |= {each.metadata.uid for each in view.list(Pod) if each.has_finished and each.status.reason == "Evicted"}
    kinds = (*WORKLOAD_KINDS, "PodTemplate", "ReplicaSet", "ControllerRevision")
    objects = (each for kind in kinds for each in view.stored_list(kind))
    return find_references(each.json for each in objects if each.obj.metadata.uid not in ignored)


def _repository(image: LoadedImage) -> str:
    return image.spec.names[0].rpartition(":")[0]


def _blobs_of(images: Iterable[LoadedImage]) -> set[ImageBlob]:
    return {blob for each in images for blob in each.spec.blobs}


def _total_bytes(blobs: set[ImageBlob]) -> int:
    return sum(each.size_bytes for each in blobs)
