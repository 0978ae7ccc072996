"""Tests of impersonation: it requires permission, and the impersonated identity's permissions then apply."""

from __future__ import annotations

import json
from typing import Any

import pytest

from orchestr8.errors import BadRequest, Forbidden
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authentication import impersonate
from tests.support.apiserver.access.escalation import BINDINGS, CLUSTER_BINDINGS, CLUSTER_ROLES, binding, role
from tests.support.apiserver.fakes import state_with
from tests.support.apiserver.local_api import Api, ClientCertificate
from tests.support.apiserver.samples import PODS

ROOT = Identity("root", ("system:masters",))
HEADERS = {
    "impersonate-user": "vera",
    "impersonate-group": "cn=dev, ou=people\nops",
    "impersonate-uid": "7",
    "impersonate-extra-example.com%2fteam": "a\nb",
}


def test_user_groups_uid_and_extras_are_impersonated() -> None:
    identity = impersonate(ROOT, HEADERS, state_with().view())
    groups = ("cn=dev, ou=people", "ops", "system:authenticated")
    assert identity == Identity("vera", groups, "7", {"example.com/team": ("a", "b")})
    assert impersonate(ROOT, {"accept": "*/*"}, state_with().view()) is ROOT


@pytest.mark.parametrize(
    ("user", "groups"),
    [
        ("system:anonymous", ("system:unauthenticated",)),
        (
            "system:serviceaccount:x:web",
            ("system:serviceaccounts", "system:serviceaccounts:x", "system:authenticated"),
        ),
    ],
)
def test_anonymous_and_service_accounts_get_implicit_groups(user: str, groups: tuple[str, ...]) -> None:
    assert impersonate(ROOT, {"impersonate-user": user}, state_with().view()).groups == groups


def test_groups_need_a_user() -> None:
    with pytest.raises(BadRequest, match="Impersonate-User is missing"):
        impersonate(ROOT, {"impersonate-group": "system:masters"}, state_with().view())


async def test_each_impersonated_attribute_requires_permission(api: Api) -> None:
    def rule(group: str, resource: str, name: str) -> dict[str, Any]:
        return {"verbs": ["impersonate"], "apiGroups": [group], "resources": [resource], "resourceNames": [name]}

    of_users = "authentication.k8s.io"
    rights = {
        "impersonate-user": rule("", "users", "vera"),
        "impersonate-group": rule("", "groups", "ops"),
        "impersonate-uid": rule(of_users, "uids", "7"),
        "impersonate-extra-team": rule(of_users, "userextras/team", "a"),
    }
    headers = {name: each["resourceNames"][0] for name, each in rights.items()}
    tom = Identity("tom")
    await api.request("POST", CLUSTER_BINDINGS, binding("tom", "tom", "tom"))
    for missing in (*rights, None):
        rules = [each for name, each in rights.items() if name != missing]
        await api.request("POST", CLUSTER_ROLES, role("tom", *rules))
        if missing is None:
            assert impersonate(tom, headers, api.store.view()).user == "vera"
        else:
            with pytest.raises(Forbidden, match='"tom" cannot impersonate'):
                impersonate(tom, headers, api.store.view())
        await api.request("DELETE", f"{CLUSTER_ROLES}/tom")


async def test_request_is_authorized_as_the_impersonated_user(api: Api) -> None:
    await api.request("POST", BINDINGS, binding("vera", "edit", "vera"))
    vera, account = {"impersonate_user": "vera"}, {"impersonate_user": "system:serviceaccount:default:web"}
    assert (await api.call("GET", PODS, **vera)).status == 200
    assert (await api.call("GET", "/api/v1/nodes", **vera)).status == 403
    review = await api.request("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", {}, **vera)
    assert review["status"]["userInfo"] == {"username": "vera", "groups": ["system:authenticated"]}
    # Editors may impersonate the service accounts of their namespace, since they can run pods as them anyway.
    editor = ClientCertificate("vera")
    assert "web" in json.dumps((await api.call("GET", PODS, who=editor, **account)).value["message"])
    assert (await api.call("GET", PODS, who=editor, impersonate_user="root")).status == 403


@pytest.mark.conformance("SubjectReview, API Operations")
async def test_access_reviews_agree_with_real_requests(api: Api) -> None:
    user, rbac = "system:serviceaccount:default:web", "rbac.authorization.k8s.io"
    wanted = {"verb": "list", "resource": "configmaps", "namespace": "default"}
    reviews = "/apis/authorization.k8s.io/v1/{}subjectaccessreviews"
    for is_bound in (False, True):
        if is_bound:
            body = {
                "apiVersion": f"{rbac}/v1",
                "kind": "RoleBinding",
                "metadata": {"name": "web"},
                "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "view"},
                "subjects": [{"kind": "ServiceAccount", "name": "web", "namespace": "default"}],
            }
            await api.request("POST", f"/apis/{rbac}/v1/namespaces/default/rolebindings", body)
        asked = await api.call("GET", "/api/v1/namespaces/default/configmaps", impersonate_user=user)
        assert asked.status == (200 if is_bound else 403)
        for path in (reviews.format(""), reviews.format("namespaces/default/local")):
            answer = await api.request("POST", path, {"spec": {"user": user, "resourceAttributes": wanted}})
            assert answer["status"]["allowed"] is is_bound
