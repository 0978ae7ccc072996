"""Name what a project uses besides its own objects, as `deploy --allow` does. Pure.

Anyone who can push writes the Compose file, so a commit gets only what the project uses already, or may use.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestr8.applications.boundary import referenced_names
from orchestr8.applications.plan import WORKLOAD_KINDS, ObjectKey
from orchestr8.applications.update import CLAIM
from orchestr8.compose.objects import Object

_KINDS = {"Secret": "secret", "ConfigMap": "configmap", CLAIM: "pvc"}
_PORTS = {"LoadBalancer": "port", "NodePort": "nodeport"}


def allowance(key: ObjectKey) -> str:
    return f"{_KINDS[key[0]]}/{key[1]}"


def used_objects(objects: Iterable[Object]) -> set[ObjectKey]:
    """Return the Secrets, ConfigMaps and claims of the workloads."""
    specs = (each["spec"]["template"]["spec"] for each in objects if each["kind"] in WORKLOAD_KINDS)
    return {(kind, name) for each in specs for kind, name in referenced_names(each) if kind in _KINDS}


def published_ports(objects: Iterable[Object]) -> Iterator[str]:
    for spec in (each["spec"] for each in objects if each["kind"] == "Service"):
        for port in spec["ports"] if spec.get("type") in _PORTS else ():
            protocol = port.get("protocol", "TCP").lower()
            yield f"{_PORTS[spec['type']]}/{port['port']}" + ("" if protocol == "tcp" else f"/{protocol}")
