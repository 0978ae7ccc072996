"""Find the values that an application's variables will have after a release, for its build. Pure."""

from __future__ import annotations

import base64
from collections.abc import Mapping

from orchestr8.applications.objects import APPLICATION_LABEL, DeployOptions, Document, annotations_of, main_container
from orchestr8.applications.variables import OWN_SECRET, VALUES_INFIX


class StoredVariables:
    """The variables with these prefixes. ``secrets`` names the Secrets that ``values`` needs.

    A reference to any Secret but the application's own, such as a database's, is never followed.
    """

    def __init__(self, app: DeployOptions, deployment: Document | None, prefixes: tuple[str, ...]) -> None:
        self._app, self._env_file = app, ""
        self._plain: dict[str, str] = {}
        self._references: dict[str, str] = {}
        if deployment and deployment["metadata"].get("labels", {}).get(APPLICATION_LABEL) == app.name:
            if app.env_file is None:
                self._env_file = annotations_of(deployment["spec"]["template"]).get(OWN_SECRET, "")
            for each in (
                each for each in main_container(deployment).get("env", ()) if each["name"].startswith(prefixes)
            ):
                secret = each.get("valueFrom", {}).get("secretKeyRef", {}).get("name", "")
                if "valueFrom" not in each:
                    self._plain[each["name"]] = each.get("value", "").replace("$$", "$")
                elif secret.startswith(app.name + VALUES_INFIX):
                    self._references[each["name"]] = secret
        self.secrets = sorted({self._env_file, *self._references.values()} - {""})

    def values(self, secrets: Mapping[str, Document | None]) -> dict[str, str]:
        app, data = self._app, {name: _decoded(each) for name, each in secrets.items()}
        referenced = {name: data[secret].get(name, "") for name, secret in self._references.items()}
        stored = data.get(self._env_file, {}) | self._plain | referenced
        kept = {name: text for name, text in stored.items() if name not in app.unset_env}
        return (app.env_file or {}) | kept | app.secret_env | app.env


def _decoded(secret: Document | None) -> dict[str, str]:
    data = (secret or {}).get("data") or {}
    return {key: base64.b64decode(each).decode(errors="replace") for key, each in data.items()}
