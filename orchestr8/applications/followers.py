"""Derive pods, cron jobs and workers from a Deployment, and keep them on its image, variables and limits. Pure.

A follower is a CronJob or Deployment with the label ``FOLLOWS``. Its pod template records which variables it has
inherited, so that those that the user has added, changed or removed there are kept.

A derived pod has none of the Deployment's persistent volumes, because a second writer could damage their data. It has
the image's files there, read-only, so that a write fails instead of vanishing with the pod.
"""

from __future__ import annotations

import copy
import hashlib
import json
import posixpath

import msgspec

from orchestr8.api.cluster.drain import DISPOSABLE_VOLUMES
from orchestr8.api.well_known import ARCHITECTURE_LABEL, FILL_FROM_IMAGE
from orchestr8.applications.image_volumes import mounts_by_path, persistent_mounts
from orchestr8.applications.images import IMAGE_ID
from orchestr8.applications.objects import Document, annotations_of, main_container, set_annotation
from orchestr8.applications.resource_limits import limits_of, set_limit, shared_limits
from orchestr8.applications.variables import VARIABLES_DIGEST

FOLLOWS = "orchestr8.io/follows"  # label: the name of a Deployment in the same namespace
FOLLOWER_KINDS = ("CronJob", "Deployment")
_INHERITED = "orchestr8.io/inherited"  # on a follower's pod template: _Inherited as JSON
VOLUME_ANNOTATIONS = (FILL_FROM_IMAGE, DISPOSABLE_VOLUMES)  # of a derived pod, for its read-only volumes
_READ_ONLY = "o8-read-only-"  # starts the names of those volumes
_POD_FIELDS = (
    *("automountServiceAccountToken", "dnsConfig", "dnsPolicy", "enableServiceLinks", "hostAliases", "hostUsers"),
    *("nodeSelector", "runtimeClassName", "securityContext", "serviceAccountName", "tolerations"),
)
_CONTAINER_FIELDS = ("resources", "securityContext", "workingDir")
_COPIED_VOLUMES = ("configMap", "downwardAPI", "emptyDir", "image", "projected", "secret")


class _Inherited(msgspec.Struct, omit_defaults=True):
    """The digest of all that a follower has inherited, and of each entry of the lists, by its key.

    Version 0.3 did not record the ``read_only`` paths, and does not count them in ``version``.
    """

    version: str = ""
    entries: dict[str, str] = {}
    read_only: list[str] | None = None
    limits: dict[str, str] = {}


def derived_template(deployment: Document, name: str) -> Document:
    """Return a pod template with one container, ``name``, that has the Deployment's image, variables and settings.

    It has no command, and none of the labels, ports and probes that attract requests.
    """
    pod, main = deployment["spec"]["template"]["spec"], main_container(deployment)
    volumes = {each["name"]: each for each in pod.get("volumes", ()) if each.keys() & _COPIED_VOLUMES}
    container = {"name": name, **{field: main[field] for field in _CONTAINER_FIELDS if main.get(field)}}
    spec = {"containers": [container], **{field: pod[field] for field in _POD_FIELDS if field in pod}}
    if mounts := [each for each in main.get("volumeMounts", ()) if each["name"] in volumes]:
        container["volumeMounts"] = mounts
        spec["volumes"] = [volumes[each] for each in dict.fromkeys(mount["name"] for mount in mounts)]
    template = copy.deepcopy({"metadata": {}, "spec": spec})
    _inherit(template, deployment)
    return template


def updated_follower(follower: Document, deployment: Document) -> Document:
    """Return the follower with the Deployment's image and variables. It is unchanged if it has inherited them."""
    result = copy.deepcopy(follower)
    _inherit(_template_of(result), deployment)
    return result


def is_up_to_date(follower: Document, deployment: Document) -> bool:
    """A worker of version 0.3 gets its read-only paths with the next change, so that an upgrade restarts nothing."""
    earlier, wanted = (_record_of(_template_of(each)) for each in (follower, updated_follower(follower, deployment)))
    if earlier.read_only is None and follower["kind"] == "Deployment":
        return earlier.version == wanted.version
    return earlier == wanted


def _template_of(follower: Document) -> Document:
    template: Document = follower["spec"].get("jobTemplate", follower)["spec"]["template"]
    return template


