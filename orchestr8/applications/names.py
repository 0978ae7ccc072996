"""The label of a Compose project, and the names of generated objects. Pure."""

from __future__ import annotations

import hashlib
import json
import re
from typing import Any

PROJECT_LABEL = "compose.orchestr8.io/project"
_NAME_CHARS = 63
_DIGEST_CHARS = 10


def digest(value: Any) -> str:
    return hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:_DIGEST_CHARS]


def object_name(*parts: str) -> str:
    """Return a name valid for every kind: ``My_DB`` becomes ``my-db``. Long names are truncated and hashed."""
    name = re.sub(r"[^a-z0-9]+", "-", "-".join(parts).lower()).strip("-")
    if not name[:1].isalpha():
        name = f"x-{name or digest(parts)}"
    return name if len(name) <= _NAME_CHARS else f"{name[: _NAME_CHARS - _DIGEST_CHARS - 1]}-{digest(parts)}"
