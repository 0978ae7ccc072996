"""Tests of RBAC escalation prevention: users cannot grant permissions that they do not have."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.apiserver.access.escalation import BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, ROLES, binding, role
from tests.support.apiserver.local_api import Api, ClientCertificate

VERA = ClientCertificate("vera", ("people",))
MERGE = "application/merge-patch+json"


def rule(verbs: str, resources: str, group: str = "", **more: Any) -> dict[str, Any]:
    return {"verbs": verbs.split(), "apiGroups": [group], "resources": resources.split(), **more}


@pytest.fixture
async def api(api: Api) -> Api:
    """Make Vera admin of the default namespace. Her only other permission is to write cluster roles and bindings."""
    await api.request("POST", BINDINGS, binding("vera", "admin", "vera"))
    writes = role(
        "writer", rule("create update patch", "clusterroles clusterrolebindings", "rbac.authorization.k8s.io")
    )
    await api.request("POST", CLUSTER_ROLES, writes)
    await api.request("POST", CLUSTER_BINDINGS, binding("writer", "writer", "vera"))
    return api


@pytest.mark.parametrize(
    ("path", "body", "beyond"),
    [
        (ROLES, role("r", rule("get list", "pods secrets")), ""),
        (ROLES, role("r", rule("get", "pods", resourceNames=["a"])), ""),
        (ROLES, role("r", rule("get", "pods"), rule("get", "nodes")), "get nodes"),
        (ROLES, role("r", rule("*", "pods")), "* pods"),
        (BINDINGS, binding("b", "edit", "tom"), ""),
        (BINDINGS, binding("b", "cluster-admin", "vera"), "* *.*"),
        (CLUSTER_ROLES, role("r", rule("get", "pods")), "get pods"),  # she has this permission in only one namespace
        (CLUSTER_ROLES, role("r", {"verbs": ["get"], "nonResourceURLs": ["/api/*"]}), ""),
        (CLUSTER_ROLES, role("r", {"verbs": ["get"], "nonResourceURLs": ["/metrics"]}), "get /metrics"),
        (CLUSTER_ROLES, role("r", aggregationRule={"clusterRoleSelectors": [{}]}), "* *.*"),
        (CLUSTER_BINDINGS, binding("b", "system:discovery", "tom"), ""),
        (CLUSTER_BINDINGS, binding("b", "view", "tom"), "get namespaces"),
    ],
)
async def test_user_can_grant_only_permissions_they_have(
    api: Api, path: str, body: dict[str, Any], beyond: str
) -> None:
    answer = await api.call("POST", path, body, who=VERA)
    assert answer.status == (403 if beyond else 201)
    if beyond:
        assert answer.value["message"].endswith(f'permissions that user "vera" does not have, such as: {beyond}')


@pytest.mark.parametrize(
    ("verb", "resource", "path", "body"),
    [
        ("escalate", "roles", ROLES, role("strong", rule("get", "nodes"))),
        ("bind", "clusterroles", BINDINGS, binding("b", "cluster-admin", "tom")),
    ],
)
async def test_escalate_and_bind_verbs_allow_granting_more(
    api: Api, verb: str, resource: str, path: str, body: dict[str, Any]
) -> None:
    await api.request("POST", BINDINGS, binding("more", "more", "vera", kind="Role"))
    for names, status in ((["other"], 403), (["strong", "cluster-admin"], 201)):
        right = rule(verb, resource, "rbac.authorization.k8s.io", resourceNames=names)
        await api.request("POST", ROLES, role("more", right))
        assert (await api.call("POST", path, body, who=VERA)).status == status
        await api.request("DELETE", f"{ROLES}/more")


async def test_updates_are_checked_only_if_they_grant_permissions(api: Api) -> None:
    await api.request("POST", ROLES, role("strong", rule("get", "nodes")))
    await api.request("POST", BINDINGS, binding("strong", "cluster-admin", "root"))

    async def change(path: str, patch: dict[str, Any]) -> int:
        return (await api.call("PATCH", path, patch, who=VERA, content_type=MERGE)).status

    note = {"metadata": {"annotations": {"a": "b"}}}
    assert await change(f"{ROLES}/strong", note) == await change(f"{BINDINGS}/strong", note) == 200
    assert await change(f"{ROLES}/strong", {"rules": [rule("get", "nodes"), rule("get", "pods")]}) == 403
    assert await change(f"{BINDINGS}/strong", {"subjects": [{"kind": "User", "name": "vera"}]}) == 403
    assert await change(f"{ROLES}/strong", {"rules": []}) == 200


async def test_adding_an_aggregation_label_counts_as_escalation(api: Api) -> None:
    await api.request("POST", CLUSTER_ROLES, role("strong", rule("*", "secrets")))
    labels = {"metadata": {"labels": {"rbac.authorization.k8s.io/aggregate-to-admin": "true"}}}
    answer = await api.call("PATCH", f"{CLUSTER_ROLES}/strong", labels, who=VERA, content_type=MERGE)
    assert answer.status == 403


async def test_binding_a_missing_role_requires_bind_permission(api: Api) -> None:
    assert (await api.call("POST", BINDINGS, binding("b", "none", "tom", kind="Role"), who=VERA)).status == 404
    await api.request("POST", BINDINGS, binding("b", "none", "tom", kind="Role"))
