"""Tests that definitions stored without a cost estimate stay editable. tests/kubernetes/ compares the estimates."""

from __future__ import annotations

from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.objects import validate_create, validate_update
from tests.support.apiserver.versions.crontabs import definition, version

UNIQUE = "self.all(a, self.exists_one(b, a == b))"
POSITIVE = "self.all(a, a > 0)"


def numbers(rule: str, **limits: int) -> dict[str, Any]:
    return {"type": "array", "items": {"type": "integer"}, "x-kubernetes-validations": [{"rule": rule}], **limits}


def with_fields(**fields: Any) -> Any:
    body = definition(version(spec={"type": "object", "properties": fields}))
    return apply_defaults(codec.from_builtins("CustomResourceDefinition", body))


def test_stored_rule_over_the_budget_does_not_block_other_changes() -> None:
    old = with_fields(a=numbers(UNIQUE))
    assert "exceeds budget" in validate_create(old)[0].message
    assert validate_update(old, with_fields(a=numbers(UNIQUE, maxItems=10**5), b=numbers(POSITIVE))) == ()
    causes = validate_update(old, with_fields(a=numbers(UNIQUE), b=numbers(f"!{UNIQUE}")))
    assert causes and not any("properties[a]" in each.field for each in causes)


def test_stored_schema_over_the_total_budget_can_be_extended() -> None:
    fields = {f"list{index}": numbers(POSITIVE) for index in range(13)}
    old = with_fields(**fields)
    assert "cost total" in validate_create(old)[-1].message
    assert validate_update(old, with_fields(**fields, more=numbers("self.all(a, a < 9)"))) == ()


def test_removing_a_limit_is_rejected_if_an_unchanged_rule_needs_it() -> None:
    causes = validate_update(with_fields(a=numbers(UNIQUE, maxItems=10)), with_fields(a=numbers(UNIQUE)))
    assert "estimated rule cost exceeds budget by factor of more than 100x" in causes[0].message


def test_cost_of_deeply_nested_loops_does_not_overflow() -> None:
    rule = "self.all(a, " * 60 + "true" + ")" * 60
    assert "more than 100x" in validate_create(with_fields(a=numbers(rule)))[0].message
