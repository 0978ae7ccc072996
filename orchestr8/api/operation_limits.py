"""Limit the length of an Operation's texts, which every viewer of its namespace downloads. Pure.

A request is rejected if a text is too long, and the leader shortens its own texts. Both walk the values, so a new field
has a limit from the start.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from orchestr8.api.operation import RELEASE, WATCH, OperationRequester, OperationSpec
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.errors import Cause
from orchestr8.limits import KIB

_REQUEST_BYTES = 4 * KIB
_REQUEST_BYTES_BY_PATH = {"spec.type": 63, "spec.target": 320}  # a target is a kind and a name
_RELEASE_BYTES_BY_PATH = dict.fromkeys(("spec.parameters.request", "spec.parameters.checkout"), 512 * KIB)  # encrypted
_STATUS_CHARS = KIB
_STATUS_CHARS_BY_FIELD = {"error": 16 * KIB, "result": 16 * KIB}
# The output limits itself, and an operation cannot resume from a shortened state. The store limits the whole object.
_UNSHORTENED_FIELDS = ("output", "state")
_ELLIPSIS = " ... "


def too_long_texts(spec: OperationSpec, requester: OperationRequester) -> tuple[Cause, ...]:
    """Return an error for each text of a new operation that exceeds its limit."""
    errors = FieldErrors()
    limits = _REQUEST_BYTES_BY_PATH | (_RELEASE_BYTES_BY_PATH if spec.type in (RELEASE, WATCH) else {})
    for root, value in (("spec", spec), ("status.requester", requester)):
        for path, text in _find_texts(root, msgspec.to_builtins(value)):
            if len(text.encode()) > (limit := limits.get(path, _REQUEST_BYTES)):
                errors.too_long(path, limit)
    return errors.causes


def shorten_status(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return fields of the status with each text within its limit."""
    return {
        name: value
        if name in _UNSHORTENED_FIELDS
        else _shorten_texts(msgspec.to_builtins(value), _STATUS_CHARS_BY_FIELD.get(name, _STATUS_CHARS))
        for name, value in fields.items()
    }


def _find_texts(path: str, value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict):
        for name, each in value.items():
            yield from _find_texts(f"{path}.{name}", each)
    elif isinstance(value, list | tuple):
        for index, each in enumerate(value):
            yield from _find_texts(f"{path}[{index}]", each)


def _shorten_texts(value: Any, limit_chars: int) -> Any:
    if isinstance(value, dict):
        return {name: _shorten_texts(each, limit_chars) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return [_shorten_texts(each, limit_chars) for each in value]
    if isinstance(value, str) and len(value) > limit_chars:
        kept = (limit_chars - len(_ELLIPSIS)) // 2  # the end of a failure's message says what state it has left
        return value[:kept] + _ELLIPSIS + value[-kept:]
    return value
