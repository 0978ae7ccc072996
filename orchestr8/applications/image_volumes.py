"""Give each VOLUME of a single container's image a persistent volume, unless its path is declared ephemeral. Pure.

The runtime puts an anonymous volume at every VOLUME without a mount at exactly that path, even inside another mount,
and deletes it with the container.
"""

from __future__ import annotations

import hashlib
import json
import posixpath
import re
from collections.abc import Collection, Iterable, Mapping
from shlex import quote

import msgspec

from orchestr8.applications.objects import (
    APPLICATION_LABEL,
    ApplicationVolume,
    Document,
    annotations_of,
    main_container,
    set_annotation,
)
from orchestr8.errors import Conflict

# Annotations of a Deployment, as JSON lists. They are not in the pod template, so changing them restarts nothing.
EPHEMERAL_PATHS = "orchestr8.io/ephemeral-paths"
_DECLARED_PATHS = "orchestr8.io/image-volumes"
PERSISTENT_SOURCES = frozenset(("persistentVolumeClaim", "hostPath", "nfs"))
_NAME_CHARS = 50


def volume_paths(written: Iterable[str]) -> list[str]:
    """Return an image's VOLUME paths in the form of mount targets, with parent directories first."""
    return sorted({posixpath.normpath(f"/{each.lstrip('/')}") for each in written} - {"/"})


def ephemeral_paths(deployment: Document) -> list[str]:
    """Return the paths for which the user has declined a claim."""
    return _recorded(deployment, EPHEMERAL_PATHS)


def declared_paths(deployment: Document) -> list[str]:
    """Return the VOLUME paths of the image that was last released. Version 0.3 did not record them."""
    return _recorded(deployment, _DECLARED_PATHS)


def record_paths(deployment: Document, declared: Iterable[str], ephemeral: Iterable[str]) -> None:
    """A path with a mount is no longer ephemeral."""
    declined = {*volume_paths(ephemeral)} - mounts_by_path(main_container(deployment)).keys()
    for name, paths in ((_DECLARED_PATHS, volume_paths(declared)), (EPHEMERAL_PATHS, sorted(declined))):
        set_annotation(deployment, name, json.dumps(paths) if paths else "")


def _recorded(deployment: Document, name: str) -> list[str]:
    try:
        return volume_paths(msgspec.json.decode(annotations_of(deployment).get(name, "[]"), type=list[str]))
    except msgspec.DecodeError:
        return []


def mounts_by_path(container: Document) -> dict[str, Document]:
    return {posixpath.normpath(f"/{each['mountPath'].lstrip('/')}"): each for each in container.get("volumeMounts", ())}


def persistent_mounts(pod_spec: Document, container: Document) -> dict[str, Document]:
    """Return the container's mounts whose files outlive the pod, by path."""
    names = {each["name"] for each in pod_spec.get("volumes", ()) if each.keys() & PERSISTENT_SOURCES}
    return {path: each for path, each in mounts_by_path(container).items() if each["name"] in names}


def unclaimed_paths(deployment: Document) -> list[str]:
    covered = {*mounts_by_path(main_container(deployment)), *ephemeral_paths(deployment)}
    return [each for each in declared_paths(deployment) if each not in covered]


def enclosing_mount(deployment: Document, path: str) -> Document | None:
    """Return a mount of the directory that a persistent volume at a parent path has for ``path``, if there is one.

    A new claim would hide the files that an image without this VOLUME has written there.
    """
    container = main_container(deployment)
    parent = max((each for each in mounts_by_path(container) if path.startswith(f"{each}/")), default="")
    mount = persistent_mounts(deployment["spec"]["template"]["spec"], container).get(parent)
    if mount is None or "subPathExpr" in mount or mount.get("readOnly"):
        return None
    below = posixpath.join(mount.get("subPath", ""), posixpath.relpath(path, parent))
    return {"name": mount["name"], "mountPath": path, "subPath": below}


def candidate_names(application: str, path: str) -> tuple[str, str]:
    """Return the volume's usual name, and the one to use if that is taken."""
    plain = re.sub(r"[^a-z0-9]+", "-", path.lower())[-_NAME_CHARS:].strip("-") or "volume"
    return plain, f"{plain}-{hashlib.sha256(f'{application} {path}'.encode()).hexdigest()[:6]}"


def choose_volume(application: str, path: str, claims: Mapping[str, Document], used: Collection[str]) -> str:
    """Return the name of the volume for a path, which is the same after the application was deleted.

    ``claims`` has the existing claims of the candidates, and ``used`` the names of the pod's volumes.
    """
    plain, unique = candidate_names(application, path)
    is_foreign = plain in claims and claims[plain]["metadata"].get("labels", {}).get(APPLICATION_LABEL) != application
    return unique if unique in claims or plain in used or is_foreign else plain


def check_new_volume(volume: ApplicationVolume, deployment: Document, before: Document | None) -> None:
    """Raise Conflict unless the planned Deployment can get this volume for a VOLUME without the user's decision."""
    path, replicas = volume.path, deployment["spec"].get("replicas", 1)
    if replicas > 1:
        raise Conflict(
            f"the image keeps data in its VOLUME {path}, which {replicas} pods cannot share. Pass --replicas 1, or, "
            f"if those files may be lost, --ephemeral-path {path}"
        )
    mounts = persistent_mounts(deployment["spec"]["template"]["spec"], main_container(deployment))
    if before and path in persistent_mounts(before["spec"]["template"]["spec"], main_container(before)):
        raise Conflict(
            f"the image that would run has its VOLUME at {path}, so it would start without the volume that moves "
            "away. To release a newer image instead, add --again. If it needs no data there, add --ephemeral-path "
            f"{quote(path)}"
        )
    for old in declared_paths(before) if before else ():
        if old in mounts and old not in declared_paths(deployment):
            raise Conflict(
                f"the image has moved its VOLUME from {old} to {path}, so it would start without its data. To move "
                f"the data, deploy it with --again --volume {mounts[old]['name']}:{path}. To start with an empty "
                f"volume, deploy it with --again --volume {volume.name}:{path}"
            )
