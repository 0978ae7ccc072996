"""Apply the parts of an Application's edit for which `deploy` has no option. Pure."""

from __future__ import annotations

import copy
from collections.abc import Callable, Collection

from orchestr8.api.application import ScheduledCommand, WorkerSpec
from orchestr8.api.well_known import FILL_FROM_IMAGE
from orchestr8.applications.dollars import escape_dollars
from orchestr8.applications.followers import FOLLOWS, derived_template, updated_follower
from orchestr8.applications.image_volumes import mounts_by_path
from orchestr8.applications.objects import (
    PORT_NAME,
    ROLLING_UPDATE,
    UNPROBED_SECONDS,
    Document,
    SpecEdit,
    annotations_of,
    main_container,
    readiness_probes,
    set_annotation,
)
from orchestr8.applications.update import IMAGE_PORT, writable_volumes
from orchestr8.errors import Conflict


def without_removed(edit: SpecEdit, live: Document, needed: Collection[str] = ()) -> Document:
    """Return the Deployment without what the edit removes. The volumes at ``needed`` paths can only be replaced."""
    result = copy.deepcopy(live)
    container, secrets = main_container(result), edit.removed_secrets
    _remove(container, "env", lambda each: each["name"] in edit.removed_env)
    _remove(container, "envFrom", lambda each: each.keys() == {"secretRef"} and each["secretRef"]["name"] in secrets)
    mounts = mounts_by_path(container)
    unreplaced = {*needed} - {each.path for each in edit.volumes}
    names = {*edit.unmounted} - {mounts[path]["name"] for path in unreplaced & mounts.keys()}
    unmount(result, [path for path, each in mounts.items() if each["name"] in names])
    for port in (each for each in container.get("ports", ()) if each.get("name") == PORT_NAME):
        if "health_path" in edit.cleared:
            container.update(readiness_probes(PORT_NAME))
        if "port" in edit.cleared:
            set_annotation(result, IMAGE_PORT, str(port["containerPort"]))
    return result


def unmount(deployment: Document, paths: Collection[str]) -> None:
    """Remove the main container's mounts at these paths. The user's own containers keep their volumes."""
    template, container = deployment["spec"]["template"], main_container(deployment)
    pod, removed = template["spec"], [each for path, each in mounts_by_path(container).items() if path in paths]
    _remove(container, "volumeMounts", removed.__contains__)
    containers = (*pod["containers"], *pod.get("initContainers", ()))
    used = {mount["name"] for each in containers for mount in each.get("volumeMounts", ())}
    if unused := {each["name"] for each in removed} - used:
        _remove(pod, "volumes", lambda each: each["name"] in unused)
        filled = annotations_of(template).get(FILL_FROM_IMAGE, "").split(",")
        set_annotation(template, FILL_FROM_IMAGE, ",".join(each for each in filled if each not in unused))
        if not writable_volumes(pod):
            deployment["spec"]["strategy"] = ROLLING_UPDATE


def follower_object(spec: WorkerSpec | ScheduledCommand, deployment: Document, live: Document | None) -> Document:
    """Return the worker or cron job as `create --from` does, but keep the user's edits. Raises Conflict."""
    followed = deployment["metadata"]["name"]
    if live is not None and live["metadata"].get("labels", {}).get(FOLLOWS) != followed:
        raise Conflict(f"{live['kind']} {spec.name} already exists and does not follow {followed}: choose another name")
    result = updated_follower(live, deployment) if live else _new_follower(spec, deployment)
    if isinstance(spec, ScheduledCommand):
        result["spec"]["schedule"] = spec.schedule
    else:
        result["spec"]["replicas"] = 1 if spec.replicas is None else spec.replicas
    container = result["spec"].get("jobTemplate", result)["spec"]["template"]["spec"]["containers"][0]
    container["command"] = [*map(escape_dollars, spec.command)]
    return result


def _new_follower(spec: WorkerSpec | ScheduledCommand, deployment: Document) -> Document:
    template = derived_template(deployment, spec.name)
    head = {"metadata": {"name": spec.name, "labels": {FOLLOWS: deployment["metadata"]["name"]}}}
    if isinstance(spec, ScheduledCommand):
        template["spec"]["restartPolicy"] = "OnFailure"
        job = {"spec": {"template": template}}
        return {"apiVersion": "batch/v1", "kind": "CronJob", **head, "spec": {"jobTemplate": job}}
    template["metadata"]["labels"] = labels = {"app": spec.name}
    fields = {"selector": {"matchLabels": labels}, "minReadySeconds": UNPROBED_SECONDS, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", **head, "spec": fields}


def _remove(owner: Document, field: str, is_removed: Callable[[Document], bool]) -> None:
    if kept := [each for each in owner.pop(field, ()) if not is_removed(each)]:
        owner[field] = kept
