"""Validate a value against its schema and collect all errors.

``old`` is the previous value at the same position. Unchanged values are not validated again, so an object stays
writable after its schema becomes stricter. Patterns are RE2 and are evaluated by ``matches`` in linear time. CEL rules
are evaluated in cel_rules.py. Source: the Kubernetes API reference (JSONSchemaProps) and "Validation ratcheting".
"""

from __future__ import annotations

import base64
import binascii
import datetime as dt
import re
from collections.abc import Callable
from typing import Any
from urllib.parse import urlsplit

import msgspec

from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.custom.pruning import HEAD, schema_of_field
from orchestr8.api.encoding import canonical
from orchestr8.api.machinery.durations import split_duration
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.util.addresses import parse_address

_MAC = re.compile(r"[0-9A-Fa-f]{2}([:-][0-9A-Fa-f]{2}){5,7}")
_UUID = re.compile(r"[0-9A-Fa-f]{8}-?([0-9A-Fa-f]{4}-?){3}[0-9A-Fa-f]{12}")
_NOT_IN_DURATIONS = re.compile(r"μ|(?<![0-9])\.")  # the Greek letter mu, and ".5" without its zero
_DATE_TIME = re.compile(r"\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d:\d\d(\.\d+)?([Zz]|[-+]\d\d:\d\d)")
_EMAIL = re.compile(r"[^@\s]{1,64}@[^@\s]{1,255}")
_MAX_FORMAT_CHARS = 2_048  # longer strings cannot match any of these formats


def fits_format(name: str, text: str) -> bool:
    check = _STRING_FORMATS.get(name)
    return check is None or ((check is _is_base64 or len(text) <= _MAX_FORMAT_CHARS) and check(text))


def format_bounds(name: str) -> tuple[int, int] | None:
    """Return the minimum and maximum of an integer format, or None."""
    return _INTEGER_BOUNDS.get(name)


def _is_base64(text: str) -> bool:
    try:
        base64.b64decode(text, validate=True)
    except binascii.Error:
        return False
    return True


def _is_date(text: str) -> bool:
    try:
        dt.date.fromisoformat(text)
    except ValueError:
        return False
    return len(text) == 10


def _is_date_time(text: str) -> bool:
    return _DATE_TIME.fullmatch(text) is not None and _is_date(text[:10]) and text[11:19] < "24:00:00"


def _is_address(version: int) -> Callable[[str], bool]:
    def check(text: str) -> bool:
        try:
            return parse_address(text).version == version
        except ValueError:
            return False

    return check


def _is_uri(text: str) -> bool:
    try:
        return bool(urlsplit(text).scheme)
    except ValueError:
        return False


def _full_match(pattern: re.Pattern[str]) -> Callable[[str], bool]:
    return lambda text: pattern.fullmatch(text) is not None


_STRING_FORMATS: dict[str, Callable[[str], bool]] = {
    "byte": _is_base64,
    "cidr": lambda text: "/" in text and not syntax.network(text),
    "date": _is_date,
    "date-time": _is_date_time,
    "datetime": _is_date_time,
    "duration": lambda text: split_duration(text) is not None and not _NOT_IN_DURATIONS.search(text),
    "email": _full_match(_EMAIL),
    "hostname": lambda text: not syntax.subdomain(text.lower()),
    "ipv4": _is_address(4),
    "ipv6": _is_address(6),
    "mac": _full_match(_MAC),
    "uri": _is_uri,
    "uuid": _full_match(_UUID),
}
_INTEGER_BOUNDS = {"int32": (-(2**31), 2**31 - 1), "int64": (-(2**63), 2**63 - 1)}
Matches = Callable[[str, str], bool]  # (pattern, text); raises ValueError if the search would take too long
NEW: Any = msgspec.UNSET  # value of ``old`` when there was no previous value


