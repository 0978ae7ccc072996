"""Update the live objects of an application. Pure.

A later deployment changes only what it specifies. Applying the generated objects instead would drop the variables and
the volume of earlier runs, and undo the user's edits.
"""

from __future__ import annotations

import copy
import posixpath
import re
from collections.abc import Mapping, Sequence
from shlex import quote

from msgspec.structs import replace

from orchestr8.api.well_known import FILL_FROM_IMAGE
from orchestr8.applications import health, images, origin, variables
from orchestr8.applications.facts import ApplicationFacts
from orchestr8.applications.hosts import HostChange, ingress_hosts, main_host, updated_ingress
from orchestr8.applications.image_volumes import PERSISTENT_SOURCES
from orchestr8.applications.objects import (
    PORT_NAME,
    ROLLING_UPDATE,
    ApplicationVolume,
    DeployOptions,
    Document,
    annotations_of,
    application_objects,
    check_ownership,
    claim_name,
    main_container,
    set_annotation,
    volume_name,
)
from orchestr8.applications.resource_limits import update_limits
from orchestr8.errors import Conflict

__all__ = [
    "CLAIM",
    "added_port_name",
    "change_warnings",
    "check_not_deleted",
    "desired_objects",
    "main_container",
    "object_names",
    "with_volume",
    "writable_volumes",
]

CLAIM = "PersistentVolumeClaim"
IMAGE_PORT = "orchestr8.io/port-from-image"  # on a Deployment whose port the user did not choose
_NO_FACTS = ApplicationFacts()


def object_names(application: str, volume: ApplicationVolume | None = None) -> dict[str, str]:
    """Return the name of each object that a deployment with this volume can write, by kind."""
    return {CLAIM: claim_name(application, volume)} | dict.fromkeys(("Deployment", "Service", "Ingress"), application)


def desired_objects(
    app: DeployOptions,
    live: Mapping[str, Document],
    image_ports: Sequence[int] = (),
    facts: ApplicationFacts = _NO_FACTS,
) -> list[Document]:
    """Return the objects to create or replace, given the existing ones by kind and the ports that the image exposes.

    Create ``variables.new_secrets`` first. Raises Invalid, AlreadyExists or Conflict.
    """
    deployment, image_port, hosts = live.get("Deployment"), None, ingress_hosts(live.get("Ingress"))
    if deployment is not None:
        check_ownership(app.name, deployment)
        origin.check_same_application(app, deployment, hosts)
        app = replace(app, volume=app.volume and _volume_to_write(app, app.volume, deployment))
    if any(change := HostChange.of(app)):
        app = replace(app, host=main_host(change, live.get("Ingress")))
    if app.port is None:
        port, is_from_image = _choose_port(deployment, image_ports)
        app, image_port = replace(app, port=port), port if is_from_image else None
    objects = [_updated(app, new, live.get(new["kind"]), change) for new in application_objects(app)]
    desired = next(each for each in objects if each["kind"] == "Deployment")
    for service in (each for each in objects if each["kind"] == "Service"):
        _correct_target_ports(service, desired)
    set_annotation(desired, IMAGE_PORT, str(image_port or ""))
    update_limits(desired, {"memory": app.memory, "cpu": app.cpu})
    origin.record_origin(desired, app.origin)
    variables.update_variables(app, desired, deployment, facts)
    if app.host:
        hosts = [app.host]
    _apply_facts(app, desired, deployment, hosts, facts)
    return objects


def with_volume(volume: ApplicationVolume, claim: Document | None, deployment: Document) -> list[Document]:
    """Return the claim of a named volume, and the planned Deployment with that volume. Raises Conflict."""
    meta = deployment["metadata"]
    app = DeployOptions(name=meta["name"], namespace=meta["namespace"], image=main_container(deployment)["image"])
    app = replace(app, volume=_volume_to_write(app, volume, deployment))
    pairs = zip(application_objects(app), (claim, deployment), strict=True)
    return [_updated(app, new, live, HostChange()) for new, live in pairs]


def change_warnings(app: DeployOptions, deployment: Document) -> list[str]:
    """Return the effects of deploying ``app`` as ``deployment`` that the user may not expect."""
    return [
        f"{name} in the env file has no effect, because it is also set directly. "
        f"To remove that value: orchestr8 set env deploy/{quote(app.name)} -n {app.namespace} {quote(name)}-"
        for each in main_container(deployment).get("env", ())
        if (name := each["name"]) in (app.env_file or ()) and name not in app.env
    ]


