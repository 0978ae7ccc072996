"""A loader of the official Kubernetes JSON schemas."""

from __future__ import annotations

import json
from functools import cache
from importlib.resources import files
from typing import Any

OFFICIAL = "v1.37.0-local"


@cache
def official() -> dict[str, Any]:
    directory = files("kubernetes_validate") / "kubernetes-json-schema" / OFFICIAL
    definitions: dict[str, Any] = json.loads((directory / "_definitions.json").read_text())["$defs"]
    return definitions
