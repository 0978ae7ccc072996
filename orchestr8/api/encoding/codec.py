"""Convert objects to and from JSON and plain dicts.

There are two entry points. ``decode`` is fast typed decoding for data that we encoded ourselves. ``read`` is for client
input: it interprets JSON as Kubernetes does (null and zero values of optional fields count as absent, and a number is
accepted as a quantity), reports unknown fields, and turns type errors into BadRequest with a path such as
``spec.containers[0].ports[0].containerPort``.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable
from datetime import UTC, datetime
from functools import cache
from typing import Any, cast

import msgspec

from orchestr8.api import kinds
from orchestr8.api.cluster.node import Lease
from orchestr8.api.core.events import Event
from orchestr8.api.custom import object as custom
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.encoding import base64_text, canonical
from orchestr8.api.encoding.type_errors import json_type_name, type_errors
from orchestr8.api.fields import ApiStruct, Time
from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.shape import FieldInfo, Shape, fields_of
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.errors import BadRequest
from orchestr8.limits import FIELD_ERRORS, JSON_DEPTH

# As in Go, null in a map or list decodes to the zero value. Keyed by shape form or scalar type.
_ZERO_VALUES: dict[str, Any] = {
    "list": (),
    "object": {},
    "map": {},
    "string": "",
    "bytes": "",
    "integer": 0,
    "quantity": 0,
}
_PATH_CHARS = 1_024  # a path is copied for every child, so one huge key would make reading a body quadratic
_DUPLICATES_REPORTED = 10_000
_UTC_SECONDS_CHARS = len("2026-01-02T03:04:05Z")

_members = msgspec.json.Decoder(dict[str, msgspec.Raw])


def encode(obj: ApiStruct) -> bytes:
    """Encode an object as JSON. Equal objects give equal bytes."""
    if isinstance(obj, CustomObject):
        return canonical.encode(custom.to_mapping(obj))
    if isinstance(obj, Lease | Event):
        obj = _with_six_digits(obj)
    return canonical.encode(obj)


def size(obj: ApiStruct) -> int:
    """Return the size in bytes of the encoded object, without the cost of sorting."""
    return len(_unsorted(obj))


def field_sizes(obj: ApiStruct) -> dict[str, int]:
    """Return the encoded size in bytes of each top-level field."""
    return {name: len(value) for name, value in _members.decode(_unsorted(obj)).items()}


def decode(kind: str, data: bytes) -> Any:
    """Decode an object that ``encode`` wrote. Raises NotFound (the kind is not served) and BadRequest."""
    try:
        if custom.is_custom(kind):
            return custom.decode(kind, data)
        return _decoder(class_of(kind)).decode(data)
    except msgspec.DecodeError as error:
        raise BadRequest(f"{kind}: {error}") from error


def to_builtins(obj: ApiStruct) -> dict[str, Any]:
    """Convert an object to the plain dict that its JSON would parse to. The caller may modify the result."""
    value = msgspec.json.decode(encode(obj))
    assert isinstance(value, dict)
    return value


def from_builtins(kind: str, value: dict[str, Any]) -> Any:
    """Convert a plain dict to an object, ignoring unknown fields. Raises BadRequest with the field's path."""
    return read(kind, value)[0]


def read(kind: str, value: dict[str, Any], cls: type[ApiStruct] | None = None) -> tuple[Any, list[str]]:
    """Convert client-supplied JSON to an object, and also return the paths of unknown fields.

    ``cls`` selects the model for a kind that is served in several forms. Raises NotFound if the kind is not served, and
    BadRequest if the body is of another kind or has values of the wrong type. The error lists all type errors, so the
    user can fix them in one attempt.
    """
    cls = cls or class_of(kind)
    if not isinstance(value, dict):
        raise BadRequest(f"{kind}: expected an object, got {json_type_name(type(value).__name__)}")
    _check_kind(kind, cls, value)
    unknown: list[str] = []
    cleaned = _clean_object(cls, value, "", unknown)
    for name in ("kind", "apiVersion"):
        if cleaned.get(name) == "":
            del cleaned[name]
    try:
        return msgspec.convert(cleaned, cls), unknown
    except msgspec.ValidationError as error:
        problems = [*type_errors(cls, cleaned), *strict_errors(unknown, check_depth(value))]
        version = cls().api_version.rpartition("/")[2]  # type: ignore[attr-defined]
        raise BadRequest(
            f'{kind} in version "{version}" cannot be handled as a {kind}: {join_errors(problems)}'
        ) from error


def read_metadata(value: Any) -> tuple[ObjectMeta, list[str]]:
    """Read the metadata of a custom object, by the same rules as ``read``."""
    unknown: list[str] = []
    cleaned = _clean_object(Object, {"metadata": value}, "", unknown)
    try:
        return msgspec.convert(cleaned, Object).metadata, unknown
    except msgspec.ValidationError as error:
        raise BadRequest(join_errors(type_errors(Object, cleaned))) from error


