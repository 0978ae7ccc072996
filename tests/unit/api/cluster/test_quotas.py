"""Tests of validation and defaults for LimitRange and ResourceQuota."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.objects import validate_create, validate_update
from tests.support.api.valid_objects import META, changed


@pytest.mark.parametrize(
    ("item", "default", "asked"),
    [
        ({"max": {"cpu": "1"}}, "1", "1"),
        ({"max": {"cpu": "1"}, "default": {"cpu": "500m"}}, "500m", "500m"),
        ({"min": {"cpu": "100m"}}, None, "100m"),
        ({"min": {"cpu": "100m"}, "max": {"cpu": "1"}, "defaultRequest": {"cpu": "200m"}}, "1", "200m"),
    ],
)
def test_container_defaults_are_derived_from_min_and_max(item: dict[str, Any], default: str | None, asked: str) -> None:
    limit_range = codec.from_builtins(
        "LimitRange", {"metadata": META, "spec": {"limits": [{"type": "Container", **item}]}}
    )
    (filled,) = apply_defaults(limit_range).spec.limits
    assert (filled.default.get("cpu"), filled.default_request.get("cpu")) == (default, asked)


@pytest.mark.parametrize(
    ("item", "field", "message"),
    [
        ({"type": ""}, "type", "Required value"),
        ({"type": "Node"}, "type", 'supported values: "Container", "PersistentVolumeClaim", "Pod"'),
        ({"type": "Pod", "max": {"cpu": "much"}}, "max[cpu]", "is not a quantity"),
        ({"type": "Pod", "default": {"cpu": "1"}}, "default", "may not be specified when `type` is Pod"),
        ({"type": "PersistentVolumeClaim"}, "limits", "storage value is required"),
        ({"type": "Pod", "min": {"cpu": "2"}, "max": {"cpu": "1"}}, "min[cpu]", "is greater than max value 1"),
        ({"type": "Pod", "maxLimitRequestRatio": {"cpu": "500m"}}, "maxLimitRequestRatio[cpu]", "is less than 1"),
    ],
)
def test_invalid_limit_range_is_rejected(item: dict[str, Any], field: str, message: str) -> None:
    (cause, *_) = validate_create(changed("LimitRange", "spec.limits", [item]))
    assert cause.field == f"spec.limits[0].{field}" and message in cause.message


def test_duplicate_limit_type_is_rejected() -> None:
    (cause,) = validate_create(changed("LimitRange", "spec.limits", [{"type": "Pod"}, {"type": "Pod"}]))
    assert cause.field == "spec.limits[1].type" and "Duplicate" in cause.message


def selected(scope: str, operator: str, *values: str) -> dict[str, Any]:
    return {"matchExpressions": [{"scopeName": scope, "operator": operator, "values": values}]}


@pytest.mark.parametrize(
    ("spec", "field", "message"),
    [
        ({"hard": {"beans": "1"}}, "hard[beans]", "must be a standard resource for quota"),
        ({"hard": {"pods": "1500m"}}, "hard[pods]", "must be an integer"),
        ({"hard": {"cpu": "-1"}}, "hard[cpu]", "must be greater than or equal to 0"),
        ({"scopes": ["Big"]}, "scopes", "Unsupported value"),
        ({"hard": {"secrets": "1"}, "scopes": ["Terminating"]}, "scopes", "applied to resource secrets"),
        ({"hard": {"cpu": "1"}, "scopes": ["BestEffort"]}, "scopes", "applied to resource cpu"),
        ({"scopes": ["BestEffort", "NotBestEffort"]}, "scopes", "conflicting scopes"),
        (
            {"scopeSelector": selected("BestEffort", "DoesNotExist")},
            "scopeSelector.matchExpressions[0].operator",
            "must be Exists for scope BestEffort",
        ),
        (
            {"scopeSelector": selected("PriorityClass", "In")},
            "scopeSelector.matchExpressions[0].values",
            "at least one value",
        ),
        (
            {"scopeSelector": selected("PriorityClass", "Exists", "high")},
            "scopeSelector.matchExpressions[0].values",
            "must be no value",
        ),
    ],
)
def test_invalid_quota_is_rejected(spec: dict[str, Any], field: str, message: str) -> None:
    (cause,) = validate_create(changed("ResourceQuota", "spec", spec))
    assert cause.field == f"spec.{field}" and message in cause.message


@pytest.mark.parametrize(("field", "value"), [("scopes", ["Terminating"]), ("scopeSelector", {"matchExpressions": []})])
def test_quota_scopes_are_immutable(field: str, value: Any) -> None:
    old = changed("ResourceQuota", "spec.hard", {"pods": "5"})
    new = changed("ResourceQuota", "spec", {"hard": {"pods": "5"}, field: value})
    (cause,) = validate_update(old, new)
    assert cause.field == f"spec.{field}" and "immutable" in cause.message
