"""Random edits of a Compose project, and the state of a project in a form that two clusters can be compared in."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from random import Random
from typing import Any

from orchestr8.api.workloads.revision_list import RELEASED_AT, RELEASED_BY

Object = dict[str, Any]
KINDS = ("Deployment", "DaemonSet", "Job", "Service", "NetworkPolicy", "ConfigMap", "Secret")
SERVER = "trap 'exit 0' TERM; sleep 86400"
# The values of each key, where None removes it. ``db`` always keeps its named volume.
_ANY_SERVICE: dict[str, list[Any]] = {
    "environment": [None, {"A": "1"}, {"A": "2", "B": "3"}],
    "labels": [None, {"tier": "one"}],
    "restart": [None, "always", "on-failure", "no"],
    "healthcheck": [None, {"test": ["CMD", "true"], "interval": "1s"}],
    "configs": [None, ["motd"]],
    "tmpfs": [None, ["/scratch"]],
    "group_add": [None, ["nogroup"], ["7"]],
    "mem_limit": [None, "64m"],
}
_CHOICES: dict[str, dict[str, list[Any]]] = {
    "db": _ANY_SERVICE | {"volumes": [["files:/files"], ["files:/files", "/data"]], "container_name": [None, "store"]},
    "web": _ANY_SERVICE
    | {
        "ports": [None, ["80"], ["80", "81/udp"]],
        "depends_on": [None, ["db"]],
        "deploy": [None, {"endpoint_mode": "dnsrr"}, {"labels": {"team": "a"}}],
        "sysctls": [None, {"net.core.somaxconn": "512"}],
    },
    "helper": _ANY_SERVICE | {"network_mode": [None, "service:web", "service:db", "none"]},
}


def versions(seed: int, count: int, image: str) -> Iterator[str]:
    """Yield a project's file, and then ``count`` edited versions of it."""
    random = Random(seed)
    base = {"image": image, "command": ["sh", "-c", SERVER]}
    services: dict[str, Object] = {name: dict(base) for name in _CHOICES}
    services["db"]["volumes"] = ["files:/files"]
    for edit in range(count + 1):
        for _ in range(4 if edit else 0):
            name = random.choice(list(_CHOICES))
            key = random.choice(list(_CHOICES[name]))
            services[name][key] = random.choice(_CHOICES[name][key])
        if edit and random.random() < 0.5:
            services["helper"]["network_mode"] = random.choice(_CHOICES["helper"]["network_mode"])
        present = {name: each for name, each in services.items() if name != "helper" or random.random() < 0.8}
        written = {name: {k: v for k, v in each.items() if v is not None} for name, each in present.items()}
        motd = {"content": random.choice(("hello", "goodbye"))}
        yield json.dumps({"services": written, "volumes": {"files": {}}, "configs": {"motd": motd}})


def comparable(objects: Iterable[Object]) -> dict[str, Object]:
    """Return the objects by kind and name, without what the cluster assigns or what records their history."""
    result = {}
    for each in json.loads(json.dumps(list(objects))):
        metadata, spec = each["metadata"], each.get("spec", {})
        if "compose.orchestr8.io/project" not in metadata.get("labels", {}):
            continue
        history = ("deployment.kubernetes.io/revision", "kubectl.kubernetes.io/last-applied-configuration")
        history += (RELEASED_AT, RELEASED_BY)
        annotations = {key: text for key, text in metadata.get("annotations", {}).items() if key not in history}
        if spec.get("clusterIP") != "None":
            _drop(spec, "clusterIP", "clusterIPs")
        for port in spec.get("ports", ()):
            _drop(port, "nodePort")
        if each["kind"] == "Job":
            _drop(spec, "selector")
            _drop(spec["template"]["metadata"]["labels"], "controller-uid", "batch.kubernetes.io/controller-uid")
        content = {"labels": metadata["labels"], "annotations": annotations, "spec": spec, "data": each.get("data")}
        result[f"{each['kind']}/{metadata['name']}"] = content
    return result


def _drop(fields: Object, *keys: str) -> None:
    for key in keys:
        fields.pop(key, None)