def _apply_facts(
    app: DeployOptions, desired: Document, live: Document | None, hosts: Sequence[str], facts: ApplicationFacts
) -> None:
    """Make the pod template depend on the image's content, the variables' values and the host name."""
    is_same_template = live is not None and desired["spec"]["template"] == live["spec"]["template"]
    is_same_image = live is not None and images.has_image(live, app.image)
    completed = copy.deepcopy(desired)
    images.pin_image(completed, live if is_same_image else None, facts.image)
    if facts.image is not None or not is_same_image:
        health.use_health_check(completed, facts.image.health_check if facts.image else None)
    health.use_host_name(completed, hosts)
    variables.record_values(app, completed, live, facts)
    # An earlier release recorded none of this. Adding it would restart pods that are up to date, so it waits for the
    # next real change.
    if live and is_same_template and not _has_records(live) and _are_pods_current(live, facts):
        return
    desired["spec"] = completed["spec"]


def _has_records(deployment: Document) -> bool:
    records = (
        images.IMAGE_ID,
        health.HEALTH_CHECK,
        health.PROBE_HOST,
        variables.VARIABLES_DIGEST,
    )
    return any(each in annotations_of(deployment["spec"]["template"]) for each in records)


def _are_pods_current(live: Document, facts: ApplicationFacts) -> bool:
    statuses = facts.container_statuses(main_container(live)["name"])
    return (
        bool(statuses)
        and live.get("status", {}).get("updatedReplicas") == live.get("status", {}).get("replicas")
        and all(each.get("ready") and images.runs_image(each, facts.image) for each in statuses)
        and variables.started_after_changes(live, facts)
    )


def _volume_to_write(app: DeployOptions, volume: ApplicationVolume, deployment: Document) -> ApplicationVolume | None:
    """Return the volume, or None if another one already serves its path. Raises Conflict rather than drop a mount."""
    name, path = volume_name(volume), posixpath.normpath(volume.path)
    mounts = main_container(deployment).get("volumeMounts", ())
    paths = {posixpath.normpath(each["mountPath"]): each["name"] for each in mounts}
    if (other := paths.get(path, name)) != name:
        volumes = deployment["spec"]["template"]["spec"].get("volumes", ())
        is_claim = any(each["name"] == other and "persistentVolumeClaim" in each for each in volumes)
        if is_claim and volume == ApplicationVolume(path=volume.path):
            return None
        advice = f"to change it, pass --volume {other}:{path}" if is_claim else "choose another path"
        raise Conflict(f"the volume {other} of {app.name} is already mounted at {path}: {advice}")
    current = [each for each, mounted in paths.items() if mounted == name]
    if current and path not in current and (not volume.name or len(current) > 1):
        suggestion = re.sub(r"[^a-z0-9]+", "-", posixpath.basename(path).lower()).strip("-")
        suggestion = "second" if suggestion in ("", *paths.values()) else suggestion
        move = f" To move the volume with its files instead, pass --volume {name}:{path}" if len(current) == 1 else ""
        raise Conflict(
            f"{app.name} already has a volume at {' and '.join(current)}, which would lose its mount. "
            f"To add a volume, give it a name: --volume {suggestion}:{path}{move and '.'}{move}"
        )
    return volume


def added_port_name(port: int | None) -> str:
    return f"port-{port}"


def writable_volumes(pod_spec: Document) -> list[str]:
    """Return the volumes in which an old and a new pod would write to the same files."""
    mounts = [mount for each in pod_spec["containers"] for mount in each.get("volumeMounts", ())]
    written = {mount["name"] for mount in mounts if not mount.get("readOnly")}
    shared = (each for each in pod_spec.get("volumes", ()) if each.keys() & PERSISTENT_SOURCES)
    return [each["name"] for each in shared if each["name"] in written]


def _choose_port(deployment: Document | None, image_ports: Sequence[int]) -> tuple[int | None, bool]:
    """Return the port, and whether it follows the image."""
    ports = main_container(deployment).get("ports", ()) if deployment else ()
    current = next((each["containerPort"] for each in ports if each.get("name") == PORT_NAME), None)
    if deployment and current and deployment["metadata"].get("annotations", {}).get(IMAGE_PORT) != str(current):
        return current, False
    return image_ports[0] if len(image_ports) == 1 else current, True


def check_not_deleted(live: Document) -> None:
    """Raise Conflict if the object is being deleted. A claim would disappear as soon as a rollout stops its pod."""
    meta = live["metadata"]
    if meta.get("deletionTimestamp"):
        revert = f"keep it with `orchestr8 revert pvc/{quote(meta['name'])} -n {meta.get('namespace')}`, or "
        advice = f"{revert if live['kind'] == CLAIM else ''}try again when it is gone"
        raise Conflict(f"{live['kind']} {meta['name']} is being deleted: {advice}")