def strict_errors(unknown: Iterable[str], duplicates: Iterable[str]) -> list[str]:
    """Format unknown fields and duplicate keys as Kubernetes' strict field validation does."""
    return [f'unknown field "{path}"' for path in unknown] + [f'duplicate field "{path}"' for path in duplicates]


def join_errors(errors: list[str]) -> str:
    """Join the messages into one line, truncated to the maximum number of errors per response."""
    more = len(errors) - FIELD_ERRORS
    return ", ".join(errors[:FIELD_ERRORS]) + (f", and {more} more" if more > 0 else "")


def class_of(kind: str) -> type[ApiStruct]:
    """Return the model of a kind, a subresource body or a node-only object. Raises NotFound."""
    return kinds.BODIES.get(kind) or kinds.NODE_OBJECTS.get(kind) or kinds.by_name(kind).cls


def load_json(data: bytes) -> tuple[Any, list[str]]:
    """Parse JSON and return its value and the paths of duplicate keys. The last duplicate wins.

    Raises BadRequest if the text is not JSON, is nested too deeply, or contains NaN or infinity.
    """
    try:
        text = data.decode()
        if text.startswith("\ufeff"):
            raise ValueError("it starts with a byte-order mark")
        value = _text_decoder().decode(text)
        if "\\u" in text:
            msgspec.json.encode(value)  # rejects lone surrogates, which could not be encoded later
    except UnicodeError as error:
        raise BadRequest(f"the body is not valid UTF-8 text: {error}") from error
    except RecursionError as error:
        raise BadRequest(f"the body is nested deeper than {JSON_DEPTH} levels") from error
    except ValueError as error:
        raise BadRequest(f"the body is not valid JSON: {error}") from error
    return value, check_depth(value)


def check_depth(value: Any) -> list[str]:
    """Check the nesting depth and return the paths of duplicate keys.

    Raises BadRequest if the value is nested deeper than ``JSON_DEPTH``.
    """
    duplicates: list[str] = []
    _check_nesting(value, "", 1, duplicates)
    return duplicates


