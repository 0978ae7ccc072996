"""Evaluate a schema's CEL rules (x-kubernetes-validations) against an object.

A rule sees ``self``, the value that it is attached to, and ``oldSelf``, that value before the update. A rule that uses
oldSelf runs only if there is a previous value. Other rules run only if the value has changed, so an object stays
writable after its rules become stricter. Source: Kubernetes, "Validation rules" and "Transition rules".
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache, partial
from typing import Any

from orchestr8.api.cel import engine
from orchestr8.api.cel.engine import EvaluationFailed, Expression, compile_expression
from orchestr8.api.cel.names import escaped
from orchestr8.api.cel.schema_values import to_cel
from orchestr8.api.cel.values import NONE, Opaque, Optional
from orchestr8.api.custom.definition import JSONSchemaProps, ValidationRule
from orchestr8.api.custom.kind import CustomKind, to_json_value
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.custom.schema_validation import NEW, SchemaChecker, same
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_metadata, check_metadata_update
from orchestr8.api.validation.ratcheting import new_errors
from orchestr8.errors import BadRequest, Cause

VARIABLES = ("oldSelf", "self")
REASONS = ("FieldValueInvalid", "FieldValueForbidden", "FieldValueRequired", "FieldValueDuplicate")
Pause = Callable[[], None]


@dataclass(frozen=True, slots=True)
class SchemaRules:
    """A subschema that has rules or contains a subschema with rules."""

    schema: JSONSchemaProps
    fields: dict[str, SchemaRules] = field(default_factory=dict)
    values: SchemaRules | None = None  # for a map
    items: SchemaRules | None = None  # for a list


def schema_rules(schema: JSONSchemaProps | None) -> SchemaRules | None:
    """Return the tree of subschemas that have rules, or None if the schema has no rules."""
    if schema is None:
        return None
    fields = {name: child for name, each in schema.properties.items() if (child := schema_rules(each)) is not None}
    additional = schema.additional_properties
    values = schema_rules(additional) if isinstance(additional, JSONSchemaProps) else None
    items = schema_rules(schema.items)
    return SchemaRules(schema, fields, values, items) if schema.validations or fields or values or items else None


def check_rules(rules: SchemaRules, value: Any, old: Any, pause: Pause) -> FieldErrors:
    """Evaluate all rules for a whole object and collect the errors. ``old`` is the previous object, or NEW.

    ``pause`` is called before and during each rule, and may raise to abort an evaluation that takes too long.
    """
    errors = FieldErrors()
    before = old if old is NEW else to_cel(rules.schema, _without_metadata(old))
    _RuleEvaluator(errors, pause).check(rules, to_cel(rules.schema, _without_metadata(value)), before, "")
    return errors


def rule_problem(rule: ValidationRule) -> str:
    """Return why a rule is invalid, or "" if it is valid."""
    try:
        if _compile_rule(rule).type_name not in ("BOOL", "DYN"):
            return "must evaluate to a bool"
        if rule.message_expression and _compile_message(rule).type_name not in ("STRING", "DYN"):
            return "messageExpression must evaluate to a string"
    except BadRequest as error:
        return f"compilation failed: {error.message}"
    return ""


def is_transition(rule: ValidationRule) -> bool:
    """Return whether a valid rule uses the previous value."""
    return "oldSelf" in rule.rule and "oldSelf" in _compile_rule(rule).used_variables  # most need no compilation


class _RuleEvaluator:
    def __init__(self, errors: FieldErrors, pause: Pause) -> None:
        self._errors = errors
        self._pause = pause
        self._is_stopped = False

    def check(self, rules: SchemaRules, value: Any, old: Any, path: str) -> None:
        if value is None:
            return
        for rule in rules.schema.validations:
            if self._is_stopped:
                return
            self._pause()
            transition = is_transition(rule)
            if (transition and old is NEW and not rule.optional_old_self) or (not transition and same(old, value)):
                continue
            self._evaluate(rule, value, old, path)
        for child, item, before, field_path in _children(rules, value, old, path):
            self.check(child, item, before, field_path)

    def _evaluate(self, rule: ValidationRule, value: Any, old: Any, path: str) -> None:
        variables = {"self": value, "oldSelf": _old_self(rule, old)}
        try:
            if _compile_rule(rule).evaluate(variables, self._pause) is True:
                return
            why = _failure_message(rule, variables, self._pause)
        except EvaluationFailed as error:
            name = (rule.message or rule.rule).strip()
            why = f"{error.message} evaluating rule: {name}"
            if error.message == engine.COST_LIMIT_EXCEEDED:
                self._is_stopped = True
                why = (
                    f"'{error.message}': no further validation rules will be run due to call cost exceeds limit"
                    f" for rule: {name}"
                )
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


def _children(rules: SchemaRules, value: Any, old: Any, path: str) -> Iterator[tuple[SchemaRules, Any, Any, str]]:
    """Yield (rules, value, previous value, path) for each direct child of ``value`` that has rules."""
    if isinstance(value, dict):
        before = old if isinstance(old, dict) else {}
        for name, child in rules.fields.items():
            key = escaped(name)
            if key in value:
                yield child, value[key], before.get(key, NEW), f"{path}.{name}"
        if rules.values is not None:
            for name, item in value.items():
                yield rules.values, item, before.get(name, NEW), f"{path}.{name}"
    elif isinstance(value, list) and rules.items is not None:
        is_correlatable = rules.schema.list_type == "map" and isinstance(old, list)
        items_before = {_key(rules.schema, item): item for item in old} if is_correlatable else {}
        for index, item in enumerate(value):
            yield rules.items, item, items_before.get(_key(rules.schema, item), NEW), f"{path}[{index}]"


def _key(schema: JSONSchemaProps, item: dict[str, Any]) -> tuple[Any, ...]:
    return tuple(item.get(escaped(name)) for name in schema.list_map_keys)


def _old_self(rule: ValidationRule, old: Any) -> Any:
    """Return the value of ``oldSelf``, wrapped in an Optional if the rule sets optionalOldSelf."""
    if rule.optional_old_self:
        return NONE if old is NEW else Optional(old)
    return None if old is NEW else old


def _compile_rule(rule: ValidationRule) -> Expression:
    return compile_expression(rule.rule, VARIABLES)


def _compile_message(rule: ValidationRule) -> Expression:
    return compile_expression(rule.message_expression or "", VARIABLES)


def _failure_message(rule: ValidationRule, variables: dict[str, Any], pause: Pause) -> str:
    if rule.message_expression:
        try:
            message = _compile_message(rule).evaluate(variables, pause)
        except EvaluationFailed:
            message = ""
        if isinstance(message, str) and message.strip() and "\n" not in message:
            return message
    return rule.message or f"failed rule: {rule.rule}"


def _without_metadata(value: dict[str, Any]) -> dict[str, Any]:
    """Return the object with its metadata reduced to name and generateName, the only fields rules may use."""
    metadata = value.get("metadata") or {}
    return {**value, "metadata": {name: metadata[name] for name in ("name", "generateName") if name in metadata}}


def _shown_value(value: Any) -> Any:
    if isinstance(value, Opaque | bytes):
        return "string"
    return "object" if isinstance(value, dict) else "array" if isinstance(value, list) else value


_CACHE_SIZE = 256


def validate_custom(kind: CustomKind, old: CustomObject | None, new: CustomObject, pause: Pause) -> tuple[Cause, ...]:
    """Return all validation errors of a custom object.

    ``old`` is the object that ``new`` replaces, if any. Both must already be pruned and defaulted. ``pause`` may raise
    to abort slow patterns and rules. CEL rules are evaluated only if the object has no other errors.
    """
    errors = FieldErrors()
    if old is not None:
        check_metadata_update(errors, old, new)
    errors.include(new_errors(partial(_metadata_errors, kind), new, () if old is None else (old,)))
    value, before = to_json_value(new), to_json_value(old) if old is not None else NEW
    SchemaChecker(errors, engine.PatternMatcher(pause)).check(kind.schema, value, "", before, root=True)
    rules = _rules_of_kind(kind)
    if errors.causes or rules is None:
        return errors.causes
    return check_rules(rules, value, before, pause).causes


def _metadata_errors(kind: CustomKind, obj: CustomObject) -> tuple[Cause, ...]:
    errors = FieldErrors()
    check_metadata(errors, obj.metadata, "metadata", namespaced=kind.namespaced, name_syntax=syntax.subdomain)
    return errors.causes


@lru_cache(_CACHE_SIZE)
def _rules_of_kind(kind: CustomKind) -> SchemaRules | None:
    return schema_rules(kind.schema)
