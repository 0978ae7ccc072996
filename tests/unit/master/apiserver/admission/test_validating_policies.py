"""Tests of ValidatingAdmissionPolicies and their bindings."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8 import limits
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, config_map, deployment
from tests.support.apiserver.versions.webhook import CONFIGURATIONS

POLICIES = f"{CONFIGURATIONS}/validatingadmissionpolicies"
BINDINGS = f"{CONFIGURATIONS}/validatingadmissionpolicybindings"
RULE = {"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["deployments"]}


async def put_in_force(api: Api, *validations: dict[str, Any], binding: Any = None, **spec: Any) -> None:
    policy = {"matchConstraints": {"resourceRules": [RULE]}, "validations": list(validations), **spec}
    bound = {"policyName": "few", "validationActions": ["Deny"], **(binding or {})}
    kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy"}
    await api.request("POST", POLICIES, {**kind, "metadata": {"name": "few"}, "spec": policy})
    kind["kind"] += "Binding"
    await api.request("POST", BINDINGS, {**kind, "metadata": {"name": "here"}, "spec": bound})


FEW = {"expression": "object.spec.replicas <= 3"}


@pytest.mark.conformance("ValidatingAdmissionPolicy (a Deployment)")
async def test_failed_validation_denies_the_request(api: Api) -> None:
    await put_in_force(api, FEW)
    refused = await api.call("POST", DEPLOYMENTS, deployment(replicas=4))
    assert (refused.status, refused.value["reason"]) == (422, "Invalid")
    assert refused.value["message"] == (
        "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'few' with binding 'here' denied request: "
        "failed expression: object.spec.replicas <= 3"
    )
    assert (await api.call("POST", DEPLOYMENTS, deployment(replicas=3))).status == 201
    assert (await api.call("POST", CONFIG_MAPS, config_map())).status == 201


async def test_cpu_limit_interrupts_a_single_expression(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    await put_in_force(api, {"expression": "lists.range(300).all(a, lists.range(300).all(b, a + b >= 0))"})
    monkeypatch.setattr(limits, "RULES_CPU_SECONDS", 0.01)
    barriers = api.store.barriers
    refused = await api.call("POST", DEPLOYMENTS, deployment())
    assert refused.status == 422 and "its policies take more than 0.01 s" in refused.value["message"]
    assert api.store.barriers == barriers  # a retry would begin with a read barrier


async def test_warn_binding_admits_the_request_with_a_warning(api: Api) -> None:
    await put_in_force(api, {**FEW, "message": "not more than 3"}, binding={"validationActions": ["Warn", "Audit"]})
    answer = await api.call("POST", DEPLOYMENTS, deployment(replicas=4))
    assert answer.status == 201 and "not more than 3" in answer.warnings[0]


@pytest.mark.conformance("ValidatingAdmissionPolicy (variables)")
async def test_parameters_variables_and_messages(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("most", replicas="2"))
    await put_in_force(
        api,
        {
            "expression": "variables.asked <= int(params.data.replicas)",
            "messageExpression": "'asked ' + string(variables.asked)",
        },
        paramKind={"apiVersion": "v1", "kind": "ConfigMap"},
        variables=[{"name": "asked", "expression": "object.spec.replicas"}],
        binding={"paramRef": {"name": "most", "parameterNotFoundAction": "Deny"}},
    )
    refused = await api.call("POST", DEPLOYMENTS, deployment(replicas=3))
    assert refused.status == 422 and refused.value["message"].endswith("denied request: asked 3")
    assert (await api.call("POST", DEPLOYMENTS, deployment(replicas=2))).status == 201
    await api.request("DELETE", f"{CONFIG_MAPS}/most")
    refused = await api.call("POST", DEPLOYMENTS, deployment("other"))
    assert "no params of kind ConfigMap found" in refused.value["message"]


@pytest.mark.parametrize(
    ("spec", "binding", "is_refused"),
    [
        ({}, {}, True),
        ({"matchConditions": [{"name": "a", "expression": "object.metadata.name != 'web'"}]}, {}, False),
        ({}, {"matchResources": {"namespaceSelector": {"matchLabels": {"a": "b"}}}}, False),
        ({}, {"matchResources": {"excludeResourceRules": [{**RULE, "resourceNames": ["web"]}]}}, False),
        ({}, {"matchResources": {"excludeResourceRules": [{**RULE, "resourceNames": ["db"]}]}}, True),
        ({"validations": [{"expression": "object.nothing == 1"}]}, {}, True),
        ({"validations": [{"expression": "object.nothing == 1"}], "failurePolicy": "Ignore"}, {}, False),
    ],
)
async def test_match_rules_and_failure_policy_decide_the_outcome(
    api: Api, spec: Any, binding: Any, is_refused: bool
) -> None:
    await put_in_force(api, {"expression": "false"}, binding=binding, **spec)
    assert (await api.call("POST", DEPLOYMENTS, deployment())).status == (422 if is_refused else 201)
