"""Decide which tags `deploy --every` follows, and pin workloads to their digests. Pure."""

from __future__ import annotations

import copy
import datetime as dt
import re
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from orchestr8.api.application import FollowedImage
from orchestr8.applications.databases.objects import ENGINE_LABEL
from orchestr8.applications.objects import Document, annotations_of, set_annotation
from orchestr8.applications.plan import WORKLOAD_KINDS, images_of, object_key
from orchestr8.applications.update_labels import update_mode

PINNED_IMAGES = "orchestr8.io/pinned-images"  # on a pod template: the digests that an update chose, and not the user
_SEEN_MAX = 20
_POSTGRES = r"postgres(ql)?|postgis|pgvector|pgvecto-rs|timescaledb(-ha)?"
# For the names of database servers, the tags that stay within a major version. For some, that has two numbers.
_MAJOR_TAGS = {
    _POSTGRES: r"^\d\d|pg\d\d",
    r"mariadb|mysql|percona(-server)?|mongo(db)?": r"^\d+\.\d",
    r"redis|valkey|couchdb|influxdb|cassandra|neo4j|clickhouse-server|elasticsearch|opensearch": r"^v?\d",
}


def major_tag_pattern(workload: Document, image: str) -> str:
    """Return the pattern that the tag of a database server must contain, or "" for any other image."""
    name = workload["metadata"].get("labels", {}).get(ENGINE_LABEL) or image.rpartition("/")[2].partition(":")[0]
    return next((tags for names, tags in _MAJOR_TAGS.items() if re.fullmatch(names, name)), "")


def runs_postgres(workload: Document, container: Document) -> bool:
    """Also recognize a derived image with another name, by the place of its data."""
    paths = [each["mountPath"] for each in container.get("volumeMounts", ())]
    has_data = any(each.startswith(("/var/lib/postgresql", "/bitnami/postgresql")) for each in paths)
    has_data |= any(each["name"] == "PGDATA" for each in container.get("env", ()))
    return has_data or major_tag_pattern(workload, container["image"].partition("@")[0]) == _MAJOR_TAGS[_POSTGRES]


def own_labels(workload: Document) -> Mapping[str, str]:
    """Return what may hold the labels of update_labels.py: a Compose service's, or those that a user has added."""
    template = workload["spec"]["template"]
    return {**annotations_of(workload), **template.get("metadata", {}).get("labels", {}), **annotations_of(template)}


def with_update(workload: Document, images: Mapping[str, str]) -> Document:
    """Return the workload after an automatic update. It may share a tag with others, but be excluded itself."""
    return with_pins(workload, images if _gets_updates(workload) else {})


def _gets_updates(workload: Document) -> bool:
    return update_mode(own_labels(workload)) == "release"


def with_newest(image: FollowedImage, digests: Sequence[str], used: Collection[str], now: dt.datetime) -> FollowedImage:
    """Record a registry's answer. ``digests`` name one image, and ``used`` are those of the pods and revisions."""
    if not {*used, *image.seen}.isdisjoint(digests):
        return with_seen(image, digests[0])
    since = min(image.since, now) if image.since and image.waiting == digests[0] else now
    return replace(image, waiting=digests[0], since=since, error="")


def with_seen(image: FollowedImage, digest: str) -> FollowedImage:
    return FollowedImage(image.name, seen=tuple(dict.fromkeys((digest, *image.seen)))[:_SEEN_MAX])


def pinned_images(objects: Iterable[Document]) -> dict[str, str]:
    """Return the images that updates have given to the workloads, by tag."""
    return {
        image.partition("@")[0]: image
        for each in objects
        if each["kind"] in WORKLOAD_KINDS
        for image in images_of(each)
        if image in annotations_of(each["spec"]["template"]).get(PINNED_IMAGES, "").split()
    }


def with_pins(workload: Document, images: Mapping[str, str]) -> Document:
    """Return the workload with the image that ``images`` has for each tag. A digest that the user has written stays."""
    pins = pinned_images([workload])
    result = copy.deepcopy(workload)
    for container in result["spec"]["template"]["spec"]["containers"]:
        tag = container["image"].partition("@")[0]
        if tag in images and container["image"] in (tag, *pinned_images([workload]).values()):
            container["image"] = pins[tag] = images[tag]
            set_annotation(result["spec"]["template"], PINNED_IMAGES, " ".join(sorted(pins.values())))
    return result


class RunningPins:
    """The digests that a project's ``live`` objects run. ``others`` apply to the remaining tags."""

    def __init__(self, live: Iterable[Document], others: Mapping[str, str]) -> None:
        self._servers = {object_key(each): each for each in live if each["kind"] in WORKLOAD_KINDS}
        self._others, self._shared = others, pinned_images(sorted(self._servers.values(), key=_gets_updates))

    def apply(self, workload: Document) -> Document:
        """A service that is excluded from updates must not get the digest of another one with its tag."""
        own = pinned_images(filter(None, [self._servers.get(object_key(workload))]))
        pins = {**self._others, **(self._shared if _gets_updates(workload) else {}), **own}
        return with_pins(workload, pins) if pins else workload


def pin_workloads(objects: Iterable[Document], images: Mapping[str, str]) -> list[Document]:
    return [with_pins(each, images) if images and each["kind"] in WORKLOAD_KINDS else each for each in objects]
