"""Find the variables that an earlier version's `deploy -e` left in a Deployment, where viewers read them. Pure."""

from __future__ import annotations

import json
from collections.abc import Iterator

from orchestr8.api.apply.last_applied import last_applied
from orchestr8.applications.dollars import escape_dollars, unescape_dollars
from orchestr8.applications.objects import COPY_HOST, COPY_URL, Document, annotations_of, main_container
from orchestr8.applications.variables import PUBLIC_VARIABLES

_RELEASE_MANAGER = "unknown"  # the leader's own requests have no user agent
_CONTROLLER_MANAGER = "kube-controller-manager"


def exposed_variables(deployment: Document, application: Document | None) -> dict[str, str]:
    """Return the values that a release wrote. Those that a user wrote into either object stay where they are."""
    container = main_container(deployment)
    path = ("f:spec", "f:template", "f:spec", "f:containers", _item(container["name"]), "f:env")
    released = {
        step
        for manager, fields in _fields_at(deployment, path)
        for step, below in fields.items()
        if manager == _RELEASE_MANAGER and "f:value" in below
    }
    declared = set(annotations_of(deployment["spec"]["template"]).get(PUBLIC_VARIABLES, "").split())
    declared.update(_declared_names(application) if application else ())
    return {
        name: unescape_dollars(text)
        for name, text in ((each["name"], each.get("value", "")) for each in container.get("env", ()))
        if _item(name) in released and name not in declared and name not in (COPY_HOST, COPY_URL)
        if text and escape_dollars(unescape_dollars(text)) == text  # otherwise it refers to another variable
    }


def _declared_names(application: Document) -> Iterator[str]:
    """Yield the variables of an applied manifest. The controller copies all other plain ones into the spec too."""
    yield from (last_applied(application).get("spec") or {}).get("env") or ()
    for manager, fields in _fields_at(application, ("f:spec", "f:env")):
        yield from (step.removeprefix("f:") for step in fields if manager != _CONTROLLER_MANAGER)


def _item(name: str) -> str:
    return "k:" + json.dumps({"name": name}, separators=(",", ":"))


def _fields_at(document: Document, path: tuple[str, ...]) -> Iterator[tuple[str, Document]]:
    for entry in document.get("metadata", {}).get("managedFields") or ():
        fields = entry.get("fieldsV1") or {}
        for step in path:
            fields = fields.get(step) or {}
        yield entry.get("manager", ""), fields
