"""Compare response details that conformance tests and clients rely on with kube-apiserver's."""

from __future__ import annotations

import socket
from functools import partial

import pytest

from orchestr8.api.kinds import by_name
from tests.cluster.api import until
from tests.kubernetes.comparison import MERGE, ServerPair, collection_path
from tests.support.apiserver.every_kind import example
from tests.support.apiserver.samples import CONFIG_MAPS

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
WEBHOOKS = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
TWICE = b"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: twice\ndata:\n  a: x\n  b: x\n  a: z\n  b: z\n"


@pytest.mark.parametrize("validation", ["Strict", "Warn", "Ignore"])
async def test_duplicate_key_in_applied_yaml_is_reported_with_its_line(both: ServerPair, validation: str) -> None:
    path = f"{CONFIG_MAPS}/twice?fieldManager=me&dryRun=All&fieldValidation={validation}"
    theirs, ours = (
        (each.status, each.warnings, each.value.get("message"), each.value.get("data"))
        for each in await both.ask("PATCH", path, TWICE, "application/apply-patch+yaml")
    )
    assert ours == theirs


@pytest.mark.conformance("ServiceAccount, create and review token")
async def test_token_response_has_the_account_and_granted_spec(both: ServerPair) -> None:
    await both.ask("POST", ACCOUNTS, {"metadata": {"name": "asks"}})
    theirs, ours = (
        (
            [each.value["metadata"][key] for key in ("name", "namespace")],
            each.value["metadata"].keys() - {"managedFields"},
            each.value["spec"]["expirationSeconds"],
            len(each.value["spec"]["audiences"]),
        )
        for each in await both.ask("POST", f"{ACCOUNTS}/asks/token", {"spec": {}})
    )
    assert ours == theirs


@pytest.mark.parametrize(
    "kind",
    [
        *("CSIDriver", "CSINode", "CSIStorageCapacity", "DeviceClass", "FlowSchema", "PriorityLevelConfiguration"),
        *("ResourceClaim", "ResourceClaimTemplate", "ResourceSlice", "RuntimeClass", "VolumeAttachment", "IPAddress"),
    ],
)
async def test_delete_returns_the_object_or_a_status_as_in_kubernetes(both: ServerPair, kind: str) -> None:
    name, path = "192.0.2.77" if kind == "IPAddress" else "answered", collection_path(by_name(kind))
    assert [each.status for each in await both.ask("POST", path, example(kind, name))] == [201, 201]
    theirs, ours = await both.ask("DELETE", f"{path}/{name}")
    assert ours.value["kind"] == theirs.value["kind"]


async def test_update_that_changes_nothing_is_sent_to_validating_webhooks(both: ServerPair) -> None:
    labels, path = {"unchanged": "true"}, f"{CONFIG_MAPS}/unchanged"
    await both.ask("POST", CONFIG_MAPS, {"metadata": {"name": "unchanged", "labels": labels}})
    with socket.socket() as closed:  # bound but not listening, so every call fails
        closed.bind(("127.0.0.1", 0))
        client = {"url": f"https://127.0.0.1:{closed.getsockname()[1]}/"}
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["configmaps"]}
        hook = {"name": "hook.example.com", "clientConfig": client, "rules": [rule], "sideEffects": "None"}
        hook |= {"admissionReviewVersions": ["v1"], "objectSelector": {"matchLabels": labels}}
        await both.ask("POST", WEBHOOKS, {"metadata": {"name": "unchanged"}, "webhooks": [hook]})
        try:
            update = partial(both.kubernetes.ask, "PATCH", path, {}, MERGE)
            until("Kubernetes calls the webhook", update, holds=lambda answer: not answer.is_success)
            answers = await both.ask("PATCH", path, {}, MERGE)
        finally:
            await both.ask("DELETE", f"{WEBHOOKS}/unchanged")
    assert [(each.status, "failed calling webhook" in each.value["message"]) for each in answers] == [(500, True)] * 2


async def test_applied_yaml_may_be_in_flow_style(both: ServerPair) -> None:
    path = f"{CONFIG_MAPS}/flow?fieldManager=me&dryRun=All"
    body = b"{apiVersion: v1, kind: ConfigMap, metadata: {name: flow}, data: {a: b}}"
    answers = await both.ask("PATCH", path, body, "application/apply-patch+yaml")
    assert [(each.status, each.value.get("data")) for each in answers] == [(201, {"a": "b"})] * 2


async def test_invalid_timeout_is_a_bad_request(both: ServerPair) -> None:
    for answer in await both.ask("GET", f"{CONFIG_MAPS}?timeout=foo"):
        assert answer.status == 400 and "invalid timeout specified in the request URL" in answer.value["message"]