def _record_of(template: Document) -> _Inherited:
    try:
        return msgspec.json.decode(annotations_of(template).get(_INHERITED, ""), type=_Inherited)
    except msgspec.DecodeError:
        return _Inherited()


def _inherit(template: Document, deployment: Document) -> None:
    source, main = deployment["spec"]["template"], main_container(deployment)
    pod, container = template["spec"], template["spec"]["containers"][0]
    image = {field: main[field] for field in ("image", "imagePullPolicy") if field in main}
    architecture = source["spec"].get("nodeSelector", {}).get(ARCHITECTURE_LABEL)
    records = {name: annotations_of(source).get(name, "") for name in (IMAGE_ID, VARIABLES_DIGEST)}
    lists = {"env": (container, main), "envFrom": (container, main), "imagePullSecrets": (pod, source["spec"])}
    offered = {field: _by_key(field, owner) for field, (_, owner) in lists.items()}
    limits = shared_limits(deployment)
    earlier, version = _record_of(template), _digest([image, architecture, records, offered, *limits.items()])
    paths = _data_paths(source["spec"], main)
    if (earlier.version, earlier.read_only or []) == (version, paths):
        return
    _make_read_only(template, paths)
    container.update(image)
    for resource in sorted({*limits, *earlier.limits}):
        if limits_of(container).get(resource) == earlier.limits.get(resource):
            set_limit(container, resource, limits.get(resource, ""))
    if architecture:
        pod["nodeSelector"] = pod.get("nodeSelector", {}) | {ARCHITECTURE_LABEL: architecture}
    for field, (owner, _) in lists.items():
        current = _by_key(field, owner)
        own = {key: each for key, each in current.items() if earlier.entries.get(key) != _digest(each)}
        wanted = {key: each for key, each in offered[field].items() if key in current or key not in earlier.entries}
        owner.pop(field, None)
        if merged := wanted | own:
            owner[field] = copy.deepcopy(list(merged.values()))
    entries = {key: _digest(each) for by_key in offered.values() for key, each in by_key.items()}
    record = msgspec.json.encode(_Inherited(version, entries, paths, limits)).decode()
    for name, value in (records | {_INHERITED: record}).items():
        set_annotation(template, name, value)


def _data_paths(pod: Document, main: Document) -> list[str]:
    """A host path without a type may be a file, such as a socket, over which no directory can be mounted."""
    on_host = (each for each in pod.get("volumes", ()) if "hostPath" in each)
    files = {each["name"] for each in on_host if not each["hostPath"].get("type", "").startswith("Directory")}
    mounts = persistent_mounts(pod, main).items()
    return sorted(path for path, each in mounts if not each.get("readOnly") and each["name"] not in files)


def _make_read_only(template: Document, paths: list[str]) -> None:
    """Replace the read-only mounts. The user may have mounted a volume of their own at such a path."""

    def is_own(name: str) -> bool:
        return not name.startswith(_READ_ONLY)

    pod, container = template["spec"], template["spec"]["containers"][0]
    mounts = {path: each for path, each in mounts_by_path(container).items() if is_own(each["name"])}
    names: dict[str, str] = {}
    for path in (each for each in paths if each not in mounts):
        # The runtime could not create a mount point inside a read-only volume, but the node creates a sub-path.
        parent = next((each for each in names if path.startswith(f"{each}/")), path)
        mount = {
            "name": names.setdefault(parent, f"{_READ_ONLY}{_digest(parent)}"),
            "mountPath": path,
            "readOnly": True,
        }
        mounts[path] = mount if parent == path else mount | {"subPath": posixpath.relpath(path, parent)}
    volumes = [each for each in pod.get("volumes", ()) if is_own(each["name"])]
    volumes += ({"name": each, "emptyDir": {}} for each in names.values())
    for owner, field, items in ((container, "volumeMounts", [*mounts.values()]), (pod, "volumes", volumes)):
        owner.pop(field, None)
        if items:
            owner[field] = items
    for annotation in VOLUME_ANNOTATIONS:
        own = filter(is_own, annotations_of(template).get(annotation, "").split(","))
        set_annotation(template, annotation, ",".join(filter(None, (*own, *names.values()))))


def _by_key(field: str, owner: Document) -> dict[str, Document]:
    return {each["name"] if field == "env" else f"{field}={_digest(each)}": each for each in owner.get(field, ())}


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:10]
