"""Read and write manifest text on a master. The limits are stricter than for files on the user's machine."""

from __future__ import annotations

import base64
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec

from orchestr8 import limits
from orchestr8.manifests import manifest_text, yaml_values
from orchestr8.manifests.user_fields import authored_part
from orchestr8.master.apiserver.fairness.budget import hold_memory
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.formats.json_size import check_json_size
from orchestr8.master.apiserver.messages import too_large


def manifest_budget() -> yaml_values.ParseBudget:
    return yaml_values.ParseBudget(max_values=limits.MANIFEST_VALUES, max_repeated_chars=limits.HTTP_BODY_BYTES)


async def read_manifests(text: bytes, source: str) -> list[manifest_text.Manifest]:
    """Return the objects in YAML or JSON text. Raises ManifestError, or HttpError 413 with the name of a limit."""
    usage = manifest_budget()
    check_json_size(text)
    try:
        manifests = await run_in_thread_if_large(len(text), partial(manifest_text.parse, text, source, usage=usage))
    except manifest_text.ManifestTooLarge as error:
        raise too_large(error.message) from error
    hold_memory(usage.repeated_chars)
    return manifests


async def to_yaml(document: dict[str, Any], *, whole: bool = False) -> str:
    if whole:
        shown = {**document, "metadata": {k: v for k, v in document["metadata"].items() if k != "managedFields"}}
    else:
        shown = _with_string_data(authored_part(document))
    return await run_in_thread_if_large(len(msgspec.json.encode(shown)), partial(yaml_values.dump, shown))


def _with_string_data(document: dict[str, Any]) -> dict[str, Any]:
    """Return a Secret with its text values moved to ``stringData``. Return any other object unchanged."""
    if (document.get("apiVersion"), document.get("kind")) != ("v1", "Secret"):
        return document
    texts: dict[str, Any] = {}
    for key, value in (document.get("data") or {}).items():
        with suppress(UnicodeDecodeError):
            texts[key] = base64.b64decode(value).decode()
    binary = {key: value for key, value in (document.get("data") or {}).items() if key not in texts}
    return {name: item for name, item in {**document, "data": binary, "stringData": texts}.items() if item != {}}
