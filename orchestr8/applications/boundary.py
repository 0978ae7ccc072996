"""Find the application of an object from its labels, and the objects that it refers to. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.names import PROJECT_LABEL, object_name
from orchestr8.applications.objects import APPLICATION_LABEL

_REFERENCES = {
    **dict.fromkeys(("secretName", "secret", "secretRef", "secretKeyRef", "imagePullSecrets"), "Secret"),
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), "ConfigMap"),
    "claimName": "PersistentVolumeClaim",
    "serviceAccountName": "ServiceAccount",
}
MEMBER_KINDS = (
    *("ServiceAccount", "Secret", "ConfigMap", "PersistentVolumeClaim", "NetworkPolicy", "Service"),
    *("Deployment", "DaemonSet", "CronJob", "HorizontalPodAutoscaler", "Ingress"),
)  # dependencies first


def application_of(labels: Mapping[str, str]) -> str:
    """Return the application's name, or "". A database belongs to none, because several can use it."""
    if DATABASE_LABEL in labels:
        return ""
    if project := labels.get(PROJECT_LABEL):
        return object_name(project)
    return labels.get(APPLICATION_LABEL) or labels.get(FOLLOWS, "")


def referenced_names(value: object, field: str = "") -> Iterator[tuple[str, str]]:
    """Yield the kind and name of each object that a spec refers to."""
    if isinstance(value, dict):
        for key, each in value.items():
            yield from referenced_names(each, field if key == "name" else key)
    elif isinstance(value, list):
        for each in value:
            yield from referenced_names(each, field)
    elif field in _REFERENCES:
        yield _REFERENCES[field], str(value)
