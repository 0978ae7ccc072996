"""The temporary pods that check a database's backup and upgrade it. No Service selects them."""

from __future__ import annotations

import copy

from orchestr8.applications.databases.engines import DatabaseEngine
from orchestr8.applications.databases.objects import VOLUME, restricted_pod_spec, script_container, server_container
from orchestr8.applications.objects import Document

_INHERITED = ("securityContext", "imagePullSecrets", "tolerations", "runtimeClassName", "hostUsers")


def scratch_container(
    deployment: Document, engine: DatabaseEngine, name: str, image: str, script: str, volume: str = VOLUME
) -> Document:
    """Return a container with the server's resources."""
    container, server = script_container(engine, name, image, script, volume), server_container(deployment)
    inherited = {field: copy.deepcopy(server[field]) for field in ("resources", "imagePullPolicy") if field in server}
    return container | inherited


def scratch_pod(deployment: Document, name: str, owner: Document, **fields: object) -> Document:
    """Return a pod that runs once, as the server's user. ``owner`` is an owner reference."""
    template = deployment["spec"]["template"]["spec"]
    spec = restricted_pod_spec() | {field: template[field] for field in _INHERITED if field in template}
    spec |= {"restartPolicy": "Never", "terminationGracePeriodSeconds": 5, **fields}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "ownerReferences": [owner]}, "spec": spec}


def on_node(node: str) -> Document:
    """Return an affinity for one node."""
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
