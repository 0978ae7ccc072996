"""Tests of webhook configurations: changes take effect at once, and webhooks never apply to the configurations."""

from __future__ import annotations

import functools
from typing import Any

import pytest
import trio

from tests.support.apiserver.every_kind import example
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS, PODS, config_map, pod
from tests.support.apiserver.versions.crontabs import (
    CRONTABS,
    DEFINITIONS,
    GROUP,
    control,
    crontab,
    define,
    definition,
    version,
)
from tests.support.apiserver.versions.webhook import CONFIGURATIONS, configuration, patch, webhook

MERGE = "application/merge-patch+json"
conformance, param = pytest.mark.conformance, pytest.param
EVERYTHING = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]}


def path_of(kind: str) -> str:
    return f"{CONFIGURATIONS}/{kind.lower()}webhookconfigurations"


def _mark(question: dict[str, Any]) -> dict[str, Any]:
    return patch({"op": "add", "path": "/data", "value": {"seen": "1"}})


def _deny(question: dict[str, Any]) -> dict[str, Any]:
    return {"allowed": False, "status": {"message": "no"}}


async def is_in_force(api: Api, kind: str) -> bool:
    """Return whether a webhook mutates or rejects a ConfigMap that is created now."""
    answer = await api.call("POST", f"{CONFIG_MAPS}?dryRun=All", config_map())
    return answer.status == 400 if kind == "Validating" else answer.value.get("data") == {"seen": "1"}


@pytest.mark.parametrize(
    ("kind", "decide"),
    [
        param("Mutating", _mark, marks=conformance("Admission webhook, list mutating webhooks")),
        param("Validating", _deny, marks=conformance("Admission webhook, list validating webhooks")),
    ],
)
async def test_listed_webhooks_apply_until_their_collection_is_deleted(api: Api, kind: str, decide: Any) -> None:
    async with webhook(decide) as hook:
        for number in range(3):
            body = configuration(hook.client(), kind, sideEffects="None")
            body["metadata"] = {"name": f"hook-{number}", "labels": {"set": "mine"}}
            await api.request("POST", path_of(kind), body)
        listed = await api.request("GET", f"{path_of(kind)}?labelSelector=set=mine")
        assert [each["metadata"]["name"] for each in listed["items"]] == ["hook-0", "hook-1", "hook-2"]
        assert await is_in_force(api, kind)
        await api.request("DELETE", f"{path_of(kind)}?labelSelector=set=mine")
        assert not await is_in_force(api, kind)


@pytest.mark.parametrize(
    ("kind", "decide"),
    [
        param("Mutating", _mark, marks=conformance("Admission webhook, update mutating webhook")),
        param("Validating", _deny, marks=conformance("Admission webhook, update validating webhook")),
    ],
)
async def test_updated_or_patched_webhook_uses_its_new_rules(api: Api, kind: str, decide: Any) -> None:
    async with webhook(decide) as hook:
        made = await api.request("POST", path_of(kind), configuration(hook.client(), kind))
        made["webhooks"][0]["rules"][0]["operations"] = ["UPDATE"]
        one = f"{path_of(kind)}/{made['metadata']['name']}"
        await api.request("PUT", one, made)
        assert not await is_in_force(api, kind)
        operations = [{"op": "replace", "path": "/webhooks/0/rules/0/operations", "value": ["CREATE"]}]
        await api.request("PATCH", one, operations, content_type="application/json-patch+json")
        assert await is_in_force(api, kind)


