"""The facts besides a project's own labels that decide its routes. They are stored, so that Docker can be removed."""

from __future__ import annotations

import base64
from collections.abc import Iterable

import msgspec

from orchestr8.compose.objects import Object, new_object, object_name
from orchestr8.errors import BadRequest

_KEY = "setup.json"


class TraefikSetup(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """``middlewares`` are labels that the services do not have in the files. All keys of labels are in lower case."""

    settings: dict[str, str]
    middlewares: dict[str, str]
    exposed_ports: dict[str, list[str]]  # by service


def setup_secret(project: str, setup: TraefikSetup, own_labels: dict[str, str]) -> Object:
    """A middleware may contain password hashes."""
    data = {_KEY: base64.b64encode(msgspec.json.encode(setup)).decode()}
    return new_object("Secret", _secret_name(project), own_labels, data=data)


def read_setup(project: str, secrets: Iterable[Object]) -> TraefikSetup | None:
    """Return the setup if one of the Secrets has it. Raises BadRequest."""
    name = _secret_name(project)
    if (secret := next((each for each in secrets if each["metadata"]["name"] == name), None)) is None:
        return None
    try:
        return msgspec.json.decode(base64.b64decode(secret.get("data", {}).get(_KEY, "")), type=TraefikSetup)
    except msgspec.MsgspecError as error:
        raise BadRequest(
            f"the Secret {name} is corrupt ({error}): revert it, or delete it and edit the Ingresses yourself"
        ) from error


def _secret_name(project: str) -> str:
    return object_name(project, "traefik-setup")
