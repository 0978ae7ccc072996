"""Select the objects that `export app/NAME` writes. The leader adopts them as an Application after an import. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.cli.objects.applications import LiveApplication
from orchestr8.compose.membership import application_of

_REFERENCES = {
    **dict.fromkeys(("secretName", "secret", "secretRef", "secretKeyRef", "imagePullSecrets"), "Secret"),
    **dict.fromkeys(("configMap", "configMapRef", "configMapKeyRef"), "ConfigMap"),
    "claimName": "PersistentVolumeClaim",
    "serviceAccountName": "ServiceAccount",
}


def application_objects(app: LiveApplication, documents: Sequence[Document]) -> list[Document]:
    """Return the Namespace, the objects of the application and its databases, and the objects that they refer to."""

    def is_own(document: Document) -> bool:
        labels = document["metadata"].get("labels") or {}
        is_member = application_of(labels) == app.name or labels.get(DATABASE_LABEL) in app.status.databases
        is_member |= f"{document['kind'].lower()}/{document['metadata']['name']}" in app.status.workloads
        return is_member or document["kind"] == "Namespace"

    used = {key for each in documents if is_own(each) for key in _references(each.get("spec"))}
    return [each for each in documents if is_own(each) or (each["kind"], each["metadata"]["name"]) in used]


def _references(value: object, field: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, each in value.items():
            yield from _references(each, field if key == "name" else key)
    elif isinstance(value, list):
        for each in value:
            yield from _references(each, field)
    elif field in _REFERENCES:
        yield _REFERENCES[field], str(value)
