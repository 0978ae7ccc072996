"""Creates the claims for Docker's volumes on this node, and keeps them mounted while they are filled."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from shlex import quote

from orchestr8.api.images.builds import PAUSE_IMAGE
from orchestr8.api.machinery import quantity
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.growth import round_size
from orchestr8.api.well_known import COPY_STATE, COPYING, USED
from orchestr8.applications.build_objects import RESTRICTED_CONTEXT
from orchestr8.applications.plan import object_key
from orchestr8.cli.objects.change.earlier_data import find_earlier_data
from orchestr8.cli.objects.workloads.compose_project import CLAIM, ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.http import MERGE
from orchestr8.compose.live import annotation
from orchestr8.compose.objects import Object, claims_in, new_object
from orchestr8.errors import NotFound

_CONFLICT = 4
_POLL_SECONDS = 0.2
_TRASH_SECONDS = 60.0  # the node moves the data shortly after the claim is gone
_HEADROOM_BYTES = 256 << 20


def claim_size(data_bytes: int) -> int:
    return round_size(data_bytes + data_bytes // 4 + _HEADROOM_BYTES)


def find_existing(objects: ProjectObjects, names: Iterable[str]) -> dict[str, Object]:
    """Return the claims that an earlier attempt has left. Raises Failure if a claim has other data, or is in use."""
    found = {name: claim for name in names if (claim := objects.get(CLAIM, name)) is not None}
    namespace, own = objects.cluster.namespace, set(map(object_key, objects.inspection_pods()))
    pods = [each for each in objects.cluster.list(objects.resource("Pod"), namespace) if object_key(each) not in own]
    for name, claim in found.items():
        if not annotation(claim, COPY_STATE):
            raise Failure(
                f"the claim {name} already exists in namespace {namespace}, and its data would be replaced",
                "if that claim has the current data, omit --from-docker. Only if Docker has it, use another namespace "
                f"(-n), or move the claim to the trash: orchestr8 delete pvc {quote(name)} -n {namespace}",
                _CONFLICT,
            )
        for pod in (each for each in pods if name in claims_in({"spec": {"template": each}})):
            raise Failure(f"the pod {object_key(pod)[1]} uses the claim {name}", "delete that pod", _CONFLICT)
    return found


def can_reuse(claim: Object, node: str, data_bytes: int) -> bool:
    """Return whether a claim holds nothing but an earlier copy, and still suits the data."""
    size_bytes = quantity.memory_bytes(claim["spec"]["resources"]["requests"]["storage"])
    is_usable = annotation(claim, storage.SELECTED_NODE) == node and not claim["metadata"].get("deletionTimestamp")
    return annotation(claim, COPY_STATE) != USED and is_usable and size_bytes >= data_bytes + data_bytes // 8


def report_retired(objects: ProjectObjects, deleted: Iterable[Object]) -> None:
    """Print the trash ID of each deleted claim that had a volume."""
    deadline = time.monotonic() + _TRASH_SECONDS
    for claim in (each for each in deleted if each["spec"].get("volumeName")):
        with printing.ProgressLine() as progress:
            while not (entry := _find_trash_entry(objects, claim)) and time.monotonic() < deadline:
                progress.update("waiting for the node to move the earlier data to the trash")
                time.sleep(5 * _POLL_SECONDS)
        where = f"is in the trash as {entry}" if entry else "has no trash ID yet (`volume list --deleted`)"
        echo(f"the earlier data of the claim {object_key(claim)[1]} {where}")


def _find_trash_entry(objects: ProjectObjects, claim: Object) -> str:
    places = find_earlier_data(objects.cluster, object_key(claim)[1], with_backups=False)
    return next((each["source"] for each in places if each["volume"] == claim["spec"]["volumeName"]), "")


def fallback_class(objects: ProjectObjects) -> str:
    """Return "" if the default class keeps its volumes on one node's disk, and otherwise the class that does."""
    classes = objects.cluster.list(objects.cluster.find("storageclasses"), None)
    defaults = {each["metadata"]["name"] for each in classes if annotation(each, storage.DEFAULT_CLASS) == "true"}
    return "" if defaults and defaults <= {storage.LOCAL_CLASS, storage.DISK_CLASS} else storage.LOCAL_CLASS