@pytest.mark.parametrize(
    "kind",
    [
        param(
            "Mutating",
            marks=conformance(
                "Mutating Admission webhook, create and update mutating webhook configuration with matchConditions",
                "Mutating Admission webhook, reject mutating webhook configurations with invalid matchConditions",
            ),
        ),
        param(
            "Validating",
            marks=conformance(
                "Validating Admission webhook, create and update validating webhook configuration with matchConditions",
                "Validing Admission webhook, reject validating webhook configurations with invalid matchConditions",
            ),
        ),
    ],
)
async def test_match_conditions_are_stored_and_must_compile(api: Api, kind: str) -> None:
    def conditions(expression: str) -> list[dict[str, str]]:
        return [{"name": "mine", "expression": expression}]

    client = {"url": "https://127.0.0.1:1/"}
    body = configuration(client, kind, matchConditions=conditions("object.metadata.name == 'a'"))
    made = await api.request("POST", path_of(kind), body)
    made["webhooks"][0]["matchConditions"] = conditions("object.metadata.name == 'b'")
    one = f"{path_of(kind)}/{made['metadata']['name']}"
    made = await api.request("PUT", one, made)
    assert (await api.request("GET", one))["webhooks"][0]["matchConditions"] == conditions(
        "object.metadata.name == 'b'"
    )
    made["webhooks"][0]["matchConditions"] = conditions("... [] bad expression")
    refused = await api.call("PUT", one, made)
    assert refused.status == 422 and "compilation failed" in refused.value["message"]


@pytest.mark.conformance("Mutating Admission webhook, mutating webhook excluding object with specific name")
async def test_match_condition_excludes_an_object_by_name(api: Api) -> None:
    condition = {"name": "not-that-one", "expression": "object.metadata.name != 'skip-me'"}
    async with webhook(_mark) as hook:
        await api.request(
            "POST", path_of("Mutating"), configuration(hook.client(), "Mutating", matchConditions=[condition])
        )
        made = [await api.request("POST", CONFIG_MAPS, config_map(name)) for name in ("skip-me", "other")]
    assert [each.get("data") for each in made] == [None, {"seen": "1"}]


@pytest.mark.conformance("Admission webhook, ordered mutation")
async def test_a_later_webhook_sees_what_an_earlier_one_added(api: Api) -> None:
    def add(old: str, new: str, question: dict[str, Any]) -> dict[str, Any]:
        has_old = old in question["object"]["data"]
        return patch({"op": "add", "path": f"/data/{new}", "value": "yes"}) if has_old else {"allowed": True}

    async with (
        webhook(functools.partial(add, "start", "stage-1")) as first,
        webhook(functools.partial(add, "stage-1", "stage-2")) as second,
    ):
        body = configuration(first.client(), "Mutating")
        after = configuration(second.client(), "Mutating", name="second.example.com")
        body["webhooks"] += after["webhooks"]
        await api.request("POST", path_of("Mutating"), body)
        made = await api.request("POST", CONFIG_MAPS, config_map(start="yes"))
    assert made["data"] == {"start": "yes", "stage-1": "yes", "stage-2": "yes"}


@pytest.mark.conformance("Admission webhook, deny create")
async def test_pods_and_config_maps_are_denied_except_in_excluded_namespaces(api: Api) -> None:
    def judge(question: dict[str, Any]) -> dict[str, Any]:
        return _deny(question) if question["object"]["metadata"]["labels"]["good"] == "no" else {"allowed": True}

    rules = [{**EVERYTHING, "operations": ["CREATE", "UPDATE"], "resources": ["pods", "configmaps"]}]
    elsewhere = {"matchExpressions": [{"key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": ["other"]}]}
    async with webhook(judge) as hook:
        body = configuration(hook.client(), rules=rules, namespaceSelector=elsewhere)
        await api.request("POST", path_of("Validating"), body)
        for path, made in ((PODS, pod()), (CONFIG_MAPS, config_map("p"))):
            made["metadata"]["labels"] = {"good": "no"}
            refused = await api.call("POST", path, made)
            assert refused.status == 400 and "denied the request: no" in refused.value["message"]
            assert (await api.call("POST", path.replace("default", "other"), made)).status == 201
            made["metadata"]["labels"] = {"good": "yes"}
            await api.request("POST", path, made)
            change = {"metadata": {"labels": {"good": "no"}}}
            assert (await api.call("PATCH", f"{path}/p", change, content_type=MERGE)).status == 400


