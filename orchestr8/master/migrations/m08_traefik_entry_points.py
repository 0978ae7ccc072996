"""Give the Traefik setup of a project that feb1bfb6 moved from Docker the public port of each entry point.

That version did not read Traefik's configuration file, so a setup can lack the entry points. It also recorded their
ports inside the container, such as 8443 for 443.
"""

from __future__ import annotations

import re
from typing import Any

import msgspec

from orchestr8.api.core.configuration import Secret
from orchestr8.master.migrations.migration import Migration
from orchestr8.store.view import View

_FIELD = "setup.json"
_USUAL_PORTS = {"web": 80, "http": 80, "websecure": 443, "web-secure": 443, "https": 443}


def _convert(secret: Secret, _view: View) -> Secret:
    if "compose.orchestr8.io/routes-of" not in secret.metadata.labels:
        return secret
    try:
        setup = msgspec.json.decode(secret.data.get(_FIELD, b""), type=dict[str, Any])
        settings = msgspec.convert(setup.get("settings"), dict[str, str])
    except msgspec.MsgspecError:  # the next release reports it
        return secret
    if (converted := _with_public_ports(settings)) == settings:
        return secret
    data = msgspec.json.encode(setup | {"settings": converted})
    return msgspec.structs.replace(secret, data=secret.data | {_FIELD: data})


def _with_public_ports(settings: dict[str, str]) -> dict[str, str]:
    names = {key: match[1] for key in settings if (match := re.fullmatch(r"entrypoints\.([^.]*)\.address", key))}
    if names:
        return settings | {key: _public_address(name, settings[key]) for key, name in names.items()}
    usual: dict[str, str] = {}
    for name, port in _USUAL_PORTS.items():
        usual |= {f"entrypoints.{name}.address": f":{port}", f"entrypoints.{name}.http.tls": str(port == 443)}
    return usual | settings


def _public_address(name: str, address: str) -> str:
    match = re.fullmatch(r"(?:0\.0\.0\.0)?:(\d{1,5})(?:/tcp)?", address)
    port = int(match[1]) if match else 0
    port = port if port in (0, 80, 443) else _USUAL_PORTS.get(name, 0)
    return f":{port}" if port else "private"


MIGRATION = Migration(kinds=("Secret",), marker=_FIELD, convert=_convert, is_exported=True)
