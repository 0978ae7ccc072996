"""Tests of CEL validation rules in CRDs."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.cel.engine import EvaluationFailed, compile_expression
from orchestr8.api.custom.cel_rules import check_rules, schema_rules
from orchestr8.api.custom.schema_validation import NEW
from orchestr8.errors import BadRequest, Invalid
from tests.support.api.custom.schemas import schema

LIST = {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}


def broken(value: Any, *rules: dict[str, Any], old: Any = NEW, **where: Any) -> list[tuple[str, str]]:
    """Return (field, message) for each violation of the rules, which apply to a spec with the schema ``where``."""
    spec = {"type": "object", "x-kubernetes-validations": list(rules), **where}
    compiled = schema_rules(schema(type="object", properties={"spec": spec}))
    assert compiled is not None
    before = old if old is NEW else {"spec": old}
    return [
        (cause.field, cause.message) for cause in check_rules(compiled, {"spec": value}, before, lambda: None).causes
    ]


@pytest.mark.parametrize(
    ("rule", "good", "bad"),
    [
        ({"rule": "self.min <= self.max"}, {"min": 1, "max": 1}, {"min": 2, "max": 1}),
        ({"rule": "!has(self.a) || self.a == 1"}, {}, {"a": 2}),
        ({"rule": "self.?a.orValue(1) == 1"}, {}, {"a": 2}),
        ({"rule": "self.my__dash__field == 1"}, {"my-field": 1}, {"my-field": 2}),
        ({"rule": "self.__namespace__ == 'a'"}, {"namespace": "a"}, {"namespace": "b"}),
        ({"rule": "self.ratio < 1.5"}, {"ratio": 1}, {"ratio": 2}),
        ({"rule": "self.a == 1"}, {"a": 1}, {}),
    ],
)
def test_violation_message_quotes_the_rule(rule: dict[str, Any], good: Any, bad: Any) -> None:
    fields = {key: {"type": "integer"} for key in ("a", "min", "max", "my-field")}
    where = {"properties": {**fields, "namespace": {"type": "string"}, "ratio": {"type": "number"}}}
    assert broken(good, rule, **where) == []
    ((field, message),) = broken(bad, rule, **where)
    assert field == "spec" and rule["rule"] in message


def test_violation_uses_field_path_reason_and_message_expression() -> None:
    rule = {"rule": "self.a < 3", "fieldPath": ".a", "reason": "FieldValueForbidden", "message": "unused"}
    expression = {"messageExpression": "'not ' + string(self.a)"}
    assert broken({"a": 3}, {**rule, **expression}) == [("spec.a", "Forbidden: not 3")]


def test_transition_rules_compare_with_the_old_value() -> None:
    rule = {"rule": "self.size >= oldSelf.size"}
    assert broken({"size": 1}, rule) == []
    assert broken({"size": 2}, rule, old={"size": 1}) == []
    assert len(broken({"size": 1}, rule, old={"size": 2})) == 1
    optional = {"rule": "!oldSelf.hasValue() || oldSelf.value().size <= self.size", "optionalOldSelf": True}
    assert broken({"size": 1}, optional) == []
    assert len(broken({"size": 1}, optional, old={"size": 2})) == 1


@pytest.mark.parametrize("rule", ["self.a != 'oldSelf'", "self.oldSelf == 0", "self.a == '' // unlike oldSelf"])
def test_rule_that_only_contains_the_word_old_self_is_checked_on_create(rule: str) -> None:
    assert broken({"a": "oldSelf", "oldSelf": 1}, {"rule": rule}) == [
        ("spec", f'Invalid value: "object": failed rule: {rule}')
    ]


def test_map_list_items_are_correlated_by_key() -> None:
    items = {"type": "object", "x-kubernetes-validations": [{"rule": "self.v >= oldSelf.v"}]}
    where = {"properties": {"all": {**LIST, "items": items}}}
    old = {"all": [{"name": "a", "v": 1}, {"name": "b", "v": 5}]}
    violations = broken(
        {"all": [{"name": "b", "v": 4}, {"name": "c", "v": 0}, {"name": "a", "v": 1}]}, old=old, **where
    )
    assert [field for field, _ in violations] == ["spec.all[0]"]


def test_stricter_rule_ignores_unchanged_values() -> None:
    rule = {"rule": "self.a < 3"}
    assert broken({"a": 3}, rule, old={"a": 3}) == []
    assert len(broken({"a": 4}, rule, old={"a": 3})) == 1


def test_pause_callback_can_abort_validation() -> None:
    def pause() -> None:
        raise Invalid("too long")

    compiled = schema_rules(schema(**{"x-kubernetes-validations": [{"rule": "true"}]}))
    assert compiled is not None
    with pytest.raises(Invalid, match="too long"):
        check_rules(compiled, {}, NEW, pause)


@pytest.mark.parametrize(
    "expression",
    [
        "quantity('1Gi').isGreaterThan(quantity('500Mi')) && quantity('200m').compareTo(quantity('0.2')) == 0",
        "quantity('1500m').isInteger() == false && quantity('2k').asInteger() == 2000 && !isQuantity('x')",
        "quantity('1').add(quantity('500m')).sub(1).asApproximateFloat() == 0.5 && quantity('-1').sign() == -1",
        "url('https://a.example:8443/b?c=d').getPort() == '8443' && url('https://a/b?c=d').getQuery()['c'] == ['d']",
        "url('https://u@a.example:1/b').getHost() == 'a.example:1' && !isURL('a b')",
        "isIP('::1') && ip('127.0.0.1').isLoopback() && ip('::1').family() == 6 && !isCIDR('10.0.0.1')",
        "cidr('10.0.0.0/8').containsIP('10.1.2.3') && cidr('10.0.0.0/8').containsCIDR(cidr('10.1.0.0/16'))",
        "cidr('10.1.2.3/8').masked() == cidr('10.0.0.0/8') && cidr('10.1.2.3/8').prefixLength() == 8",
        "[1, 2].isSorted() && [1, 2].sum() == 3 && [3, 1].min() == 1 && [3, 1].max() == 3",
        "sets.contains([1, 2], [2]) && sets.equivalent([1, 2], [2, 1]) && !sets.intersects([1], [2])",
        "'A-b'.lowerAscii().split('-') == ['a', 'b'] && '%s!'.format(['a']) == 'a!' && 'ab'.matches('^a')",
        "cel.bind(x, 2, x * x) == 4 && math.greatest(1, 2) == 2 && duration('1h') > duration('59m')",
    ],
)
def test_functions(expression: str) -> None:
    assert compile_expression(expression, ()).evaluate({}) is True


@pytest.mark.slow
def test_expensive_evaluation_hits_the_cost_limit() -> None:
    expression = compile_expression("self.all(a, self.all(b, self.all(c, a + b + c >= 0)))", ("self",))
    with pytest.raises(EvaluationFailed, match="cost limit exceeded"):
        expression.evaluate({"self": list(range(1_000))})


@pytest.mark.parametrize("text", ["self.", "nobody == 1", "self.look('a')", "x" * 40_000])
def test_invalid_expression_is_rejected(text: str) -> None:
    with pytest.raises(BadRequest):
        compile_expression(text, ("self",))


def test_pause_callback_can_abort_a_single_quadratic_rule() -> None:
    calls = iter(range(5))

    def pause() -> None:
        if next(calls, None) is None:
            raise Invalid("too long")

    rules = {"x-kubernetes-validations": [{"rule": "self.n.all(a, self.n.all(b, a + b >= 0)) || true"}]}
    compiled = schema_rules(schema(**rules))
    assert compiled is not None
    assert not check_rules(compiled, {"n": [1, 2]}, NEW, pause).causes
    with pytest.raises(Invalid, match="too long"):
        check_rules(compiled, {"n": list(range(100))}, NEW, pause)


def test_cpu_time_is_checked_before_each_regular_expression() -> None:
    checks: list[None] = []
    expression = compile_expression("self.exists(pattern, ''.matches(pattern))", ("self",))
    expression.evaluate({"self": list("abcde")}, lambda: checks.append(None))
    assert len(checks) >= 5


def test_no_rule_runs_after_one_has_exceeded_the_cost_limit() -> None:
    ((_, message),) = broken({}, {"rule": "lists.range(2000000).size() > 0"}, {"rule": "false"})
    assert "no further validation rules will be run due to call cost exceeds limit" in message