@pytest.mark.conformance("Admission webhook, honor timeout")
async def test_slow_webhook_fails_the_request_unless_failure_policy_is_ignore(api: Api) -> None:
    async def ask(name: str, **how: Any) -> tuple[int, str]:
        selector = {"matchLabels": {"hook": name}}
        body = configuration(hook.client(), objectSelector=selector, **how)
        await api.request("POST", path_of("Validating"), {**body, "metadata": {"name": name}})
        answer = await api.call("POST", CONFIG_MAPS, config_map(name, {"hook": name}))
        return answer.status, answer.value.get("message", "")

    answers: dict[str, tuple[int, str]] = {}

    async def note(name: str, **how: Any) -> None:
        answers[name] = await ask(name, **how)

    async with webhook(lambda question: {"allowed": True}) as hook:
        hook.open = trio.Event()
        async with trio.open_nursery() as patient:
            patient.start_soon(functools.partial(note, "patient", timeoutSeconds=30))
            async with trio.open_nursery() as hasty:
                hasty.start_soon(functools.partial(note, "fails", timeoutSeconds=1))
                hasty.start_soon(functools.partial(note, "ignored", timeoutSeconds=1, failurePolicy="Ignore"))
            hook.open.set()
    assert answers["fails"][0] == 500 and 'failed calling webhook "hook.example.com"' in answers["fails"][1]
    assert answers["fails"][1].endswith('?timeout=1s": context deadline exceeded')
    assert (answers["ignored"][0], answers["patient"][0]) == (201, 201)


@pytest.mark.conformance("Admission webhook, deny attach")
async def test_webhook_can_deny_attach(api: Api) -> None:
    rule = {**EVERYTHING, "operations": ["CONNECT"], "resources": ["pods/attach"]}
    await api.request("POST", PODS, pod(nodeName="w1"))
    async with webhook(_deny) as hook:
        await api.request("POST", path_of("Validating"), configuration(hook.client(), rules=[rule]))
        refused = await api.call("GET", f"{PODS}/p/attach?container=main&stdin=true")
    assert refused.status == 400 and "denied the request: no" in refused.value["message"]
    (asked,) = hook.asked
    assert (asked["name"], asked["resource"]["resource"], asked["subResource"]) == ("p", "pods", "attach")
    assert asked["kind"] == {"group": "", "version": "v1", "kind": "PodAttachOptions"}
    assert asked["object"].items() >= {"kind": "PodAttachOptions", "container": "main", "stdin": True}.items()


async def test_review_has_the_subresource_kind_and_numeric_ports(api: Api) -> None:
    await api.request("POST", PODS, pod(nodeName="w1"))
    deployments = "/apis/apps/v1/namespaces/default/deployments"
    name = (await api.request("POST", deployments, example("Deployment")))["metadata"]["name"]
    async with webhook(_deny) as hook:
        await api.request("POST", path_of("Validating"), configuration(hook.client(), rules=[EVERYTHING]))
        await api.call("GET", f"{PODS}/p/portforward?ports=80,81&ports=82&ports=http")
        await api.call("POST", f"{PODS}/p/eviction", {"apiVersion": "policy/v1", "kind": "Eviction"})
        await api.call("PATCH", f"{deployments}/{name}/scale", {"spec": {"replicas": 7}}, content_type=MERGE)
        await api.call("PATCH", f"{deployments}/{name}/status", {"status": {"replicas": 7}}, content_type=MERGE)
    assert hook.asked[0]["object"]["ports"] == [80, 81, 82]
    assert all(each["kind"] == each["requestKind"] for each in hook.asked)
    assert ["{group}/{version} {kind}".format(**each["kind"]) for each in hook.asked] == [
        *("/v1 PodPortForwardOptions", "policy/v1 Eviction", "autoscaling/v1 Scale", "apps/v1 Deployment")
    ]