def create(objects: ProjectObjects, name: str, labels: dict[str, str], node: str, data_bytes: int) -> None:
    requests = {"storage": quantity.format_bytes(claim_size(data_bytes))}
    spec: Object = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": requests}}
    spec |= {"storageClassName": chosen} if (chosen := fallback_class(objects)) else {}
    claim = new_object(CLAIM, name, labels, spec=spec)
    claim["metadata"]["annotations"] = {storage.SELECTED_NODE: node, COPY_STATE: COPYING}
    objects.cluster.api.request("POST", objects.resource(CLAIM).path(objects.cluster.namespace), claim)


def mount(objects: ProjectObjects, names: Iterable[str], node: str, deadline: float) -> Mapping[str, Path]:
    """Start an idle pod with the claims, so that the node creates and mounts them. Return their directories."""
    if not (volumes := {f"volume-{index}": name for index, name in enumerate(names)}):
        return {}
    container = {
        "name": "idle",
        "image": PAUSE_IMAGE,
        "imagePullPolicy": "Never",
        "securityContext": RESTRICTED_CONTEXT,
        "volumeMounts": [{"name": each, "mountPath": f"/{each}"} for each in volumes],
    }
    spec = {
        "nodeName": node,
        "containers": [container],
        "volumes": [{"name": each, "persistentVolumeClaim": {"claimName": name}} for each, name in volumes.items()],
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": 1,
    }
    metadata = {"generateName": "from-docker-", "labels": objects.inspection_labels}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    created = objects.cluster.api.request("POST", objects.resource("Pod").path(objects.cluster.namespace), pod).json()
    _wait_until_running(objects, created["metadata"]["name"], deadline)
    return {name: _directory_of(objects, name) for name in volumes.values()}


def release(objects: ProjectObjects) -> None:
    """Delete the idle pod, without waiting for it."""
    for pod in objects.inspection_pods():
        with contextlib.suppress(NotFound):
            objects.cluster.api.request("DELETE", objects.cluster.path(objects.ref(*object_key(pod))))


def set_state(objects: ProjectObjects, names: Iterable[str], state: str | None) -> None:
    for name in names:
        path, patch = objects.cluster.path(objects.ref(CLAIM, name)), {"metadata": {"annotations": {COPY_STATE: state}}}
        with contextlib.suppress(NotFound):
            objects.cluster.api.request("PATCH", path, patch, content_type=MERGE)


def _wait_until_running(objects: ProjectObjects, pod: str, deadline: float) -> None:
    cluster = objects.cluster
    with printing.ProgressLine() as progress:
        while (phase := cluster.get(objects.ref("Pod", pod))["status"].get("phase")) != "Running":
            if phase == "Failed" or time.monotonic() >= deadline:
                problem = cluster.api.get(f"/orchestr8/v1/why/{cluster.namespace}/{pod}").get("problem") or {}
                message = f"the node did not create the volumes: {problem.get('cause', 'it does not respond')}"
                raise Failure(message, "orchestr8 status", TIMED_OUT)
            progress.update("waiting for the node to create the volumes")
            time.sleep(_POLL_SECONDS)


def _directory_of(objects: ProjectObjects, name: str) -> Path:
    """Raises Failure for a volume that an administrator has created, which may hold other data."""
    claim = objects.cluster.get(objects.ref(CLAIM, name))
    volume = objects.cluster.get(objects.ref("PersistentVolume", claim["spec"]["volumeName"]))
    if object_key(volume)[1] != f"pvc-{claim['metadata']['uid']}" or "local" not in volume["spec"]:
        raise Failure(
            f"the claim {name} was bound to the volume {object_key(volume)[1]}, which is not a new volume on this node",
            f"reserve it for another claim, run `orchestr8 compose down -v -n {objects.cluster.namespace}` and retry",
        )
    return Path(volume["spec"]["local"]["path"])