def object_from_pairs(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a dict from key-value pairs, recording any duplicate keys."""
    value = dict(pairs)
    if len(value) == len(pairs):
        return value
    repeated = _ObjectWithDuplicates(value)
    keys: set[str] = set()
    repeated.duplicate_keys = sorted({key for key, _ in pairs if key in keys or keys.add(key)})  # type: ignore[func-returns-value]
    return repeated


# -- reading as Kubernetes does --------------------------------------------------------------------


def _check_kind(kind: str, cls: type[ApiStruct], value: dict[str, Any]) -> None:
    if kind == "DeleteOptions":  # clients send it with the API group of the object being deleted
        return
    expected = cls()
    for name, attribute in (("kind", "kind"), ("apiVersion", "api_version")):
        actual, required = value.get(name), getattr(expected, attribute)
        if actual and actual != required:
            raise BadRequest(f"{name}: the body has {str(actual)[:100]!r}, expected {required!r}")


def _clean_object(cls: type[ApiStruct], value: dict[str, Any], path: str, unknown: list[str]) -> dict[str, Any]:
    fields = fields_of(cls)
    cleaned: dict[str, Any] = {}
    for name, item in value.items():
        field = fields.get(name)
        if field is not None and type(item) is str and item and field.shape.scalar == "string" and not field.shape.raw:
            cleaned[name] = item  # fast path for the most common case
            continue
        field_path = f"{path}.{name}" if path else str(name)
        if field is None:
            unknown.append(field_path)
        elif item is not None and not _is_absent(field, item):
            cleaned[name] = _clean(field.shape, item, field_path, unknown)
    return cleaned


def _clean(shape: Shape, value: Any, path: str, unknown: list[str]) -> Any:
    """Normalise ``value`` according to ``shape``. The typed conversion later rejects values of the wrong type."""
    if shape.form == "object" and isinstance(value, dict):
        assert shape.cls is not None
        return _clean_object(shape.cls, value, path, unknown)
    if shape.form == "list" and isinstance(value, list | tuple):
        assert shape.item is not None
        if shape.item.form == "scalar" and shape.item.scalar == "string" and None not in value:
            return value
        return [_clean_item(shape.item, item, f"{path}[{index}]", unknown) for index, item in enumerate(value)]
    if shape.form == "map" and isinstance(value, dict):
        assert shape.item is not None
        return {
            key: _clean_item(shape.item, item, f"{path}.{key}"[:_PATH_CHARS], unknown) for key, item in value.items()
        }
    if shape.form == "scalar" and shape.scalar == "time":
        return _to_utc(value, shape.micro)
    if shape.form == "scalar" and shape.scalar == "quantity":
        return _quantity_text(value)
    if shape.form == "scalar" and shape.scalar == "bytes":
        return base64_text.strip_line_breaks(value)
    return msgspec.Raw(canonical.encode(value)) if shape.raw else value


def _clean_item(shape: Shape, item: Any, path: str, unknown: list[str]) -> Any:
    if item is None:
        item = _ZERO_VALUES.get(shape.scalar if shape.form == "scalar" else shape.form)
    return _clean(shape, item, path, unknown)


def _to_utc(value: Any, has_microseconds: bool) -> Any:
    """Return a time as Kubernetes stores it: in UTC, and in whole seconds unless the field has microseconds."""
    if not isinstance(value, str) or (value.endswith("Z") and (has_microseconds or len(value) == _UTC_SECONDS_CHARS)):
        return value
    try:
        moment: datetime = msgspec.convert(value, Time).astimezone(UTC)
    except (msgspec.ValidationError, OverflowError):
        return value
    return moment if has_microseconds else moment.replace(microsecond=0)


def _is_absent(field: FieldInfo, value: Any) -> bool:
    if field.required or field.zero_matters or field.shape.form != "scalar":
        return False
    match field.shape.scalar:
        case "string":
            return isinstance(value, str) and not value
        case "boolean":
            return value is False
        case "integer":
            return type(value) is int and value == 0
    return False


def _quantity_text(value: Any) -> Any:
    """Return the canonical text of a quantity or number. Leave invalid values for validation to report."""
    if isinstance(value, bool):
        return value
    if isinstance(value, int | float):
        value = str(value)
    if isinstance(value, str) and quantity.is_valid(value.strip()):
        return quantity.canonical(value.strip())
    return value


def _unsorted(obj: ApiStruct) -> bytes:
    return canonical.unsorted(custom.to_mapping(obj) if isinstance(obj, CustomObject) else obj)


# -- JSON text -------------------------------------------------------------------------------------


class _ObjectWithDuplicates(dict[str, Any]):
    """A JSON object whose source text had duplicate keys."""

    duplicate_keys: list[str]


def _reject_constant(name: str) -> Any:
    raise ValueError(f"{name} is not a JSON value")


def _finite_float(text: str) -> float:
    value = float(text)
    if not math.isfinite(value):
        raise ValueError(f"{text[:40]} is too large for a number")
    return value


def _check_nesting(value: Any, path: str, depth: int, duplicates: list[str]) -> None:
    if depth > JSON_DEPTH + 1:
        raise BadRequest(f"{path[:200]}: nested deeper than {JSON_DEPTH} levels")
    path = path[:_PATH_CHARS]
    if isinstance(value, dict):
        if isinstance(value, _ObjectWithDuplicates) and len(duplicates) < _DUPLICATES_REPORTED:
            duplicates += [f"{path}.{key}" if path else key for key in value.duplicate_keys]
        for key, item in value.items():
            if isinstance(item, dict | list):
                _check_nesting(item, f"{path}.{key}" if path else key, depth + 1, duplicates)
    elif isinstance(value, list):
        for index, item in enumerate(value):
            if isinstance(item, dict | list):
                _check_nesting(item, f"{path}[{index}]", depth + 1, duplicates)


@cache
def _text_decoder() -> json.JSONDecoder:
    return json.JSONDecoder(
        object_pairs_hook=object_from_pairs, parse_constant=_reject_constant, parse_float=_finite_float
    )


@cache
def _decoder(cls: type[ApiStruct]) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(cls)


def _with_six_digits(obj: Lease | Event) -> Lease | Event:
    """Write MicroTime values with all six digits. Go clients require them, and msgspec omits a zero fraction."""
    field_name = "spec" if isinstance(obj, Lease) else "series"
    holder: ApiStruct | None = getattr(obj, field_name)
    whole = _expand_micro_times(holder) if holder is not None else None
    whole_obj: ApiStruct = _expand_micro_times(obj) if isinstance(obj, Event) else obj
    return cast(
        Lease | Event, whole_obj if whole is holder else msgspec.structs.replace(whole_obj, **{field_name: whole})
    )


def _expand_micro_times(holder: ApiStruct) -> ApiStruct:
    changes = {
        field.attribute: _six_digits(moment)
        for field in fields_of(type(holder)).values()
        if field.shape.micro and (moment := getattr(holder, field.attribute)) is not None and moment.microsecond == 0
    }
    return msgspec.structs.replace(holder, **changes) if changes else holder


def _six_digits(moment: datetime) -> msgspec.Raw:
    return msgspec.Raw(f'"{moment.isoformat(timespec="microseconds").replace("+00:00", "Z")}"'.encode())
