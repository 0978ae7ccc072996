"""Find all values of the wrong type in an object, with their paths.

msgspec's conversion stops at the first error. This module repeats the conversion on smaller and smaller parts of the
failing value. A valid part costs a single conversion, however large it is.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import msgspec

from orchestr8.api.fields import ApiStruct
from orchestr8.api.machinery.shape import Shape, fields_of
from orchestr8.limits import FIELD_ERRORS

# Converts a value at a specific position and returns the error, or None if the value is valid.
_Check = Callable[[Any], str | None]

_JSON_TYPE_NAMES = {
    "int": "integer",
    "str": "string",
    "bool": "boolean",
    "float": "number",
    "array": "list",
    "dict": "object",
    "NoneType": "null",
}


def type_errors(cls: type[ApiStruct], value: dict[str, Any]) -> list[str]:
    """Return a message such as ``spec.replicas: expected integer, got string`` for each type error.

    The result is limited to the maximum number of errors per response. ``value`` must have no unknown fields.
    """
    return list(islice(_object_errors(cls, value, ""), FIELD_ERRORS))


def json_type_name(name: str) -> str:
    """Return the JSON name of a Python type."""
    return _JSON_TYPE_NAMES.get(name, name)


def _object_errors(cls: type[ApiStruct], value: dict[str, Any], path: str) -> Iterator[str]:
    for name, field in fields_of(cls).items():
        if name in value:
            field_path = f"{path}.{name}" if path else name
            yield from _value_errors(field.shape, value[name], field_path, _field_checker(cls, name))


def _value_errors(shape: Shape, value: Any, path: str, check: _Check) -> Iterator[str]:
    error = check(value)
    if error is None:
        return
    inside: Iterator[str] = iter(())
    if shape.form == "object" and isinstance(value, dict):
        assert shape.cls is not None
        inside = _object_errors(shape.cls, value, path)
    elif shape.form == "list" and isinstance(value, list):
        inside = (
            each
            for index, item in enumerate(value)
            for each in _value_errors(_item(shape), item, f"{path}[{index}]", lambda item: check([item]))
        )
    elif shape.form == "map" and isinstance(value, dict):
        inside = (
            each
            for key, item in value.items()
            for each in _value_errors(_item(shape), item, f"{path}.{key}", lambda item: check({"": item}))
        )
    first = next(inside, None)
    yield first or f"{path}: {error}"
    yield from inside


def _item(shape: Shape) -> Shape:
    assert shape.item is not None
    return shape.item


def _field_checker(cls: type[ApiStruct], name: str) -> _Check:
    def check(value: Any) -> str | None:
        try:
            msgspec.convert({name: value}, cls)
        except msgspec.ValidationError as error:
            return _reword(str(error))
        return None

    return check


def _reword(message: str) -> str:
    """Reword msgspec's message: ``Expected `int`, got `str` - at ...`` becomes ``expected integer, got string``."""
    text = re.sub(
        r"`([^`]*)`",
        lambda quoted: " or ".join(json_type_name(part) for part in quoted[1].removesuffix(" | null").split(" | ")),
        message.partition(" - at `")[0],
    )
    return text[:1].lower() + text[1:]