def _updated(app: DeployOptions, new: Document, live: Document | None, hosts: HostChange) -> Document:
    if live is not None:
        check_ownership(app.name, live)
        check_not_deleted(live)
    if new["kind"] == "Ingress":
        return updated_ingress(new, live, hosts)
    if live is None:
        return new
    result = copy.deepcopy(live)
    spec = result["spec"]
    if new["kind"] == "Deployment":
        _update_container(app, main_container(result), main_container(new))
        _update_deployment(app, spec, new["spec"])
    elif new["kind"] == "Service":
        # The earlier port stays, because clients and the proxies are still using it.
        if all(each["port"] != app.port for each in spec.setdefault("ports", [])):
            spec["ports"].append(new["spec"]["ports"][0] | {"name": added_port_name(app.port)})
    elif app.volume:
        if app.volume.size:
            spec["resources"]["requests"]["storage"] = app.volume.size
        if app.volume.storage_class and spec.get("storageClassName") is None:  # no pod has used the claim yet
            spec["storageClassName"] = app.volume.storage_class
        if app.volume.storage_class not in ("", spec.get("storageClassName")):
            raise Conflict(
                "the volume has another storage class. To change it: orchestr8 volume move "
                f"{quote(live['metadata']['name'])} -n {app.namespace} --class {quote(app.volume.storage_class)} "
                "--stop-pods"
            )
    return result


def _correct_target_ports(service: Document, deployment: Document) -> None:
    """Point the ports that `deploy` has created back at the application, if they lead to no declared port.

    Another container may listen there, and may be what authenticates the requests, so such a pod is left alone.
    """
    pod = deployment["spec"]["template"]["spec"]
    if len(pod["containers"]) > 1 or any(each.get("restartPolicy") for each in pod.get("initContainers", ())):
        return
    declared = [e.get(key) for e in main_container(deployment).get("ports", ()) for key in ("name", "containerPort")]
    for port in service["spec"]["ports"]:
        is_own = port.get("name") in (PORT_NAME, added_port_name(port["port"]))
        if is_own and port.get("targetPort", port["port"]) not in declared:
            port["targetPort"] = PORT_NAME


def _update_deployment(app: DeployOptions, spec: Document, new: Document) -> None:
    if spec.get("paused"):
        raise Conflict(f"the rollout is paused: orchestr8 rollout resume deploy/{quote(app.name)} -n {app.namespace}")
    if app.replicas is not None:
        spec["replicas"] = app.replicas
    template, pod = spec["template"], spec["template"]["spec"]
    if app.architecture:
        pod["nodeSelector"] = pod.get("nodeSelector", {}) | new["template"]["spec"]["nodeSelector"]
    for volume in new["template"]["spec"].get("volumes", ()):
        if all(each["name"] != volume["name"] for each in pod.setdefault("volumes", [])):
            pod["volumes"].append(volume)
            filled = annotations_of(template).get(FILL_FROM_IMAGE)
            set_annotation(template, FILL_FROM_IMAGE, ",".join(filter(None, (filled, volume["name"]))))
    claims = {each["name"]: each.get("persistentVolumeClaim", {}).get("claimName") for each in pod.get("volumes", ())}
    has_claim = any(claim == f"{app.name}-{name}" for name, claim in claims.items())
    if app.volume and claims[name := volume_name(app.volume)] != claim_name(app.name, app.volume):
        advice = f"give the new one another name, as in --volume NAME:{app.volume.path}"
        raise Conflict(f"deployment {app.name} already has another volume named {name}: {advice}")
    if has_claim and spec.get("replicas", 1) > 1:
        raise Conflict(f"only one pod can use the volume of {app.name}: set the number of replicas to 1")
    if has_claim or (writable_volumes(pod) and spec.get("strategy") == ROLLING_UPDATE):
        spec["strategy"] = {"type": "Recreate"}


def _update_container(app: DeployOptions, container: Document, new: Document) -> None:
    had_port = any(each.get("name") == PORT_NAME for each in container.get("ports", ()))
    if app.is_image_loaded:
        container["imagePullPolicy"] = new["imagePullPolicy"]
    container["image"] = app.image
    paths = {posixpath.normpath(each["mountPath"]) for each in container.get("volumeMounts", ())}
    is_mounted = app.volume is not None and posixpath.normpath(app.volume.path) in paths
    for field in ("env", "ports", *(() if is_mounted else ("volumeMounts",))):
        for item in new.get(field, ()):
            items = container.setdefault(field, [])
            if (same := next((each for each in items if each.get("name") == item["name"]), None)) is None:
                items.append(item)
            else:
                same.pop("valueFrom", None)
                same.pop("value", None)
                same.update(item)
    for source in new.get("envFrom", ()):
        if source not in container.setdefault("envFrom", []):
            container["envFrom"].append(source)
    for probe in health.PROBES:
        if app.health_path:
            health.use_path(container, probe, new[probe])
        elif probe in new and not had_port:
            container.setdefault(probe, new[probe])
