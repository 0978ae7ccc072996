"""The effect of a rollback on an application's later deployments. Pure.

A rollback restores a revision's pod template and annotations. Some annotations describe how to deploy rather than the
revision, so they must stay: otherwise the next deployment would skip its migration, or run one that was removed.
Volumes and databases stay too, or the restored version would run without its data.
"""

from __future__ import annotations

import copy
import zlib
from collections.abc import Iterator

from orchestr8.api.well_known import FILL_FROM_IMAGE
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.api.workloads.sleep import SLEEP_AFTER
from orchestr8.applications.boundary import application_of
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.edited_objects import unmount
from orchestr8.applications.image_volumes import EPHEMERAL_PATHS, ephemeral_paths, mounts_by_path, persistent_mounts
from orchestr8.applications.objects import (
    CALLS,
    DATABASE_URL,
    PORT_NAME,
    REHEARSE,
    REHEARSE_PATHS,
    ROLLING_UPDATE,
    Document,
    annotations_of,
    main_container,
    set_annotation,
)
from orchestr8.applications.origin import DEPLOYED_FROM
from orchestr8.applications.release_request import RELEASE_COMMAND
from orchestr8.applications.resource_limits import limits_of, shared_limits
from orchestr8.applications.update import writable_volumes
from orchestr8.applications.variables import ENV_FILES, OWN_SECRET, keep_env_files, remembered_env_files

_KEPT_OPTIONS = (RELEASE_COMMAND, DEPLOYED_FROM, REHEARSE, REHEARSE_PATHS, CALLS, EPHEMERAL_PATHS, SLEEP_AFTER)
DEPLOY_OPTIONS = (*_KEPT_OPTIONS, ENV_FILES)


def keep_deploy_options(restored: Document, before: Document) -> None:
    """Give the restored Deployment the options that it had before the rollback."""
    for name in _KEPT_OPTIONS:
        set_annotation(restored, name, annotations_of(before).get(name, ""))
    keep_env_files(restored, before)


def keep_data(restored: Document, before: Document) -> None:
    """Give the restored Deployment the volumes and databases that it had before the rollback."""
    labels = before["metadata"].get("labels") or {}
    if DATABASE_LABEL in labels:  # each major version has its own claim
        return
    template, present = restored["spec"]["template"], before["spec"]["template"]
    containers = {each["name"]: each for each in template["spec"]["containers"]}
    for old in present["spec"]["containers"]:
        if (container := containers.get(old["name"])) is not None:
            _keep_volumes(template, container, present, old)
            for variable in old.get("env", ()):
                if variable.get("valueFrom", {}).get("secretKeyRef", {}).get("key") == DATABASE_URL:
                    env = {each["name"]: each for each in container.get("env", ())}
                    container["env"] = [*(env | {variable["name"]: variable}).values()]
    unmount(restored, persistent_mounts(template["spec"], main_container(restored)).keys() & ephemeral_paths(before))
    if writable_volumes(template["spec"]) and restored["spec"].get("strategy") == ROLLING_UPDATE:
        restored["spec"]["strategy"] = {"type": "Recreate"}  # the revision has brought a volume back


def restored_template(workload: Document, revision: Revision) -> Document:
    """Return the pod template that a workload gets in a rollback to this revision."""
    restored = copy.deepcopy(workload | {"spec": workload["spec"] | {"template": revision.template}})
    if workload["kind"] == "Deployment" and application_of(workload["metadata"].get("labels") or {}):
        keep_data(restored, workload)
    return dict(restored["spec"]["template"])


