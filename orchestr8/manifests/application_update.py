"""Update the live objects of an application. Pure.

A later deployment changes only what it specifies. Applying the generated objects instead would drop the variables and
the volume of earlier runs, and undo the user's edits.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from orchestr8.errors import Conflict
from orchestr8.manifests.application import (
    PORT_NAME,
    ROLLING_UPDATE,
    Application,
    Document,
    application_objects,
    check_ownership,
    claim_name,
)

CLAIM = "PersistentVolumeClaim"
_IMAGE_PORT = "orchestr8.io/port-from-image"  # on a Deployment whose port the user did not choose
_PROBE_HANDLERS = ("exec", "grpc", "httpGet", "tcpSocket")


def object_names(application: str) -> dict[str, str]:
    """Return the name of each object that an application can have, by kind."""
    return {CLAIM: claim_name(application)} | dict.fromkeys(("Deployment", "Service", "Ingress"), application)


def desired_objects(app: Application, live: Mapping[str, Document], image_ports: Sequence[int] = ()) -> list[Document]:
    """Return the objects to create or replace, given the existing ones by kind and the ports that the image exposes.

    Raises Invalid, AlreadyExists or Conflict.
    """
    deployment, image_port = live.get("Deployment"), None
    if deployment is not None:
        check_ownership(app.name, deployment)
    if app.port is None:
        port, is_from_image = _choose_port(deployment, image_ports)
        app, image_port = replace(app, port=port), port if is_from_image else None
    objects = [
        _updated(app, new, live[new["kind"]]) if new["kind"] in live else new for new in application_objects(app)
    ]
    metadata = next(each for each in objects if each["kind"] == "Deployment")["metadata"]
    metadata.get("annotations", {}).pop(_IMAGE_PORT, None)
    if image_port is not None:
        metadata.setdefault("annotations", {})[_IMAGE_PORT] = str(image_port)
    return objects


def ingress_hosts(ingress: Document | None) -> list[str]:
    rules = ingress["spec"].get("rules", ()) if ingress else ()
    return [rule["host"] for rule in rules if "*" not in rule.get("host", "*")]


def updated_ingress(new: Document, live: Document) -> Document:
    """Return the live Ingress with the new host instead of its first one, unless it already serves that host."""
    result, (host,), before = copy.deepcopy(live), ingress_hosts(new), ingress_hosts(live)
    if not before:
        return result | {"spec": new["spec"]}
    if host not in before:
        for rule in result["spec"]["rules"]:
            if rule.get("host") == before[0]:
                rule["host"] = host
        for tls in result["spec"].get("tls", ()):
            tls["hosts"] = [host if each == before[0] else each for each in tls.get("hosts", ())]
    return result


def main_container(deployment: Document) -> Document:
    containers, name = deployment["spec"]["template"]["spec"]["containers"], deployment["metadata"]["name"]
    container: Document = next((each for each in containers if each["name"] == name), containers[0])
    return container


def writable_volumes(pod_spec: Document) -> list[str]:
    """Return the volumes in which an old and a new pod would write to the same files."""
    mounts = [mount for each in pod_spec["containers"] for mount in each.get("volumeMounts", ())]
    written = {mount["name"] for mount in mounts if not mount.get("readOnly")}
    shared = (
        each for each in pod_spec.get("volumes", ()) if each.keys() & {"persistentVolumeClaim", "hostPath", "nfs"}
    )
    return [each["name"] for each in shared if each["name"] in written]


def _choose_port(deployment: Document | None, image_ports: Sequence[int]) -> tuple[int | None, bool]:
    """Return the port, and whether it follows the image."""
    ports = main_container(deployment).get("ports", ()) if deployment else ()
    current = next((each["containerPort"] for each in ports if each.get("name") == PORT_NAME), None)
    if deployment and current and deployment["metadata"].get("annotations", {}).get(_IMAGE_PORT) != str(current):
        return current, False
    return image_ports[0] if len(image_ports) == 1 else current, True


def check_not_deleted(live: Document) -> None:
    """Raise Conflict if the object is being deleted. A claim would disappear as soon as a rollout stops its pod."""
    meta = live["metadata"]
    if meta.get("deletionTimestamp"):
        revert = f"keep it with `orchestr8 revert pvc/{meta['name']} -n {meta.get('namespace')}`, or "
        advice = f"{revert if live['kind'] == CLAIM else ''}try again when it is gone"
        raise Conflict(f"{live['kind']} {meta['name']} is being deleted: {advice}")


def _updated(app: Application, new: Document, live: Document) -> Document:
    check_ownership(app.name, live)
    check_not_deleted(live)
    if new["kind"] == "Ingress":
        return updated_ingress(new, live)
    result = copy.deepcopy(live)
    spec = result["spec"]
    if new["kind"] == "Deployment":
        _update_container(app, main_container(result), main_container(new))
        _update_deployment(app, spec, new["spec"])
    elif new["kind"] == "Service":
        # The earlier port stays, because clients and the proxies are still using it.
        if all(each["port"] != app.port for each in spec.setdefault("ports", [])):
            spec["ports"].append(new["spec"]["ports"][0] | {"name": f"port-{app.port}"})
    elif app.volume:
        if app.volume.size:
            spec["resources"]["requests"]["storage"] = app.volume.size
        if app.volume.storage_class and spec.get("storageClassName") is None:  # no pod has used the claim yet
            spec["storageClassName"] = app.volume.storage_class
        if app.volume.storage_class not in ("", spec.get("storageClassName")):
            raise Conflict(
                f"the volume has another storage class. To change it: orchestr8 volume move {claim_name(app.name)} "
                f"-n {app.namespace} --class {app.volume.storage_class} --stop-pods"
            )
    return result


def _update_deployment(app: Application, spec: Document, new: Document) -> None:
    if spec.get("paused"):
        raise Conflict(f"the rollout is paused: orchestr8 rollout resume deploy/{app.name} -n {app.namespace}")
    if app.replicas is not None:
        spec["replicas"] = app.replicas
    template, pod = spec["template"], spec["template"]["spec"]
    if app.architecture:
        pod["nodeSelector"] = pod.get("nodeSelector", {}) | new["template"]["spec"]["nodeSelector"]
    for volume in new["template"]["spec"].get("volumes", ()):
        if all(each["name"] != volume["name"] for each in pod.setdefault("volumes", [])):
            pod["volumes"].append(volume)
            annotations = template["metadata"].get("annotations", {})
            template["metadata"]["annotations"] = new["template"]["metadata"]["annotations"] | annotations
    claims = [each.get("persistentVolumeClaim", {}).get("claimName") for each in pod.get("volumes", ())]
    has_claim = claim_name(app.name) in claims
    if app.volume and not has_claim:
        raise Conflict(f"deployment {app.name} already has another volume named data: deploy it without a new volume")
    if has_claim and spec.get("replicas", 1) > 1:
        raise Conflict(f"only one pod can use the volume of {app.name}: set the number of replicas to 1")
    if has_claim or (writable_volumes(pod) and spec.get("strategy") == ROLLING_UPDATE):
        spec["strategy"] = {"type": "Recreate"}


def _update_container(app: Application, container: Document, new: Document) -> None:
    had_port = any(each.get("name") == PORT_NAME for each in container.get("ports", ()))
    if app.is_image_loaded:
        container["imagePullPolicy"] = new["imagePullPolicy"]
    container["image"] = app.image
    for field in ("env", "ports", "volumeMounts"):
        for item in new.get(field, ()):
            items = container.setdefault(field, [])
            if (same := next((each for each in items if each.get("name") == item["name"]), None)) is None:
                items.append(item)
            else:
                same.pop("valueFrom", None)
                same.update(item)
    for source in new.get("envFrom", ()):
        if source not in container.setdefault("envFrom", []):
            container["envFrom"].append(source)
    for probe in ("startupProbe", "readinessProbe"):
        if app.health_path:
            timing = {key: value for key, value in container.get(probe, {}).items() if key not in _PROBE_HANDLERS}
            container[probe] = new[probe] | timing
        elif probe in new and not had_port:
            container.setdefault(probe, new[probe])
