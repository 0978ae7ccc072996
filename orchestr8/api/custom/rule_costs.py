"""Reject CEL rules whose estimated cost exceeds Kubernetes' budgets.

A rule's cost is multiplied by the number of values that it can apply to in one object. Earlier releases stored
definitions without this check, so a budget that the stored definition already exceeds applies only to new expressions.

Source: Kubernetes, "Resource use by validation functions".
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from orchestr8.api.cel.engine import estimated_cost
from orchestr8.api.cel.schema_types import REQUEST_BYTES, rule_variables, schema_type
from orchestr8.api.custom.definition import CustomResourceDefinition, JSONSchemaProps
from orchestr8.api.validation.field_errors import FieldErrors

_EXPRESSION_BUDGET = 10_000_000
_SCHEMA_BUDGET = 100_000_000
_CONTRIBUTORS_SHOWN = 4


class _Cost(NamedTuple):
    """The estimated cost of the expression ``text``, in the ``field`` of the rule at ``path``."""

    units: int
    path: str
    field: str
    text: str


def check_rule_costs(errors: FieldErrors, new: CustomResourceDefinition, old: CustomResourceDefinition | None) -> None:
    """Check each expression and the total of each version. The expressions must compile."""
    stored: list[list[_Cost]] | None = None
    for path, costs in _costs_by_version(new):
        if _total(costs) <= _EXPRESSION_BUDGET:
            continue
        if stored is None:
            stored = [each for _, each in _costs_by_version(old)] if old is not None else []
        exempt = {each.text for version in stored for each in version if each.units > _EXPRESSION_BUDGET}
        for each in costs:
            if each.units > _EXPRESSION_BUDGET and each.text not in exempt:
                message = _over_budget(f"estimated {each.field} cost", each.units / _EXPRESSION_BUDGET)
                errors.forbidden(f"{each.path}.{each.field}", message)
        exempt |= {each.text for version in stored if _total(version) > _SCHEMA_BUDGET for each in version}
        _check_total(errors, path, [each for each in costs if each.text not in exempt])


def _check_total(errors: FieldErrors, path: str, costs: list[_Cost]) -> None:
    if _total(costs) <= _SCHEMA_BUDGET:
        return
    for each in sorted(costs, reverse=True)[:_CONTRIBUTORS_SHOWN]:
        if each.units >= _SCHEMA_BUDGET // 100:
            errors.forbidden(
                f"{each.path}.{each.field}",
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema",
            )
    subject = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema"
    errors.forbidden(path, _over_budget(subject, _total(costs) / _SCHEMA_BUDGET))


def _total(costs: list[_Cost]) -> int:
    return sum(each.units for each in costs)


def _over_budget(subject: str, factor: float) -> str:
    """Return Kubernetes' message, which authors of definitions search for."""
    shown = "more than 100x" if factor > 100 else f"{factor:f}x" if factor < 1.5 else f"{factor:.1f}x"
    return (
        f"{subject} exceeds budget by factor of {shown} (try simplifying the rule, or adding maxItems, maxProperties,"
        " and maxLength where arrays, maps, and strings are declared)"
    )


def _costs_by_version(definition: CustomResourceDefinition) -> Iterator[tuple[str, list[_Cost]]]:
    for index, version in enumerate(definition.spec.versions):
        if version.schema is not None and (root := version.schema.open_api_v3_schema) is not None:
            path = f"spec.versions[{index}].schema.openAPIV3Schema"
            yield path, list(_costs(root, path, 1, is_root=True))


def _costs(schema: JSONSchemaProps, path: str, count: int | None, *, is_root: bool = False) -> Iterator[_Cost]:
    """Yield the costs in a schema that describes up to ``count`` values of an object, or any number if it is None."""
    if schema.validations:
        self_type = schema_type(schema, is_root=is_root)
        repeats = REQUEST_BYTES // (self_type.min_bytes + 1) if count is None else count
        for index, rule in enumerate(schema.validations):
            variables, rule_path = rule_variables(self_type, rule), f"{path}.x-kubernetes-validations[{index}]"
            yield _Cost(_capped(estimated_cost(rule.rule, variables) * repeats), rule_path, "rule", rule.rule)
            if text := rule.message_expression:  # Kubernetes counts it only once
                yield _Cost(_capped(estimated_cost(text, variables)), rule_path, "messageExpression", text)
    for name, each in schema.properties.items():
        yield from _costs(each, f"{path}.properties[{name}]", count)
    for field, child, most in (
        ("additionalProperties", schema.additional_properties, schema.max_properties),
        ("items", schema.items, schema.max_items),
    ):
        if isinstance(child, JSONSchemaProps):
            yield from _costs(child, f"{path}.{field}", None if count is None or most is None else count * max(most, 0))


def _capped(units: int) -> int:
    """Limit a cost to 64 bits, because deeply nested loops would overflow a float."""
    return min(units, 2**64)
