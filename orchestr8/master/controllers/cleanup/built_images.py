"""Delete finished build pods, and built images that no workload or revision has referred to for a week. Pure.

A private image also stops belonging to a deleted namespace, so that a new namespace of that name does not get it.
The image keeps the namespace's UID, for a revert of the deletion (history/namespace_images.py).
Images that an operator loaded do not have the build label and are never deleted.
"""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from orchestr8 import limits
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.images.builds import BUILD_LABEL, PAUSE_IMAGE, REQUESTED_AT
from orchestr8.api.images.loaded_image import FORMER_OWNERS, PRIVATE_TO, LoadedImage
from orchestr8.api.meta import with_metadata
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import CLONE_OF
from orchestr8.master.controllers import Moment
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Remove, Update
from orchestr8.store.view import Change, View

_ALL_IMAGES = Key("LoadedImage", "", "")
_WORKLOADS = ("Pod", "PodTemplate", "Deployment", "StatefulSet", "DaemonSet", "ReplicationController", "Job", "CronJob")
_REVISIONS = ("ReplicaSet", "ControllerRevision")
# If the tag were required, a long text without one would be scanned again from each "localhost/" in it.
_IMAGE_NAME = re.compile(rb"localhost/[\w./-]+(?::[\w.-]+)?")
_CHECK_INTERVAL = timedelta(minutes=10)
_UNUSED_SINCE = "orchestr8.io/unused-since"


def decide(view: View, key: Key, now: Moment) -> Plan:
    """Reconcile one build pod, or all built images."""
    if key != _ALL_IMAGES:
        pod = view.get(Pod, key.namespace, key.name)
        return Plan((Remove(pod),)) if pod is not None and _is_finished_build(pod) else NOTHING
    images = view.list(LoadedImage)
    built = [each for each in images if BUILD_LABEL in each.metadata.labels]
    if not built and not any(each.namespaces for each in images):
        return NOTHING
    cutoff = now.wall - timedelta(seconds=limits.BUILT_IMAGE_KEEP_SECONDS)
    old = [each for each in built if last_requested(each, now.wall) < cutoff]
    used = _images_in_use(view) if old else set()
    unused = {each.metadata.name for each in old if used.isdisjoint(each.spec.names)}
    marked = [each for each in old if each.metadata.name in unused and _UNUSED_SINCE in each.metadata.annotations]
    expired = list(_expired(marked, now))
    changed = (
        _without_deleted_namespaces(view, each) or _with_mark(each, now, is_unused=each.metadata.name in unused)
        for each in images
        if each not in expired
    )
    return Plan((*map(Remove, expired), *map(Update, filter(None, changed))), wake_at=now.wall + _CHECK_INTERVAL)


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key.kind == _ALL_IMAGES.kind:
        if change.before is None:
            yield _ALL_IMAGES
    elif change.key.kind == "Namespace":
        if not _is_live(view, change.key.name):
            yield _ALL_IMAGES
    elif change.after is not None and BUILD_LABEL.encode() in change.after.json:
        yield change.key


def all_keys(view: View) -> Iterable[Key]:
    return (_ALL_IMAGES, *(each.key for each in view.stored_list("Pod") if BUILD_LABEL.encode() in each.json))


def _expired(unused: Iterable[LoadedImage], now: Moment) -> Iterator[LoadedImage]:
    """A rewind may need an unused image, but such images must leave a namespace room for new builds."""
    counts = Counter[str]()
    for image in sorted(unused, key=lambda each: _noted_time(each, _UNUSED_SINCE, now.wall), reverse=True):
        counts[owners := image.metadata.annotations.get(PRIVATE_TO, "")] += 1
        seconds = (now.wall - now.skipped - _noted_time(image, _UNUSED_SINCE, now.wall)).total_seconds()
        if seconds > limits.REWIND_SECONDS or counts[owners] > limits.BUILT_IMAGES // 2:
            yield image


def _with_mark(image: LoadedImage, now: Moment, *, is_unused: bool) -> LoadedImage | None:
    annotations = dict(image.metadata.annotations)
    if (annotations.pop(_UNUSED_SINCE, None) is not None) == is_unused:
        return None
    return with_metadata(image, annotations=annotations | ({_UNUSED_SINCE: now.wall.isoformat()} if is_unused else {}))


def _without_deleted_namespaces(view: View, image: LoadedImage) -> LoadedImage | None:
    live = {name for name in image.namespaces or () if _is_live(view, name)}
    if image.namespaces is None or live == image.namespaces:
        return None
    annotations = {**image.metadata.annotations, PRIVATE_TO: ",".join(sorted(live))}
    leaving = (each.metadata for name in image.namespaces - live if (each := view.get(Namespace, "", name)))
    # Copies are left out, because an image outlives any number of previews.
    if uids := image.former_owners | {each.uid for each in leaving if CLONE_OF not in each.annotations}:
        annotations[FORMER_OWNERS] = " ".join(sorted(uids))
    return with_metadata(image, annotations=annotations)


def _is_live(view: View, name: str) -> bool:
    namespace = view.get(Namespace, "", name)
    return namespace is not None and namespace.metadata.deletion_timestamp is None


def _is_finished_build(pod: Pod) -> bool:
    return BUILD_LABEL in pod.metadata.labels and pod.has_finished and pod.spec.containers[0].image == PAUSE_IMAGE


def last_requested(image: LoadedImage, now: datetime) -> datetime:
    return _noted_time(image, REQUESTED_AT, now)


def _noted_time(image: LoadedImage, annotation: str, now: datetime) -> datetime:
    created = image.metadata.creation_timestamp or now
    with contextlib.suppress(ValueError, TypeError):
        return max(created, datetime.fromisoformat(image.metadata.annotations.get(annotation, "")))
    return created


def _images_in_use(view: View) -> set[str]:
    """Search the encoded objects, which is faster than decoding them and also finds image volumes."""
    objects = (each for kind in (*_WORKLOADS, *_REVISIONS) for each in view.stored_list(kind))
    return {name.decode() for each in objects for name in _IMAGE_NAME.findall(each.json)}
