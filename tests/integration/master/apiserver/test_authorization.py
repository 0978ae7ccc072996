"""Tests of authentication and of what each identity is authorized to do."""

from __future__ import annotations

import contextlib
import http.client
import ssl

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.client import access
from orchestr8.master.apiserver.messages import ClientCertificate
from tests.cluster.api import until
from tests.support.apiserver.local_api import ADMIN, Api
from tests.support.apiserver.samples import DEPLOYMENTS, PODS, deployment, pod

VIEWER = ClientCertificate("vera", ("orchestr8:viewers",))
STRANGER = ClientCertificate("sam", ("friends",))
MASTER = ClientCertificate("system:master:m1", ("system:masters-internal",))
SECRETS = "/api/v1/namespaces/default/secrets"
MERGE = "application/merge-patch+json"


@pytest.mark.parametrize("path", [PODS, "/", "/api", "/openapi/v3", "/readyz/etcd", "/metrics", "/nowhere"])
async def test_unauthenticated_request_gets_401(api: Api, path: str) -> None:
    answer = await api.call("GET", path, who=None)
    assert answer.status == 401 and answer.value["reason"] == "Unauthorized"
    assert answer.headers["www-authenticate"].startswith("Bearer")


@pytest.mark.parametrize("path", ["/healthz", "/livez", "/readyz", "/version"])
async def test_health_and_version_need_no_credentials_as_in_kubernetes(api: Api, kubernetes_server, path: str) -> None:
    # kube-apiserver creates its default roles shortly after it starts.
    until(
        "kube-apiserver responds with 200",
        lambda: kubernetes_server_status(kubernetes_server, path),
        holds=(200).__eq__,
    )
    assert (await api.call("GET", path, who=None)).status == 200
    assert (await api.call("GET", path, who=None, authorization="Bearer wrong")).status == 401
    assert (await api.call("POST", path, who=None)).status == 401
    assert (await api.call("GET", path, who=None, impersonate_user="tom")).status == 403


def kubernetes_server_status(server, path: str) -> int:
    context = ssl.create_default_context(cadata=access.load([server.kubeconfig]).ca_pem.decode())
    with contextlib.closing(
        http.client.HTTPSConnection(server.url.removeprefix("https://"), context=context)
    ) as client:
        client.request("GET", path)
        return client.getresponse().status


async def test_readiness_reason_is_withheld_from_anonymous_clients(api: Api) -> None:
    api.ready = "m2 and m3 do not answer"
    answer = await api.call("GET", "/readyz", who=None)
    assert (answer.status, answer.value["message"]) == (503, "not ready: reason withheld")


async def test_allow_decision_does_not_cover_other_names_or_outlive_its_binding(api: Api) -> None:
    rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default"
    rules = [
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"], "resourceNames": ["mine"]},
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]},
    ]
    await api.request("POST", f"{rbac}/roles", {"metadata": {"name": "r"}, "rules": rules})
    binding = {"roleRef": {"kind": "Role", "name": "r"}, "subjects": [{"kind": "Group", "name": "friends"}]}
    await api.request("POST", f"{rbac}/rolebindings", {"metadata": {"name": "r"}, **binding})

    async def status(path: str, who: ClientCertificate = STRANGER) -> int:
        return (await api.call("GET", path, who=who)).status

    paths = (f"{SECRETS}/mine", f"{SECRETS}/yours", f"{PODS}/p", f"{PODS}/p/log", "/api/v1/namespaces/other/pods/p")
    assert [await status(path) for path in 2 * paths] == 2 * [404, 403, 404, 403, 403]
    assert await status(f"{PODS}/p", ClientCertificate("sam")) == 403
    await api.request("DELETE", f"{rbac}/rolebindings/r")
    assert await status(f"{PODS}/p") == 403


async def test_only_a_valid_bearer_token_authenticates(api: Api) -> None:
    async def status(token: str, who: ClientCertificate | None = None) -> int:
        return (await api.call("GET", PODS, who=who, authorization=token)).status

    assert await status("Bearer secret") == 200
    assert await status("bearer secret") == 200
    for wrong in ("Bearer wrong", "Bearer ", "Basic secret", "secret"):
        assert await status(wrong) == 401
        assert await status(wrong, ADMIN) == 401  # a bad token does not fall back to the certificate


@pytest.mark.parametrize("who", [STRANGER, MASTER, ClientCertificate("", ("system:masters",))])
async def test_user_without_permissions_can_only_read_discovery_and_health(api: Api, who: ClientCertificate) -> None:
    known = bool(who.common_name)
    for path in ("/version", "/api", "/apis", "/apis/apps/v1", "/openapi/v3", "/healthz"):
        assert (await api.call("GET", path, who=who)).status == (200 if known else 401)
    for path in (PODS, f"{PODS}/p", "/metrics", "/orchestr8/v1/status"):
        assert (await api.call("GET", path, who=who)).status == (403 if known else 401)


async def test_forbidden_message_names_user_verb_and_resource(api: Api) -> None:
    answer = await api.call("DELETE", f"{DEPLOYMENTS}/web", who=VIEWER)
    assert answer.status == 403 and answer.value["reason"] == "Forbidden"
    assert answer.value["message"] == (
        'deployments.apps "web" is forbidden: User "vera" cannot delete resource "deployments" in API group "apps" '
        'in the namespace "default"'
    )


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", PODS, 200),
        ("GET", "/api/v1/nodes", 200),
        ("GET", f"{DEPLOYMENTS}/web", 200),
        ("GET", f"{DEPLOYMENTS}/web/scale", 200),
        ("GET", "/orchestr8/v1/status", 200),
        ("GET", SECRETS, 403),
        ("GET", f"{SECRETS}/s", 403),
        ("POST", PODS, 403),
        ("PUT", f"{DEPLOYMENTS}/web", 403),
        ("PATCH", f"{DEPLOYMENTS}/web/scale", 403),
        ("DELETE", f"{PODS}/p", 403),
        ("DELETE", PODS, 403),
        ("GET", f"{PODS}/p/exec", 403),
    ],
)
async def test_a_viewer_reads_everything_but_secrets(api: Api, method: str, path: str, status: int) -> None:
    await api.request("POST", DEPLOYMENTS, deployment())
    await api.request("POST", PODS, pod(nodeName="w1"))
    body = {} if method in ("POST", "PUT", "PATCH") else None
    assert (await api.call(method, path, body, who=VIEWER, content_type=MERGE)).status == status


async def test_flooding_user_gets_429_while_others_are_served(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HTTP_REQUESTS_PER_USER", 3)
    asleep, statuses = trio.Event(), []
    barrier = api.store.read_barrier

    async def slow_barrier() -> int:
        await asleep.wait()
        return await barrier()

    monkeypatch.setattr(api.store, "read_barrier", slow_barrier)

    async def read(who: ClientCertificate) -> None:
        statuses.append((who.common_name, (await api.call("GET", PODS, who=who)).status))

    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(read, VIEWER)
        await trio.testing.wait_all_tasks_blocked()
        assert statuses == [("vera", 429)] * 2
        nursery.start_soon(read, ADMIN)
        await trio.testing.wait_all_tasks_blocked()
        asleep.set()
    assert sorted(statuses[2:]) == [("kubernetes-admin", 200), *[("vera", 200)] * 3]
    await read(VIEWER)
    assert statuses[-1] == ("vera", 200)
