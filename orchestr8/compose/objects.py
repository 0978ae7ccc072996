"""Name and label a project's objects, and collect the warnings and errors of a conversion. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any

from orchestr8.api.validation import syntax
from orchestr8.applications.names import PROJECT_LABEL, digest, object_name

Object = dict[str, Any]
SERVICE_LABEL = "compose.orchestr8.io/service"
SHARED_BY = "compose.orchestr8.io/services"  # on a pod with several services: their names, in container order
SPEC_DIGEST = "compose.orchestr8.io/spec-digest"  # on a Job, which is immutable and must be re-created
BIND_NODE = "compose.orchestr8.io/bind-node"  # on a workload with bind mounts: their node, or "none"
BIND_SOURCE = "compose.orchestr8.io/bind-source"  # on the claim of a bind mount: its source, such as ./data
API_VERSIONS = {
    **dict.fromkeys(("Namespace", "PersistentVolumeClaim", "Secret", "ConfigMap", "Service"), "v1"),
    "NetworkPolicy": "networking.k8s.io/v1",
    "Ingress": "networking.k8s.io/v1",
    "Deployment": "apps/v1",
    "DaemonSet": "apps/v1",
    "Job": "batch/v1",
}


def ingress_name(project: str) -> str:
    """Return the name of the project's Ingress, and of its Service and NetworkPolicy."""
    return object_name(project, "ingress")


def label_value(name: str) -> str:
    """Return the name unchanged if it is a valid label value, or else a valid substitute."""
    return object_name(name, digest(name)) if syntax.label_value(name) else name


def repository_of(image: str) -> str:
    """Return the last part of an image's name, without its tag or digest."""
    return re.split("[:@]", image.rpartition("/")[2])[0]


def labels(project: str, service: str = "") -> dict[str, str]:
    return {PROJECT_LABEL: label_value(project), **({SERVICE_LABEL: label_value(service)} if service else {})}


def new_object(kind: str, name: str, own_labels: dict[str, str], **fields: Any) -> Object:
    metadata = {"name": name, "labels": dict(own_labels)}
    return {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, **fields}


def filled(**fields: Any) -> Object:
    """Return the fields that are not empty. 0 and False are kept."""
    return {name: value for name, value in fields.items() if value not in (None, "", [], {})}


def claims_in(workload: Object) -> set[str]:
    volumes = workload["spec"]["template"]["spec"].get("volumes") or ()
    return {each["persistentVolumeClaim"]["claimName"] for each in volumes if "persistentVolumeClaim" in each}


@dataclass(frozen=True, slots=True)
class Notes:
    """Collects warnings and errors for the keys under ``path``. Each message starts with its key."""

    path: str = ""
    warnings: list[str] = field(default_factory=list)
    refusals: list[str] = field(default_factory=list)

    def below(self, path: str) -> Notes:
        return Notes(f"{path}.", self.warnings, self.refusals)

    def warn(self, key: str, text: str) -> None:
        self.warnings.append(f"{self.path}{key}: {text}")

    def ignore(self, key: str, why: str) -> None:
        self.warn(key, f"has no effect: {why}")

    def refuse(self, key: str, why: str) -> None:
        self.refusals.append(f"{self.path}{key}: not supported: {why}")