class SchemaChecker:
    """Validates values against their schemas and collects the errors."""

    def __init__(self, errors: FieldErrors, matches: Matches, limit_errors: FieldErrors | None = None) -> None:
        self._errors = errors
        # A search that was not made must fail the whole object, even inside ``not`` or ``oneOf``.
        self._limit_errors = errors if limit_errors is None else limit_errors
        self._matches = matches

    def check(self, schema: JSONSchemaProps, value: Any, path: str, old: Any = NEW, *, root: bool = False) -> None:
        """Check a value recursively.

        If ``root`` is set, the value is a whole object, whose metadata is checked elsewhere.
        """
        if old is not NEW and same(old, value):
            return
        if value is None:
            if schema.type and not schema.nullable:
                self._errors.invalid(path, None, f"must be of type {schema.type}")
            return
        if not self._has_type(schema, value, path):
            return
        self._check_enum(schema, value, path)
        match value:
            case str():
                self._check_string(schema, value, path)
            case int() | float() if not isinstance(value, bool):
                self._check_number(schema, value, path)
            case list():
                self._check_list(schema, value, path, old)
            case dict():
                self._check_object(schema, value, path, old, root or bool(schema.embedded_resource))
        self._check_combinators(schema, value, path)

    def _is_valid(self, schema: JSONSchemaProps, value: Any) -> bool:
        errors = FieldErrors()
        SchemaChecker(errors, self._matches, self._limit_errors).check(schema, value, "")
        return not errors.causes

    def _has_type(self, schema: JSONSchemaProps, value: Any, path: str) -> bool:
        if schema.int_or_string:
            expected, fits = "integer or string", isinstance(value, str) or _is_integer(value)
        else:
            expected = schema.type or ""
            fits = expected not in _TYPES or _TYPES[expected](value)
        if not fits:
            self._errors.invalid(path, value, f"must be of type {expected}")
        return fits

    def _check_enum(self, schema: JSONSchemaProps, value: Any, path: str) -> None:
        if schema.enum and not any(same(choice, value) for choice in schema.enum):
            self._errors.not_supported(path, value, [str(choice) for choice in schema.enum])

    def _check_string(self, schema: JSONSchemaProps, value: str, path: str) -> None:
        if schema.max_length is not None and len(value) > schema.max_length:
            self._errors.too_long(path, schema.max_length)
        elif schema.pattern:
            self._check_pattern(schema.pattern, value, path)
        if schema.min_length is not None and len(value) < schema.min_length:
            self._errors.invalid(path, value, f"should be at least {schema.min_length} chars long")
        if schema.format and not fits_format(schema.format, value):
            self._errors.invalid(path, value, f"must be of type {schema.format}")

    def _check_pattern(self, pattern: str, value: str, path: str) -> None:
        try:
            if not self._matches(pattern, value):
                self._errors.invalid(path, value, f"should match '{pattern}'")
        except ValueError as error:
            self._limit_errors.forbidden(path, str(error))

    def _check_number(self, schema: JSONSchemaProps, value: float, path: str) -> None:
        least, most = schema.minimum, schema.maximum
        if least is not None and (value < least or (schema.exclusive_minimum and value == least)):
            comparison = "greater than" if schema.exclusive_minimum else "greater than or equal to"
            self._errors.invalid(path, value, f"should be {comparison} {least:g}")
        if most is not None and (value > most or (schema.exclusive_maximum and value == most)):
            comparison = "less than" if schema.exclusive_maximum else "less than or equal to"
            self._errors.invalid(path, value, f"should be {comparison} {most:g}")
        if schema.multiple_of and not _is_integer(round(value / schema.multiple_of, 9)):
            self._errors.invalid(path, value, f"should be a multiple of {schema.multiple_of:g}")
        bounds = format_bounds(schema.format or "int64") if isinstance(value, int) else None
        if bounds is not None and not bounds[0] <= value <= bounds[1]:
            self._errors.invalid(path, value, f"must be of type {schema.format or 'int64'}")

    def _check_list(self, schema: JSONSchemaProps, value: list[Any], path: str, old: Any) -> None:
        self._check_count(path, len(value), "items", schema.min_items, schema.max_items)
        before = _by_key(schema, old) if isinstance(old, list) else {}
        if schema.items is not None:
            for index, item in enumerate(value):
                self.check(schema.items, item, f"{path}[{index}]", before.get(key_of(schema, item), NEW))
        if schema.list_type in ("set", "map"):
            keys: set[Any] = set()
            for index, item in enumerate(value):
                key = key_of(schema, item)
                if key in keys:
                    self._errors.duplicate(f"{path}[{index}]", _identity(schema, item))
                keys.add(key)

    def _check_object(self, schema: JSONSchemaProps, value: dict[str, Any], path: str, old: Any, root: bool) -> None:
        self._check_count(path, len(value), "properties", schema.min_properties, schema.max_properties)
        before = old if isinstance(old, dict) else {}
        for name in schema.required:
            if name not in value:
                self._errors.required(_join(path, name))
        if schema.embedded_resource:
            for name in ("apiVersion", "kind"):
                if not value.get(name):
                    self._errors.required(_join(path, name), "must not be empty")
        for name, item in value.items():
            field_schema = schema_of_field(schema, name)
            if field_schema is not None and not (root and name in HEAD[:2]):
                self.check(field_schema, item, _join(path, name), before.get(name, NEW))
            elif field_schema is None and schema.additional_properties is False:
                self._errors.forbidden(_join(path, name), "no other fields are allowed here")

    def _check_combinators(self, schema: JSONSchemaProps, value: Any, path: str) -> None:
        for each in schema.all_of:
            self.check(each, value, path)
        if schema.any_of and not any(self._is_valid(each, value) for each in schema.any_of):
            self._errors.invalid(path, value, "must validate at least one schema (anyOf)")
        if schema.one_of and sum(self._is_valid(each, value) for each in schema.one_of) != 1:
            self._errors.invalid(path, value, "must validate one and only one schema (oneOf)")
        if schema.not_ is not None and self._is_valid(schema.not_, value):
            self._errors.invalid(path, value, "must not validate the schema (not)")

    def _check_count(self, path: str, count: int, what: str, least: int | None, most: int | None) -> None:
        if least is not None and count < least:
            self._errors.invalid(path, count, f"should have at least {least} {what}")
        if most is not None and count > most:
            self._errors.too_many(path, count, most)


