"""Check that a schema is structural: each field is declared once with one type, so objects can be pruned and merged.

Schemas under allOf, anyOf, oneOf and not may only validate values and cannot add fields or types. Source: Kubernetes,
"Specifying a structural schema".
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.cel import engine
from orchestr8.api.custom.cel_rules import REASONS, is_transition, rule_problem
from orchestr8.api.custom.definition import JSONSchemaProps
from orchestr8.api.custom.pruning import fill_defaults, prune, schema_of_field
from orchestr8.api.custom.schema_validation import SchemaChecker
from orchestr8.api.validation.field_errors import FieldErrors

_TYPES = ("array", "boolean", "integer", "number", "object", "string")
_FORBIDDEN_FIELDS = (
    "additional_items",
    "definitions",
    "dependencies",
    "id",
    "pattern_properties",
    "ref",
    "schema",
    "unique_items",
)
_STRUCTURAL_FIELDS = [
    "additional_properties",
    "default",
    "description",
    "nullable",
    "title",
    "type",
    "embedded_resource",
    "int_or_string",
    "list_map_keys",
    "list_type",
    "map_type",
    "preserve_unknown_fields",
    "validations",
]
_EMPTY_SCHEMA = JSONSchemaProps()
_JSON_NAMES = {each.name: each.encode_name for each in msgspec.structs.fields(JSONSchemaProps)}


def check_schema(errors: FieldErrors, schema: JSONSchemaProps, path: str) -> None:
    """Check the schema of a whole object."""
    if schema.type != "object":
        errors.invalid(f"{path}.type", schema.type or "", "must be object at the root")
    if schema.nullable:
        errors.forbidden(f"{path}.nullable", "nullable cannot be true at the root")
    metadata = schema.properties.get("metadata")
    if metadata is not None and set(metadata.properties) - {"name", "generateName"}:
        errors.forbidden(f"{path}.properties[metadata]", "must not specify anything other than name and generateName")
    _check(errors, schema, path, correlated=True)


def find(schema: JSONSchemaProps, fields: tuple[str, ...]) -> JSONSchemaProps | None:
    """Return the schema of the field at this path, or None."""
    field_schema: JSONSchemaProps | None = schema
    for name in fields:
        field_schema = schema_of_field(field_schema, name) if field_schema is not None else None
    return field_schema


def _check(errors: FieldErrors, schema: JSONSchemaProps, path: str, *, correlated: bool) -> None:
    """Check a schema and all its subschemas.

    ``correlated`` says whether a value here can be matched with its previous version, which transition rules need.
    """
    for name in _FORBIDDEN_FIELDS:
        if getattr(schema, name):
            errors.forbidden(f"{path}.{_JSON_NAMES[name]}", "is not allowed in a structural schema")
    _check_type(errors, schema, path)
    _check_list(errors, schema, path)
    if schema.pattern and (problem := engine.pattern_problem(schema.pattern)):
        errors.invalid(f"{path}.pattern", schema.pattern, problem)
    if schema.properties and schema.additional_properties is not None:
        errors.forbidden(f"{path}.additionalProperties", "additionalProperties and properties are mutual exclusive")
    _check_rules(errors, schema, path, correlated)
    for field in ("all_of", "any_of", "one_of"):
        for index, each in enumerate(getattr(schema, field)):
            _check_validation_only(errors, each, schema, f"{path}.{_JSON_NAMES[field]}[{index}]")
    if schema.not_ is not None:
        _check_validation_only(errors, schema.not_, schema, f"{path}.not")
    for name, each in schema.properties.items():
        _check(errors, each, f"{path}.properties[{name}]", correlated=correlated)
    if isinstance(schema.additional_properties, JSONSchemaProps):
        _check(errors, schema.additional_properties, f"{path}.additionalProperties", correlated=correlated)
    if schema.items is not None:
        _check(errors, schema.items, f"{path}.items", correlated=correlated and schema.list_type == "map")
    if schema.default is not None:
        _check_default(errors, schema, path)


def _check_type(errors: FieldErrors, schema: JSONSchemaProps, path: str) -> None:
    if not schema.type:
        if not (schema.preserve_unknown_fields or schema.int_or_string):
            errors.required(f"{path}.type", "must not be empty for specified object fields")
    else:
        errors.one_of(f"{path}.type", schema.type, _TYPES)
    if schema.embedded_resource and schema.type != "object":
        errors.invalid(f"{path}.type", schema.type or "", "must be object if x-kubernetes-embedded-resource is true")
    if schema.embedded_resource and not schema.properties and not schema.preserve_unknown_fields:
        errors.required(f"{path}.properties", "must not be empty if x-kubernetes-embedded-resource is true")
    if schema.preserve_unknown_fields is False:
        errors.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", False, "must be true or undefined")
    if schema.type == "array" and schema.items is None:
        errors.required(f"{path}.items", "must be specified")


def _check_list(errors: FieldErrors, schema: JSONSchemaProps, path: str) -> None:
    errors.one_of(f"{path}.x-kubernetes-list-type", schema.list_type, ("atomic", "map", "set"))
    errors.one_of(f"{path}.x-kubernetes-map-type", schema.map_type, ("atomic", "granular"))
    field_path = f"{path}.x-kubernetes-list-map-keys"
    if schema.list_type != "map":
        if schema.list_map_keys:
            errors.forbidden(field_path, "may only be set for lists of type map")
        return
    if not schema.list_map_keys:
        errors.required(field_path, "must not be empty for lists of type map")
    items = schema.items or _EMPTY_SCHEMA
    for index, name in enumerate(schema.list_map_keys):
        key_schema = items.properties.get(name)
        if key_schema is None or key_schema.type in ("array", "object"):
            errors.invalid(f"{field_path}[{index}]", name, "must be a scalar field of the items")
        elif key_schema.default is None and name not in items.required:
            errors.required(f"{path}.items.properties[{name}].default", "a key must be required or have a default")


def _check_rules(errors: FieldErrors, schema: JSONSchemaProps, path: str, correlated: bool) -> None:
    for index, rule in enumerate(schema.validations):
        item_path = f"{path}.x-kubernetes-validations[{index}]"
        if not rule.rule.strip():
            errors.required(f"{item_path}.rule", "must not be empty")
        elif problem := rule_problem(rule):
            errors.invalid(f"{item_path}.rule", rule.rule, problem)
        elif is_transition(rule) and not correlated:
            errors.invalid(
                f"{item_path}.rule",
                rule.rule,
                "oldSelf cannot be used here: items of this list cannot be matched with their previous values",
            )
        errors.one_of(f"{item_path}.reason", rule.reason, REASONS)


def _check_validation_only(errors: FieldErrors, schema: JSONSchemaProps, outside: JSONSchemaProps, path: str) -> None:
    """Check a subschema of allOf, anyOf, oneOf or not, which may not define structure or add fields."""
    for name in _STRUCTURAL_FIELDS:
        if getattr(schema, name) and not (name == "type" and outside.int_or_string):
            errors.forbidden(f"{path}.{_JSON_NAMES[name]}", "must be empty to be structural")
    for name, each in schema.properties.items():
        outer_field = schema_of_field(outside, name)
        if outer_field is None and not outside.preserve_unknown_fields:
            errors.required(
                f"{path}.properties[{name}]",
                "must also be specified outside allOf, anyOf, oneOf and not to be structural",
            )
        _check_validation_only(errors, each, outer_field or _EMPTY_SCHEMA, f"{path}.properties[{name}]")
    if schema.items is not None:
        _check_validation_only(errors, schema.items, outside.items or _EMPTY_SCHEMA, f"{path}.items")
    for field in ("all_of", "any_of", "one_of"):
        for index, each in enumerate(getattr(schema, field)):
            _check_validation_only(errors, each, outside, f"{path}.{_JSON_NAMES[field]}[{index}]")
    if schema.not_ is not None:
        _check_validation_only(errors, schema.not_, outside, f"{path}.not")


def _check_default(errors: FieldErrors, schema: JSONSchemaProps, path: str) -> None:
    unknown: list[str] = []
    value: Any = fill_defaults(schema, prune(schema, schema.default, unknown))
    if unknown:
        errors.invalid(f"{path}.default", schema.default, f"must not have unknown fields: {', '.join(unknown[:5])}")
    SchemaChecker(errors, engine.PatternMatcher()).check(schema, value, f"{path}.default")