async def test_webhook_can_deny_pod_proxy_requests(api: Api) -> None:
    rule = {**EVERYTHING, "operations": ["CONNECT"], "resources": ["pods/proxy"]}
    await api.request("POST", PODS, pod("proxy", nodeName="w1"))
    async with webhook(_deny) as hook:
        await api.request("POST", path_of("Validating"), configuration(hook.client(), rules=[rule]))
        refused = await api.call("GET", f"{PODS}/proxy:80/proxy/admin/?stdin=maybe")
    assert refused.status == 400 and "denied the request: no" in refused.value["message"]
    asked = hook.asked[0]["object"]
    assert (asked["kind"], asked["path"]) == ("PodProxyOptions", "/admin/")


@pytest.mark.conformance("Admission webhook, deny custom resource create and delete")
async def test_webhook_can_deny_custom_resource_create_update_and_delete(api: Api) -> None:
    await define(api)
    await api.request("POST", CRONTABS, crontab())
    async with webhook(_deny) as hook:
        rule = {**EVERYTHING, "apiGroups": [GROUP], "resources": ["*"]}
        await api.request("POST", path_of("Validating"), configuration(hook.client(), rules=[rule]))
        answers = [
            await api.call("POST", CRONTABS, crontab("other")),
            await api.call("PATCH", f"{CRONTABS}/c", {"spec": {"replicas": 2}}, content_type=MERGE),
            await api.call("DELETE", f"{CRONTABS}/c"),
        ]
    assert [each.status for each in answers] == [400] * 3
    assert all("denied the request: no" in each.value["message"] for each in answers)


@pytest.mark.conformance("Admission webhook, deny custom resource definition")
async def test_webhook_can_deny_a_crd(api: Api) -> None:
    async with webhook(_deny) as hook:
        rule = {**EVERYTHING, "operations": ["CREATE"], "resources": ["customresourcedefinitions"]}
        await api.request("POST", path_of("Validating"), configuration(hook.client(), rules=[rule]))
        assert (await api.call("POST", DEFINITIONS, definition())).status == 400


@pytest.mark.conformance("Admission webhook, mutate custom resource with different stored version")
async def test_custom_resources_are_mutated_across_a_storage_version_change(api: Api) -> None:
    await define(api, definition(version(), version("v2", storage=False)))
    async with webhook(lambda question: patch({"op": "add", "path": "/spec/image", "value": "seen"})) as hook:
        rule = {**EVERYTHING, "operations": ["CREATE", "UPDATE"], "apiGroups": [GROUP], "resources": ["crontabs"]}
        await api.request("POST", path_of("Mutating"), configuration(hook.client(), "Mutating", rules=[rule]))
        await api.request("POST", CRONTABS, crontab())
        await api.request("PUT", f"{DEFINITIONS}/crontabs.{GROUP}", definition(version(storage=False), version("v2")))
        control(api)
        changed = await api.request("PATCH", f"{CRONTABS}/c", {"spec": {"replicas": 2}}, content_type=MERGE)
    assert changed["spec"] == {"replicas": 2, "image": "seen"}


@pytest.mark.conformance("Admission webhook, admission control not allowed on webhook configuration objects")
async def test_webhooks_are_not_called_for_webhook_configurations(api: Api) -> None:
    async with webhook(_deny) as hook:
        rule = {**EVERYTHING, "resources": ["*"]}
        await api.request("POST", path_of("Validating"), configuration(hook.client(), rules=[rule]))
        await api.request("POST", path_of("Mutating"), configuration(hook.client(), "Mutating", rules=[rule]))
        await api.request("DELETE", f"{path_of('Mutating')}/mutating-hook")
        await api.request("DELETE", f"{path_of('Validating')}/validating-hook")
    assert hook.asked == []
