"""Select the objects that `export app/NAME` writes. The leader adopts them as an Application after an import. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.applications.boundary import application_of, referenced_names
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.objects import Document
from orchestr8.cli.objects.workloads.applications import LiveApplication


def application_objects(app: LiveApplication, documents: Sequence[Document]) -> list[Document]:
    """Return the Namespace, the objects of the application and its databases, and the objects that they refer to."""

    def is_own(document: Document) -> bool:
        labels = document["metadata"].get("labels") or {}
        is_member = application_of(labels) == app.name or labels.get(DATABASE_LABEL) in app.status.databases
        is_member |= f"{document['kind'].lower()}/{document['metadata']['name']}" in app.status.workloads
        return is_member or document["kind"] == "Namespace"

    used = {key for each in documents if is_own(each) for key in referenced_names(each.get("spec"))}
    return [each for each in documents if is_own(each) or (each["kind"], each["metadata"]["name"]) in used]
