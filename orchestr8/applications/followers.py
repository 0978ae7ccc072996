"""Derive pods, cron jobs and workers from a Deployment, and keep them on its image and variables. Pure.

A follower is a CronJob or Deployment with the label ``FOLLOWS``. Its pod template records which variables it has
inherited, so that those that the user has added, changed or removed there are kept.
"""

from __future__ import annotations

import contextlib
import copy
import hashlib
import json

import msgspec

from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.applications.images import IMAGE_ID
from orchestr8.applications.objects import Document, annotations_of, main_container, set_annotation
from orchestr8.applications.variables import VARIABLES_DIGEST

FOLLOWS = "orchestr8.io/follows"  # label: the name of a Deployment in the same namespace
FOLLOWER_KINDS = ("CronJob", "Deployment")
_INHERITED = "orchestr8.io/inherited"  # on a follower's pod template: _Inherited as JSON
_POD_FIELDS = (
    *("automountServiceAccountToken", "dnsConfig", "dnsPolicy", "enableServiceLinks", "hostAliases", "hostUsers"),
    *("nodeSelector", "runtimeClassName", "securityContext", "serviceAccountName", "tolerations"),
)
_CONTAINER_FIELDS = ("resources", "securityContext", "workingDir")
_COPIED_VOLUMES = ("configMap", "downwardAPI", "emptyDir", "image", "projected", "secret")


class _Inherited(msgspec.Struct):
    """The digest of all that a follower has inherited, and of each entry of the lists, by its key."""

    version: str = ""
    entries: dict[str, str] = {}


def derived_template(deployment: Document, name: str) -> Document:
    """Return a pod template with one container, ``name``, that has the Deployment's image, variables and settings.

    It has no command, and none of the labels, ports and probes that attract requests. It has no persistent volumes,
    because a second writer could damage their data.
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


def omitted_mounts(deployment: Document) -> list[str]:
    """Return the paths at which the Deployment has a volume and a derived pod has none."""
    kept = derived_template(deployment, "derived")["spec"]["containers"][0].get("volumeMounts", ())
    return [each["mountPath"] for each in main_container(deployment).get("volumeMounts", ()) if each not in kept]


def updated_follower(follower: Document, deployment: Document) -> Document:
    """Return the follower with the Deployment's image and variables. It is unchanged if it has inherited them."""
    result = copy.deepcopy(follower)
    spec = result["spec"]["jobTemplate"]["spec"] if result["kind"] == "CronJob" else result["spec"]
    _inherit(spec["template"], deployment)
    return result


def _inherit(template: Document, deployment: Document) -> None:
    source, main = deployment["spec"]["template"], main_container(deployment)
    pod, container = template["spec"], template["spec"]["containers"][0]
    image = {field: main[field] for field in ("image", "imagePullPolicy") if field in main}
    architecture = source["spec"].get("nodeSelector", {}).get(ARCHITECTURE_LABEL)
    records = {name: annotations_of(source).get(name, "") for name in (IMAGE_ID, VARIABLES_DIGEST)}
    lists = {"env": (container, main), "envFrom": (container, main), "imagePullSecrets": (pod, source["spec"])}
    offered = {field: _by_key(field, owner) for field, (_, owner) in lists.items()}
    earlier, version = _Inherited(), _digest([image, architecture, records, offered])
    with contextlib.suppress(msgspec.DecodeError):
        earlier = msgspec.json.decode(annotations_of(template).get(_INHERITED, ""), type=_Inherited)
    if earlier.version == version:
        return
    container.update(image)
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
    for name, value in (records | {_INHERITED: msgspec.json.encode(_Inherited(version, entries)).decode()}).items():
        set_annotation(template, name, value)


def _by_key(field: str, owner: Document) -> dict[str, Document]:
    return {each["name"] if field == "env" else f"{field}={_digest(each)}": each for each in owner.get(field, ())}


def _digest(value: object) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:10]
