"""Compare our cost estimates of CEL rules with kube-apiserver's.

A rule inside a map costs ``maxProperties`` times as much, so the smallest map that is rejected shows the estimate.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.cel.engine import estimated_cost
from orchestr8.api.cel.schema_types import schema_type
from orchestr8.api.custom.definition import JSONSchemaProps
from tests.kubernetes.comparison import Answer, ServerPair
from tests.support.apiserver.versions.crontabs import DEFINITIONS, definition, version

BUDGET = 10_000_000
RULES = "x-kubernetes-validations"
TEXT, NUMBER = {"type": "string", "maxLength": 23}, {"type": "integer"}
PORT = {"type": "object", "properties": {"name": TEXT, "number": NUMBER}}
FIELDS = {
    "text": TEXT,
    "count": NUMBER,
    "mode": {"type": "string", "enum": ["Short", "SomewhatLongerThanThat"]},
    "data": {**TEXT, "format": "byte"},
    "either": {"x-kubernetes-int-or-string": True, "maxLength": 5},
    "at": {"type": "string", "format": "date-time"},
    "names": {"type": "array", "maxItems": 7, "items": TEXT},
    "numbers": {"type": "array", "maxItems": 11, "items": NUMBER},
    "ports": {"type": "array", "maxItems": 5, "items": PORT},
    "byName": {"type": "object", "maxProperties": 3, "additionalProperties": PORT},
}
SAME_COST = (
    *("self.count > 1", "self.count == 1", "self == oldSelf", "self.text != oldSelf.text", "self.text < 'abc'"),
    *("!has(self.text) || self.text.size() > 3", "self.count > 1 ? self.text == self.mode : self.count < 0"),
    *("self.text.matches('^[a-z]+$')", "self.text.contains(self.mode)", "self.mode.startsWith(self.text)"),
    *("self.text + self.mode == self.text", "self.text in self.names", "self.mode in ['a', 'b']", "'a' in self.byName"),
    *("self.text in {'a': 1}", "self.at < oldSelf.at", "self.at == oldSelf.at", "string(self.data).size() > 0"),
    *("bytes(self.text).size() > 0", "self.text.lowerAscii().trim() == self.text", "self.text.indexOf('a') > 0"),
    *("self.text.split('/').size() < 3", "self.text.replace('a', 'b').endsWith('b')", "self.text.find('a+') == ''"),
    *("self.names.join(', ').contains('a')", "self.names.isSorted()", "self.numbers.indexOf(1) > 0"),
    *("self.names.all(a, a.matches('^a'))", "self.ports.exists(p, p.name == self.text)", "self.ports[0].name != ''"),
    *("self.ports.all(a, self.ports.exists_one(b, a.name == b.name))", "self.ports.map(p, p.name).size() > 1"),
    *("self.ports.filter(p, p.number > 1).size() > 1", "self.ports.map(p, p.number > 1, p.name).size() > 1"),
    *("self.byName.all(k, k.size() > self.byName[k].number)", "self.byName.all(k, p, p.name == self.text)"),
    *("self.ports.transformList(i, p, p.name).size() > 1", "self.byName.transformMap(k, p, p.name).size() > 1"),
    *("self.byName.transformMapEntry(k, p, {k: 1}).size() > 1", "(self.names + self.names).all(a, true)"),
    *("sets.contains(self.names, oldSelf.names)", "sets.equivalent(self.numbers, [1, 2])", "self.?text.hasValue()"),
    *("isURL(self.text)", "url(self.text).getHost() != ''", "isIP(self.text)", "isQuantity(self.text)"),
    *("!format.dns1123Label().validate(self.text).hasValue()", "'%s'.format([self.text]).size() > 0"),
    *("isCIDR(self.text)", "isSemver(self.text)", "cidr(self.text).prefixLength() > 1", "ip.isCanonical(self.text)"),
    *("ip(self.text).family() == 4", "quantity(self.text).isInteger()", "semver(self.text).major() > 1"),
    *("type(self.either) == string", "self.numbers.all(n, n + 1 > n * 2 && -n < 0)"),
)
# Kubernetes overestimates these, or it underestimates the sizes of computed values and we must not reject them.
NO_HIGHER_COST = (
    *("[self.text, self.mode].all(a, a.matches('^[a-z]+$'))", "self.ports.filter(p, true).all(p, p.name == 'a')"),
    *("self.names.map(a, a).all(a, a.contains(a))", "self.text.split('/').all(a, a.matches('^[a-z]+$'))"),
    *("self.text.split('/', 2).all(a, a.size() > 1)", "self.byName.all(k, k.matches('^[a-z]+$') && k < k)"),
    *("self.?ports.orValue([]).all(p, p.name == 'a')", "self.?byName.a.name == oldSelf.?byName.a.name"),
    *("self.?text.optMap(a, a.contains(a)).orValue(true)", "self.byName.a.name.contains('a')", "dyn(self.text) == 1"),
    *("self.either.matches('^[0-9]+%$')", "self.either + self.either == self.either", "matches(self.text, '^[a-z]+$')"),
    *("self.text.replace('ab', 'c').contains(self.text)", "self.text.replace(self.mode, self.text).contains('a')"),
    *("self.text.replace('abc', 'defg').contains(self.text)", "string(self.count).contains('1')"),
    *("(self.count > 0 ? self.ports : oldSelf.ports).all(p, p.name.contains('a'))", "quantity('1') == quantity('2')"),
    *("cidr(self.text).containsIP(self.text)", "self.numbers.sum() > 1", "self.text.charAt(1) == 'a'"),
)


def with_rule(schema: dict[str, Any], rule: str, **more: str) -> dict[str, Any]:
    return {**schema, RULES: [{"rule": rule, **more}]}


def array(items: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {"type": "array", "items": items, **more}


async def create(both: ServerPair, field: dict[str, Any]) -> tuple[Answer, Answer]:
    spec = {"type": "object", "properties": {"field": field}}
    return await both.ask("POST", f"{DEFINITIONS}?dryRun=All", definition(version(spec=spec)))


def causes(answer: Answer) -> list[tuple[str, str]]:
    """Return the errors. Kubernetes reports a schema that all versions share at another path."""
    found = answer.value.get("details", {}).get("causes", ())
    return sorted((each["field"].partition("openAPIV3Schema")[2], each["message"]) for each in found)


async def at_the_budget(both: ServerPair, rule: str, excess: int) -> tuple[Answer, Answer]:
    """Create a definition that repeats the rule ``excess`` times more often than our estimate allows."""
    values = {"type": "object", "properties": FIELDS}
    self_type = schema_type(msgspec.convert(values, JSONSchemaProps))
    count = BUDGET // estimated_cost(rule, {"self": self_type, "oldSelf": self_type}) + excess
    return await create(
        both, {"type": "object", "maxProperties": count, "additionalProperties": with_rule(values, rule)}
    )


async def test_estimates_equal_those_of_kubernetes(both: ServerPair) -> None:
    different = {}
    for rule in SAME_COST:
        theirs, ours = await at_the_budget(both, rule, 1)
        assert ours.status == 422 and "exceeds budget" in ours.value["message"], rule
        if causes(theirs) != causes(ours):
            different[rule] = causes(theirs)
        assert (await at_the_budget(both, rule, 0))[1].is_success, rule
    assert not different, str(different)


async def test_estimates_never_exceed_those_of_kubernetes(both: ServerPair) -> None:
    messages = {rule: (await at_the_budget(both, rule, 1))[0].value.get("message", "") for rule in NO_HIGHER_COST}
    accepted = {rule: text for rule, text in messages.items() if "exceeds budget" not in text}
    assert not accepted, str(accepted)


async def test_values_without_limits_are_as_large_as_a_request(both: ServerPair) -> None:
    text, unique = {"type": "string"}, "self.all(a, self.exists_one(b, a == b))"
    required = {**PORT, "required": ["name", "number"]}
    defaulted = {**required, "properties": {"name": {**TEXT, "default": "a"}, "number": NUMBER}}
    long_pattern = f"self.matches('{'a' * 200}')"
    for status, field in (
        (201, with_rule(array(NUMBER), "self.all(a, a > 0)")),
        (201, with_rule(array(NUMBER, maxItems=1_000), unique)),
        (201, array(with_rule(text, "self.size() > 0"))),
        (422, with_rule(array(NUMBER), unique)),
        (422, with_rule(text, long_pattern)),
        (422, with_rule(array(text), "self.all(a, a.contains('b'))")),
        (422, array(with_rule(array(text), "self.all(s, s == 'string constant')"))),
        (422, with_rule({"type": "object", "additionalProperties": TEXT}, "self.all(k, self[k].matches('^a+b$'))")),
        (422, array(with_rule(required, "self.name.matches('^[a-z0-9]+([-.][a-z0-9]+)*$') || self.name < self.name"))),
        (422, with_rule(array(defaulted), "self.all(p, p.name.matches('^[a-z0-9]+([-.][a-z0-9]+)*$'))")),
        (422, with_rule(text, "true", messageExpression=f"{long_pattern} ? 'a' : 'b'")),
    ):
        theirs, ours = await create(both, field)
        assert (theirs.status, ours.status) == (status, status), field
        assert causes(ours) == causes(theirs)


async def test_rules_of_a_schema_share_a_budget(both: ServerPair) -> None:
    def rules(count: int) -> dict[str, Any]:
        lists = (with_rule(array(NUMBER, maxItems=1_900_000 + each), "self.all(a, a > 0)") for each in range(count))
        return {"type": "object", "properties": {f"list{index}": each for index, each in enumerate(lists)}}

    assert [each.status for each in await create(both, rules(10))] == [201, 201]
    theirs, ours = await create(both, rules(11))
    assert ours.status == 422 and causes(ours) == causes(theirs)
