"""Tests of MutatingAdmissionPolicies and their bindings."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, config_map, deployment
from tests.support.apiserver.versions.webhook import CONFIGURATIONS, patch, webhook

POLICIES = f"{CONFIGURATIONS}/mutatingadmissionpolicies"
BINDINGS = f"{CONFIGURATIONS}/mutatingadmissionpolicybindings"
RULE = {"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["deployments"]}


def merges(expression: str) -> dict[str, Any]:
    return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}


def patches(expression: str) -> dict[str, Any]:
    return {"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}


async def put_in_force(api: Api, *mutations: dict[str, Any], name: str = "p", binding: Any = None, **spec: Any) -> None:
    policy = {"matchConstraints": {"resourceRules": [RULE]}, "mutations": list(mutations), **spec}
    policy = {"reinvocationPolicy": "Never", **policy}
    await api.request("POST", POLICIES, {"metadata": {"name": name}, "spec": policy})
    await api.request("POST", BINDINGS, {"metadata": {"name": name}, "spec": {"policyName": name, **(binding or {})}})


SIDECAR = """Object{spec: Object.spec{template: Object.spec.template{spec: Object.spec.template.spec{
    containers: [Object.spec.template.spec.containers{name: "mesh", image: "mesh:" + params.data.version}]}}}}"""


async def test_mutations_are_applied_in_order(api: Api) -> None:
    await api.request("POST", CONFIG_MAPS, config_map("mesh", version="7"))
    await put_in_force(
        api,
        merges(SIDECAR),
        patches(
            "[JSONPatch{op: 'add', path: '/metadata/labels', value: "
            "{'containers': string(size(object.spec.template.spec.containers))}}]"
        ),
        paramKind={"apiVersion": "v1", "kind": "ConfigMap"},
        binding={"paramRef": {"name": "mesh", "parameterNotFoundAction": "Deny"}},
    )
    made = await api.request("POST", DEPLOYMENTS, deployment())
    containers = made["spec"]["template"]["spec"]["containers"]
    assert {each["name"]: each["image"] for each in containers}["mesh"] == "mesh:7" and len(containers) == 2
    assert containers[-1]["terminationMessagePath"]  # defaults were applied to the added container
    assert made["metadata"]["labels"] == {"containers": "2"}
    await api.request("DELETE", f"{CONFIG_MAPS}/mesh")
    refused = await api.call("POST", DEPLOYMENTS, deployment("other"))
    assert refused.status == 422 and "no params of kind ConfigMap found" in refused.value["message"]


@pytest.mark.parametrize(
    ("mutation", "message"),
    [
        (merges("Object{spec: Object.spec{replica: 3}}"), "field not declared in schema: spec.replica"),
        (merges("Object{spec: Object.spec{selector: {'matchLabels': {'a': 'b'}}}}"), "atomic"),
        (merges("Object{spec: Object.spec{replicas: object.none}}"), "none"),
        (patches("[JSONPatch{op: 'remove', path: '/none'}]"), "operation 0"),
        (merges("Object{spec: Object.spec{replicas: -1}}"), "must be greater than or equal to 0"),
    ],
)
async def test_failed_mutation_follows_the_failure_policy(api: Api, mutation: Any, message: str) -> None:
    await put_in_force(api, mutation)
    refused = await api.call("POST", DEPLOYMENTS, deployment())
    assert refused.status == 422 and message in refused.value["message"]
    if "greater" not in message:  # failurePolicy does not cover a result that fails validation
        ignoring = {"spec": {"failurePolicy": "Ignore"}}
        await api.request("PATCH", f"{POLICIES}/p", ignoring, content_type="application/merge-patch+json")
        assert (await api.request("POST", DEPLOYMENTS, deployment()))["spec"]["replicas"] == 2


@pytest.mark.conformance("MutatingAdmissionPolicy (annotations)")
async def test_annotations_are_merged_with_existing_ones(api: Api) -> None:
    await put_in_force(api, merges("Object{metadata: Object.metadata{annotations: {'mutated-by': 'a-policy'}}}"))
    sent = deployment()
    sent["metadata"]["annotations"] = {"mine": "1"}
    made = await api.request("POST", DEPLOYMENTS, sent)
    assert made["metadata"]["annotations"] == {"mine": "1", "mutated-by": "a-policy"}


@pytest.mark.conformance("MutatingAdmissionPolicy (a Deployment)")
async def test_only_objects_that_match_the_conditions_are_mutated(api: Api) -> None:
    condition = {"name": "few", "expression": "object.spec.replicas < 3"}
    await put_in_force(api, merges("Object{spec: Object.spec{replicas: 3}}"), matchConditions=[condition])
    assert (await api.request("POST", DEPLOYMENTS, deployment("a", replicas=1)))["spec"]["replicas"] == 3
    assert (await api.request("POST", DEPLOYMENTS, deployment("b", replicas=4)))["spec"]["replicas"] == 4
    lowered = {"spec": {"replicas": 1}}
    changed = await api.request("PATCH", f"{DEPLOYMENTS}/b", lowered, content_type="application/merge-patch+json")
    assert changed["spec"]["replicas"] == 3


async def test_if_needed_policy_is_reinvoked_after_a_webhook(api: Api) -> None:
    """A webhook overwrites the fields that two policies set. Only the IfNeeded policy is reinvoked."""
    await put_in_force(api, merges("Object{spec: Object.spec{replicas: 3}}"), name="a", reinvocationPolicy="IfNeeded")
    await put_in_force(api, merges("Object{spec: Object.spec{minReadySeconds: 3}}"), name="b")
    operations = [{"op": "replace", "path": f"/spec/{field}", "value": 9} for field in ("replicas", "minReadySeconds")]
    async with webhook(lambda request: patch(*operations)) as hook:
        rule = {"rules": [RULE], "clientConfig": hook.client()}
        about = {"name": "w.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"]}
        body = {"metadata": {"name": "w"}, "webhooks": [{**about, **rule}]}
        await api.request("POST", f"{CONFIGURATIONS}/mutatingwebhookconfigurations", body)
        spec = (await api.request("POST", DEPLOYMENTS, deployment()))["spec"]
    assert (spec["replicas"], spec["minReadySeconds"]) == (3, 9)