def _keep_volumes(template: Document, container: Document, present: Document, old: Document) -> None:
    """A volume that has moved returns to the path at which the restored version expects it."""
    pod, kept = template["spec"], persistent_mounts(present["spec"], old)
    mounts = mounts_by_path(container)
    elsewhere = [_data_of(pod, each) for path, each in persistent_mounts(pod, container).items() if path not in kept]
    for path, mount in kept.items():
        data = source, _ = _data_of(present["spec"], mount)
        if (_data_of(pod, mounts[path]) == data) if path in mounts else (data in elsewhere):
            continue
        if path in mounts:  # under a new name, `apply` would never remove the volume that takes this one's place
            container["volumeMounts"] = [each for at, each in mounts.items() if at != path]
            _drop_volumes(pod, {mounts[path]["name"]})
        volumes = pod.setdefault("volumes", [])
        name = next((each["name"] for each in volumes if each == {"name": each["name"], **source}), "")
        if not name:
            name = mount["name"]
            while any(each["name"] == name for each in volumes):
                name = f"{name[:50]}-{zlib.crc32(name.encode()):08x}"
            volumes.append({"name": name, **source})
        mounts[path] = mount | {"name": name}
        container["volumeMounts"] = [*mounts.values()]
        filled = [*filter(None, annotations_of(template).get(FILL_FROM_IMAGE, "").split(","))]
        if mount["name"] in annotations_of(present).get(FILL_FROM_IMAGE, "").split(",") and name not in filled:
            set_annotation(template, FILL_FROM_IMAGE, ",".join((*filled, name)))
        if "hostPath" in source:  # only the placement ties the pod to the directory's node
            pod.update(
                {field: present["spec"][field] for field in ("nodeSelector", "affinity") if field in present["spec"]}
            )


def _drop_volumes(pod: Document, names: set[str]) -> None:
    """Remove those of the volumes that no container mounts."""
    unused = names - _mounted_names(pod)
    pod["volumes"] = [each for each in pod.get("volumes", ()) if each["name"] not in unused]


def describe_kept_claims(revision: Document, restored: Document) -> list[str]:
    """Name the paths at which the revision had another claim, because the user may have wanted that one back."""

    def claims(deployment: Document) -> dict[str, str]:
        pod = deployment["spec"]["template"]["spec"]
        mounts = (mount for each in pod["containers"] for mount in each.get("volumeMounts", ()))
        sources = {each["mountPath"]: _data_of(pod, each)[0].get("persistentVolumeClaim") for each in mounts}
        return {path: each["claimName"] for path, each in sources.items() if each}

    earlier = claims(revision)
    return [
        f"{path} keeps the claim {name}, although that revision had {earlier[path]}. To change a volume, deploy"
        for path, name in claims(restored).items()
        if earlier.get(path, name) != name
    ]


def _data_of(pod: Document, mount: Document) -> tuple[Document, str]:
    volume: Document = next((each for each in pod.get("volumes", ()) if each["name"] == mount["name"]), {})
    return {key: value for key, value in volume.items() if key != "name"}, mount.get("subPath", "")


def _mounted_names(pod: Document) -> set[str]:
    containers = (*pod["containers"], *pod.get("initContainers", ()))
    return {mount["name"] for each in containers for mount in each.get("volumeMounts", ())}


def rollback_warnings(restored: Document, before: Document) -> list[str]:
    """Name the options that went with the pod template. It is the starting point of the next deployment."""
    if lost := ", ".join(_lost_options(restored, before)):
        return [f"later deploys build on the restored revision, so repeat these options if you need them: {lost}"]
    return []


def _lost_options(restored: Document, before: Document) -> Iterator[str]:
    new, old = main_container(restored), main_container(before)

    def lost(field: str) -> list[Document]:
        return [each for each in old.get(field, ()) if each not in new.get(field, ())]

    yield from (f"-e {each['name']}" for each in lost("env"))
    for name in (each["secretRef"].get("name") for each in lost("envFrom") if "secretRef" in each):
        if name != annotations_of(before["spec"]["template"]).get(OWN_SECRET):
            yield f"--env-from {name}"
        elif not remembered_env_files(before):  # otherwise the next deployment reads the file, or warns
            yield "--env-file"
    moved = persistent_mounts(before["spec"]["template"]["spec"], old).items()
    yield from (f"--volume {each['name']}:{path}" for path, each in moved if path not in mounts_by_path(new))
    yield from (f"--port {each['containerPort']}" for each in lost("ports") if each.get("name") == PORT_NAME)
    yield from (f"--{name} {each}" for name, each in shared_limits(before).items() if limits_of(new).get(name) != each)
    if (path := health_path_of(old)) and path != health_path_of(new):
        yield f"--health-path {path}"


def health_path_of(container: Document) -> str:
    return str(container.get("readinessProbe", {}).get("httpGet", {}).get("path", ""))
