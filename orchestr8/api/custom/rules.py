"""Evaluate the rules of a schema (x-kubernetes-validations) for an object.

A rule sees ``self``, the value that it stands at, and ``oldSelf``, what was there before the update. One that names
oldSelf is asked only when there is such a value; any other only when the value has changed, so that an object stays
usable when its rules got stricter. Source: Kubernetes, "Validation rules" and "Transition rules".
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import Any

from orchestr8.api import syntax
from orchestr8.api.cel import engine
from orchestr8.api.cel.engine import EvaluationFailed, Expression, compile_expression
from orchestr8.api.cel.names import escaped
from orchestr8.api.cel.schema_values import to_cel
from orchestr8.api.cel.values import NONE, Opaque, Optional
from orchestr8.api.custom.definition import JSONSchemaProps, ValidationRule
from orchestr8.api.custom.kind import CustomKind, to_json_value
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.custom.values import NEW, Checker, same
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.metadata_rules import check_metadata, check_metadata_update
from orchestr8.api.ratcheting import new_errors
from orchestr8.errors import BadRequest, Cause

VARIABLES = ("oldSelf", "self")
REASONS = ("FieldValueInvalid", "FieldValueForbidden", "FieldValueRequired", "FieldValueDuplicate")
_OLD = re.compile(r"\boldSelf\b")
Pause = Callable[[], None]


@dataclass(frozen=True, slots=True)
class SchemaRules:
    """Hold a part of a schema that has rules, or that contains such a part."""

    schema: JSONSchemaProps
    fields: dict[str, SchemaRules] = field(default_factory=dict)
    values: SchemaRules | None = None  # of a map
    items: SchemaRules | None = None  # of a list


def schema_rules(schema: JSONSchemaProps | None) -> SchemaRules | None:
    """Return the parts of a schema that have rules, or None when there is no rule in it."""
    if schema is None:
        return None
    fields = {name: below for name, each in schema.properties.items() if (below := schema_rules(each)) is not None}
    additional = schema.additional_properties
    values = schema_rules(additional) if isinstance(additional, JSONSchemaProps) else None
    items = schema_rules(schema.items)
    return SchemaRules(schema, fields, values, items) if schema.validations or fields or values or items else None


def check_rules(where: SchemaRules, value: Any, old: Any, pause: Pause) -> FieldErrors:
    """Evaluate all rules for a whole object and collect their errors. ``old`` is the object before, or NEW.

    ``pause`` is called between two rules and may raise, to end an evaluation that takes too long.
    """
    errors = FieldErrors()
    before = old if old is NEW else to_cel(where.schema, _without_metadata(old))
    _Judge(errors, pause).check(where, to_cel(where.schema, _without_metadata(value)), before, "")
    return errors


def rule_problem(rule: ValidationRule) -> str:
    """Return what is wrong with a rule itself, or ""."""
    try:
        if _compiled(rule).type_name not in ("BOOL", "DYN"):
            return "must evaluate to a bool"
        if rule.message_expression and _message(rule).type_name not in ("STRING", "DYN"):
            return "messageExpression must evaluate to a string"
    except BadRequest as error:
        return f"compilation failed: {error.message}"
    return ""


def is_transition(rule: ValidationRule) -> bool:
    return _OLD.search(rule.rule) is not None


class _Judge:
    def __init__(self, errors: FieldErrors, pause: Pause) -> None:
        self._errors = errors
        self._pause = pause

    def check(self, where: SchemaRules, value: Any, old: Any, path: str) -> None:
        if value is None:
            return
        for rule in where.schema.validations:
            transition = is_transition(rule)
            if (transition and old is NEW and not rule.optional_old_self) or (not transition and same(old, value)):
                continue
            self._pause()
            self._ask(rule, value, old, path)
        for below, item, before, field_path in _children(where, value, old, path):
            self.check(below, item, before, field_path)

    def _ask(self, rule: ValidationRule, value: Any, old: Any, path: str) -> None:
        variables = {"self": value, "oldSelf": _optional(rule, old)}
        try:
            if _compiled(rule).evaluate(variables) is True:
                return
            why = _failure_message(rule, variables)
        except EvaluationFailed as error:
            why = f"{error.message} evaluating rule: {(rule.message or rule.rule).strip()}"
        item_path = f"{path}{rule.field_path or ''}".removeprefix(".")
        match rule.reason:
            case "FieldValueForbidden":
                self._errors.forbidden(item_path, why)
            case "FieldValueRequired":
                self._errors.required(item_path, why)
            case "FieldValueDuplicate":
                self._errors.duplicate(item_path, _shown_value(value))
            case _:
                self._errors.invalid(item_path, _shown_value(value), why)


def _children(where: SchemaRules, value: Any, old: Any, path: str) -> Iterator[tuple[SchemaRules, Any, Any, str]]:
    """Yield (part with rules, value, previous value, path) for everything directly below ``value``."""
    if isinstance(value, dict):
        before = old if isinstance(old, dict) else {}
        for name, below in where.fields.items():
            key = escaped(name)
            if key in value:
                yield below, value[key], before.get(key, NEW), f"{path}.{name}"
        if where.values is not None:
            for name, item in value.items():
                yield where.values, item, before.get(name, NEW), f"{path}.{name}"
    elif isinstance(value, list) and where.items is not None:
        told_apart = where.schema.list_type == "map" and isinstance(old, list)
        items_before = {_key(where.schema, item): item for item in old} if told_apart else {}
        for index, item in enumerate(value):
            yield where.items, item, items_before.get(_key(where.schema, item), NEW), f"{path}[{index}]"


def _key(schema: JSONSchemaProps, item: dict[str, Any]) -> tuple[Any, ...]:
    return tuple(item.get(escaped(name)) for name in schema.list_map_keys)


def _optional(rule: ValidationRule, old: Any) -> Any:
    """Return the previous value as the rule expects it."""
    if rule.optional_old_self:
        return NONE if old is NEW else Optional(old)
    return None if old is NEW else old


def _compiled(rule: ValidationRule) -> Expression:
    return compile_expression(rule.rule, VARIABLES)


def _message(rule: ValidationRule) -> Expression:
    return compile_expression(rule.message_expression or "", VARIABLES)


def _failure_message(rule: ValidationRule, variables: dict[str, Any]) -> str:
    if rule.message_expression:
        try:
            message = _message(rule).evaluate(variables)
        except EvaluationFailed:
            message = ""
        if isinstance(message, str) and message.strip() and "\n" not in message:
            return message
    return rule.message or f"failed rule: {rule.rule}"


def _without_metadata(value: dict[str, Any]) -> dict[str, Any]:
    """Return the object with only the names in its metadata: rules may not depend on anything else there."""
    metadata = value.get("metadata") or {}
    return {**value, "metadata": {name: metadata[name] for name in ("name", "generateName") if name in metadata}}


def _shown_value(value: Any) -> Any:
    if isinstance(value, Opaque | bytes):
        return "string"
    return "object" if isinstance(value, dict) else "array" if isinstance(value, list) else value


_KINDS_KEPT = 256


def validate_custom(kind: CustomKind, old: CustomObject | None, new: CustomObject, pause: Pause) -> tuple[Cause, ...]:
    """Return a cause for everything that is wrong with an object of a custom kind.

    ``old`` is the object that ``new`` replaces, if any; both must be pruned and have their defaults. ``pause`` is
    passed on to ``check_rules``. Rules are evaluated only for an object whose fields all have the right types.
    """
    errors = FieldErrors()
    if old is not None:
        check_metadata_update(errors, old, new)
    errors.include(new_errors(partial(_metadata_errors, kind), new, () if old is None else (old,)))
    value, before = to_json_value(new), to_json_value(old) if old is not None else NEW
    Checker(errors, engine.matches).check(kind.schema, value, "", before, root=True)
    where = _rules_of_kind(kind)
    if errors.causes or where is None:
        return errors.causes
    return check_rules(where, value, before, pause).causes


def _metadata_errors(kind: CustomKind, obj: CustomObject) -> tuple[Cause, ...]:
    errors = FieldErrors()
    check_metadata(errors, obj.metadata, "metadata", namespaced=kind.namespaced, name_syntax=syntax.subdomain)
    return errors.causes


@lru_cache(_KINDS_KEPT)
def _rules_of_kind(kind: CustomKind) -> SchemaRules | None:
    return schema_rules(kind.schema)
