"""Plan the Secrets that a Coolify template still lacks. Its data may depend on the existing ones, so they stay."""

from __future__ import annotations

import base64
from collections.abc import Collection, Mapping
from shlex import quote

from orchestr8.applications.boundary import referenced_names
from orchestr8.applications.objects import Document, annotations_of
from orchestr8.compose.coolify.generated import USED_VALUES, VALUE_KEY, new_secrets, secret_name
from orchestr8.errors import Conflict
from orchestr8.master.applications.requester import RequesterApi


async def missing_secrets(
    api: RequesterApi, project: str, given: Mapping[str, str], live: Collection[Document], seed: bytes
) -> list[Document]:
    """Raises Conflict."""
    stored = {}
    used = {key for each in live if given for key in referenced_names(each.get("spec"))}
    in_data = {name for each in live for name in annotations_of(each).get(USED_VALUES, "").split(",")}
    for variable, value in given.items():
        name = secret_name(project, variable)
        where = f"secret/{quote(name)} -n {api.namespace}"
        if secret := await api.find("Secret", name):
            stored[variable] = base64.b64decode(secret.get("data", {}).get(VALUE_KEY, "")).decode(errors="replace")
            if not stored[variable] or value not in ("", stored[variable]):
                state = "already has another value" if stored[variable] else "is stored without a value"
                raise Conflict(f"{variable} {state}. To replace it, first run: orchestr8 delete {where}")
        elif (("Secret", name) in used or variable in in_data) and not value:
            raise Conflict(
                f"the Secret with {variable} was deleted: set the variable, or see `orchestr8 history {where}`"
            )
    secrets = new_secrets(project, given, stored, seed)
    return [each | {"metadata": each["metadata"] | {"namespace": api.namespace}} for each in secrets]
