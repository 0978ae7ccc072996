"""Tests of the namespace that a denied request suggests."""

import pytest

from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.object_client import ObjectClient, RequestRejected
from tests.support.apiserver.access.escalation import RBAC, binding
from tests.support.apiserver.local_api import Api, ClientCertificate


@pytest.mark.parametrize(
    ("user", "role", "method", "path", "suggested"),
    [
        ("jo", "view", "GET", "namespaces/default/services", "list services"),
        ("jo", "view", "GET", "services", "list services"),
        ("jo", "view", "GET", "namespaces/default/secrets", "list pods"),
        ("jo", "edit", "DELETE", "namespaces/default/pods/web", "delete pods"),
        ("jo", "cluster-admin", "GET", "nodes", "list pods"),
        ("jo", "view", "GET", "namespaces/other/secrets", ""),
        ("jo", "missing", "GET", "pods", ""),
        ("stranger", "view", "GET", "pods", ""),
    ],
)
async def test_only_the_users_own_access_is_suggested(api: Api, user, role, method, path, suggested) -> None:
    await api.request("POST", f"{RBAC}/namespaces/other/rolebindings", binding("jo", role, "jo"))
    denied = await api.call(method, f"/api/v1/{path}", who=ClientCertificate(user, ()))
    assert denied.status == 403
    expected = suggested and f'the user can {suggested} in the namespace "other"'
    assert denied.value["message"].partition("; ")[2] == expected


async def test_request_on_behalf_of_a_user_does_not_reveal_their_namespaces(api: Api) -> None:
    await api.request("POST", f"{RBAC}/namespaces/other/rolebindings", binding("jo", "view", "jo"))
    client = ObjectClient.acting_as(api.deps, Identity("jo", ()))
    with pytest.raises(RequestRejected) as denied:
        await client.find(client.target("v1", "Pod", "default", "web"))
    assert denied.value.message.endswith('in the namespace "default"')
