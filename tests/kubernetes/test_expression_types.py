"""Tests that CEL type checking rejects exactly the expressions that Kubernetes rejects."""

from __future__ import annotations

from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.objects import validate_create, validate_update
from tests.kubernetes.comparison import ServerPair
from tests.support.api.valid_objects import GOOD
from tests.support.apiserver.versions.crontabs import DEFINITIONS, definition, version

POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
TEXT = {"type": "string", "maxLength": 20}
PORT = {"type": "object", "properties": {"name": TEXT, "number": {"type": "integer"}}}
OPEN = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
FIELDS = {
    **dict.fromkeys(("text", "my-text", "namespace"), TEXT),
    "count": {"type": "integer"},
    "share": {"type": "number"},
    "on": {"type": "boolean"},
    "either": {"x-kubernetes-int-or-string": True, "maxLength": 20},
    "at": {**TEXT, "format": "date-time", "maxLength": 40},
    "pause": {**TEXT, "format": "duration"},
    "ports": {"type": "array", "maxItems": 3, "items": PORT},
    "byName": {"type": "object", "maxProperties": 3, "additionalProperties": PORT},
    "open": OPEN,
    "inner": {**OPEN, "x-kubernetes-embedded-resource": True},
}
RULES_THAT_FIT = (
    *("self.on", "self.count > 1.5", "self.share >= 1", "self.either == 1 || self.either == 'a'"),
    *("self.my__dash__text == self.__namespace__", "self.namespace == ''", "self.text.matches('a')"),
    *("self.at + self.pause > timestamp('2020-01-01T00:00:00Z')", "self.inner.metadata.name == self.inner.kind"),
    *("self.ports.all(p, p.number > 0)", "self.ports.all(i, p, p.number > i)", "self.ports[0] == self.ports[1]"),
    *("self.byName.all(k, k.size() > self.byName[k].number)", "self.byName.all(k, p, p.name == k)"),
    *("self.?text.orValue('') == ''", "self.ports[?0].name.hasValue()", "self == oldSelf", "'a' in self.byName"),
    *("(self.on ? self.count : 0) % 2 == 0", "string(self.count) != self.text", "dyn(self.count) == 1.0"),
    *("self.ports.map(p, p.number).sum() > 0", "type(self.either) == string", "double(self.count) == self.share"),
    *("self.at < null", "null.orValue(1) == 1", "null[0].hasValue()", "quantity('1').isLessThan(null)"),
)
RULES_THAT_DO_NOT = (
    *("self.count", "self.absent == 1", "has(self.absent)", "self.?absent.hasValue()", "oldSelf.absent == 1"),
    *("self.text > 1", "self.share == 1", "self.count.size() > 0", "self.at == '2020'", "self.text && self.on"),
    *("self.ports.all(p, p.absent)", "self.ports[0].name == 1", "self.byName.a.absent", "self.ports.name == ''"),
    *("self.byName.all(k, p, p.number)", "self.open.any == 1", "self.inner.metadata.labels.a == ''"),
    *("self.count < null", "self.text.matches(null)", "null && self.on"),
)
CHECKS_THAT_FIT = ("variables.first == 1", "request.namespace != '' && !request.dryRun", "object.absent == 1")
CHECKS_THAT_DO_NOT = ("variables.absent == 1", "request.user == ''", "request.name", "params.a == 1")


def with_rule(**rule: Any) -> dict[str, Any]:
    return definition(version(spec={"type": "object", "properties": FIELDS, "x-kubernetes-validations": [rule]}))


def policy(expression: str, first: str = "1") -> dict[str, Any]:
    good = GOOD["ValidatingAdmissionPolicy"]
    variables = [{"name": "first", "expression": first}, {"name": "second", "expression": "variables.first"}]
    spec = {"matchConstraints": good["spec"]["matchConstraints"], "variables": variables}
    return {"metadata": {"name": "typed"}, "spec": {**spec, "validations": [{"expression": expression}]}}


async def statuses(both: ServerPair, path: str, body: Any) -> set[int]:
    return {answer.status for answer in await both.ask("POST", f"{path}?dryRun=All", body)}


async def test_rules_are_checked_against_their_schema(both: ServerPair) -> None:
    expected = {each: {201} for each in RULES_THAT_FIT} | {each: {422} for each in RULES_THAT_DO_NOT}
    assert {rule: await statuses(both, DEFINITIONS, with_rule(rule=rule)) for rule in expected} == expected
    assert await statuses(both, DEFINITIONS, with_rule(rule="true", messageExpression="self.count")) == {422}
    optional = with_rule(rule="!oldSelf.hasValue() || oldSelf.value().on", optionalOldSelf=True)
    assert await statuses(both, DEFINITIONS, optional) == {201}


async def test_policies_can_read_only_declared_variables(both: ServerPair) -> None:
    expected = {each: {201} for each in CHECKS_THAT_FIT} | {each: {422} for each in CHECKS_THAT_DO_NOT}
    assert {text: await statuses(both, POLICIES, policy(text)) for text in expected} == expected
    assert await statuses(both, POLICIES, policy("true", first="variables.second")) == {422}


def test_objects_stored_without_type_checking_can_be_updated() -> None:
    for kind, body, change in (
        ("CustomResourceDefinition", with_rule(rule="self.absent"), {"scope": "Cluster"}),
        ("ValidatingAdmissionPolicy", policy("variables.absent"), {"failurePolicy": "Ignore"}),
    ):
        old, new = (
            apply_defaults(codec.from_builtins(kind, {**body, "spec": body["spec"] | each})) for each in ({}, change)
        )
        assert "undefined field 'absent'" in validate_create(new)[0].message
        assert validate_update(old, new) == ()
