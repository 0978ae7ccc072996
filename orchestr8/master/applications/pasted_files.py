"""Keep a pasted Compose file and its variables in a Secret, which the Application's source names.

Each version has a Secret of its own, so an undo or a rollback also returns to the earlier file.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import NamedTuple

from orchestr8.api.application import ApplicationSource
from orchestr8.api.core.configuration import Secret
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import Document
from orchestr8.applications.origin import DEPLOYED_FROM
from orchestr8.applications.plan import Removal
from orchestr8.compose.objects import label_value
from orchestr8.compose.variables import VariableUsage, format_env_file, parse_env_file
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.applications.requester import RequesterApi

_TYPE = "orchestr8.io/pasted-compose"
_FILE, _VARIABLES = "compose.yaml", "env"
_HOLDERS = ("Deployment", "ReplicaSet", "DaemonSet", "Job")


class PastedFile(NamedTuple):
    text: str
    variables: Mapping[str, str]

    @property
    def env_file(self) -> str:
        return format_env_file(self.variables)

    def to_secret(self, name: str, project: str) -> Document:
        metadata = {"name": name, "labels": {PROJECT_LABEL: label_value(project)}}
        data = {_FILE: self.text, _VARIABLES: self.env_file}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "type": _TYPE, "stringData": data}


async def read_pasted(api: RequesterApi, source: ApplicationSource) -> PastedFile | None:
    """Return None if the source is not pasted. Raises NotFound and BadRequest."""
    if not (name := source.pasted):
        return None
    secret = await api.find("Secret", name)
    if secret is None or _FILE not in (data := secret.get("data", {})):
        raise NotFound(f"secret {name}, which held the Compose file, is gone: paste the file again")
    try:
        text, variables = (base64.b64decode(data.get(each, "")).decode() for each in (_FILE, _VARIABLES))
        return PastedFile(text, parse_env_file(variables, {}, VariableUsage()))
    except ValueError as error:
        raise BadRequest(f"secret {name} is damaged ({error}): paste the Compose file again") from error


async def remove_unused_files(api: RequesterApi, project: str, *kept: str) -> None:
    """Delete the versions of the project's file to which no revision can return."""
    view, label = api.view, label_value(project)
    holders = (each.obj.metadata for kind in _HOLDERS for each in view.stored_list(kind, api.namespace))
    origins = " ".join(each.annotations.get(DEPLOYED_FROM, "") for each in holders)
    for secret in view.list(Secret, api.namespace):
        name, is_own = secret.metadata.name, (secret.type, secret.metadata.labels.get(PROJECT_LABEL)) == (_TYPE, label)
        if is_own and name not in kept and f'"{name}"' not in origins:
            await api.delete(Removal("Secret", name, secret.metadata.uid))