def same(one: Any, other: Any) -> bool:
    """Return whether two values are equal as JSON: 1 equals 1.0, but not true."""
    return bool(one == other) and isinstance(one, bool) == isinstance(other, bool)


def key_of(schema: JSONSchemaProps, item: Any) -> Any:
    """Return a hashable key that identifies an item of a set or map list."""
    return canonical.encode(_identity(schema, item))


def _identity(schema: JSONSchemaProps, item: Any) -> Any:
    if schema.list_type == "map" and isinstance(item, dict):
        return {name: item[name] for name in schema.list_map_keys if name in item}
    return item


def _by_key(schema: JSONSchemaProps, items: list[Any]) -> dict[Any, Any]:
    """Index the items of a map list by key. Items of other lists cannot be matched with previous values."""
    return {key_of(schema, item): item for item in items} if schema.list_type == "map" else {}


def _is_integer(value: Any) -> bool:
    return not isinstance(value, bool) and (isinstance(value, int) or (isinstance(value, float) and value.is_integer()))


_TYPES: dict[str, Callable[[Any], bool]] = {
    "array": lambda value: isinstance(value, list),
    "boolean": lambda value: isinstance(value, bool),
    "integer": _is_integer,
    "number": lambda value: isinstance(value, int | float) and not isinstance(value, bool),
    "object": lambda value: isinstance(value, dict),
    "string": lambda value: isinstance(value, str),
}


def _join(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name
