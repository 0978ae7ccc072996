"""Apply the three patch formats of the Kubernetes API to plain dicts, selected by the request's content type.

Patches do not validate: the result is decoded, defaulted and validated like any other request body. Server-side apply,
the fourth PATCH format, tracks field ownership and is in api/apply.
"""

from __future__ import annotations

from typing import Any

from orchestr8.api.fields import ApiStruct
from orchestr8.api.patch.json_patch import json_patch
from orchestr8.api.patch.merge import merge_patch
from orchestr8.api.patch.strategic import strategic_merge_patch
from orchestr8.errors import BadRequest

JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_MERGE_PATCH = "application/strategic-merge-patch+json"
APPLY_PATCH = "application/apply-patch+yaml"
CONTENT_TYPES = (JSON_PATCH, MERGE_PATCH, STRATEGIC_MERGE_PATCH, APPLY_PATCH)


def apply_patch(content_type: str, cls: type[ApiStruct], target: dict[str, Any], patch: Any) -> dict[str, Any]:
    """Apply ``patch`` to ``target``, an object of ``cls`` as a plain dict. Neither is modified.

    Raises BadRequest if the patch is malformed or ``content_type`` is not one of the three formats, and Invalid if a
    JSON patch does not apply to the target or its test fails.
    """
    match content_type:
        case "application/json-patch+json":
            return json_patch(target, patch)
        case "application/merge-patch+json":
            if not isinstance(patch, dict):
                raise BadRequest("a merge patch must be a JSON object")
            merged: dict[str, Any] = merge_patch(target, patch)
            return merged
        case "application/strategic-merge-patch+json":
            return strategic_merge_patch(cls, target, patch)
    raise BadRequest(f"{content_type[:100]!r} is not a supported patch type; use one of {', '.join(CONTENT_TYPES[:3])}")


__all__ = [
    "APPLY_PATCH",
    "CONTENT_TYPES",
    "JSON_PATCH",
    "MERGE_PATCH",
    "STRATEGIC_MERGE_PATCH",
    "apply_patch",
    "json_patch",
    "merge_patch",
    "strategic_merge_patch",
]
