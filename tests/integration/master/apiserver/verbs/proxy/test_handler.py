"""Tests of the API server's proxy to pods and Services: what the pod receives, and what the client gets back."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from orchestr8 import limits
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver.messages import (
    TEXT,
    AnyResponse,
    ClientCertificate,
    Request,
    Response,
    Send,
    StreamResponse,
)
from tests.support.apiserver.kubectl import kubectl_for
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.proxy.pods import ADDRESS, NAMESPACE, pod, service, serving

METHODS = ("GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
HTML = "text/html; charset=utf-8"


@pytest.mark.conformance("Proxy, validate Proxy responses")
@pytest.mark.parametrize("where", ["pods/web", "services/web:http"])
async def test_proxy_root_redirects_get_and_head_and_forwards_other_methods(api: Api, where: str) -> None:
    async with serving(api) as front:
        client = front.client()
        for method in METHODS[1:]:
            status, body = await client.ask(method, f"{NAMESPACE}/{where}/proxy?method={method}")
            echo = json.loads(body)
            assert (status, echo["method"], echo["path"], echo["query"]) == (200, method, "/", f"method={method}")
        for method in ("GET", "HEAD"):
            status, _ = await client.ask(method, f"{NAMESPACE}/{where}/proxy?a")
            assert (status, client.headers["location"]) == (301, f"{NAMESPACE}/{where}/proxy/?a")


@pytest.mark.conformance("Proxy, validate ProxyWithPath responses")
@pytest.mark.parametrize("where", ["pods/web", "services/web:http"])
async def test_every_method_reaches_any_path(api: Api, where: str) -> None:
    async with serving(api) as front:
        client = front.client()
        for method in METHODS:
            status, body = await client.ask(method, f"{NAMESPACE}/{where}/proxy/some//p%20th/{method}/?wsdl&a=%2F")
            echo = json.loads(body)
            assert (status, echo["method"], echo["path"]) == (200, method, f"/some//p th/{method}/")
            assert echo["query"] == "wsdl&a=%2F"
        status, body = await client.ask("HEAD", f"{NAMESPACE}/{where}/proxy/some/path")
        assert (status, body, client.headers["content-type"]) == (200, b"", "application/json")
        assert int(client.headers["content-length"]) > 0


@pytest.mark.conformance("Proxy through apiserver to a Service")
@pytest.mark.parametrize(
    ("where", "port"),
    [
        ("services/web:http", 160),
        ("services/web:80", 160),
        ("services/http:web:http", 160),
        ("services/web:other", 162),
        ("services/https:web:tls", 460),
        ("services/https:web:443", 460),
        ("pods/web", 80),
        ("pods/web:1080", 1080),
        ("pods/http:web:160", 160),
        ("pods/https:web:", 443),
        ("pods/https:web:460", 460),
        ("pods/https%3Aweb%3A460", 460),
    ],
)
async def test_ports_resolve_by_name_or_number_and_links_are_rewritten(api: Api, where: str, port: int) -> None:
    async with serving(api) as front:
        front.pods.serve = lambda request: Response(body=b'<a href="/rewriteme">test</a>', content_type=HTML)
        status, body = await front.client().ask("GET", f"{NAMESPACE}/{where}/proxy/")
    prefix = f"{NAMESPACE}/{where}/proxy".replace("%3A", ":")
    assert (status, body.decode()) == (200, f'<a href="{prefix}/rewriteme">test</a>')
    assert front.pods.ports == [port]
    params = {"uid": "uid-web", "port": port, "address": ADDRESS}
    assert front.pods.opened == [("w1", "pod.port_forward", params)]


async def test_client_credentials_are_not_forwarded_to_the_pod(api: Api) -> None:
    async with serving(api) as front:
        _, body = await front.client().ask(
            "POST",
            f"{NAMESPACE}/pods/web/proxy/a",
            b"data",
            authorization="Bearer secret",
            impersonate_user="vera",
            impersonate_group="system:masters",
            x_remote_user="root",
            x_remote_extra_scopes="all",
            connection="x-mine",
            x_mine="1",
            cookie="session=1",
            x_forwarded_for="198.51.100.1",
            accept="text/html",
            accept_encoding="gzip",
            x_other="2",
        )
    echo = json.loads(body)
    assert (echo["method"], echo["body"]) == ("POST", "data")
    assert echo["headers"] == {
        "host": "m1",
        "cookie": "session=1",
        "accept": "text/html",
        "accept-encoding": "identity",
        "x-other": "2",
        "content-length": "4",
        "x-forwarded-for": "198.51.100.1, 192.0.2.7",
        "x-forwarded-uri": f"{NAMESPACE}/pods/web/proxy/a",
        "connection": "close",
    }


async def test_status_headers_and_redirects_of_the_pod_come_back(api: Api) -> None:
    def serve(request: Request) -> AnyResponse:
        more = (("set-cookie", "a=1"), ("access-control-allow-origin", "*"), ("x-name", "Zoë"))
        return Response(302, b"there", TEXT, (("location", f"http://m1{request.path}/b?c"), *more))

    async with serving(api) as front:
        front.pods.serve = serve
        client = front.client()
        status, body = await client.ask("GET", f"{NAMESPACE}/pods/web/proxy/a")
        assert (status, body, client.headers["content-type"]) == (302, b"there", TEXT)
        assert client.headers["location"] == f"{NAMESPACE}/pods/web/proxy/a/b?c"
        assert client.headers["set-cookie"] == "a=1" and "access-control-allow-origin" not in client.headers
        assert (await client.ask("GET", f"{NAMESPACE}/pods/web/proxy/b"))[0] == 302, "the connection must stay usable"


@pytest.mark.parametrize(
    ("where", "status", "message"),
    [
        ("pods/none", 404, 'pods "none" not found'),
        ("services/none:80", 404, 'services "none" not found'),
        ("pods/ftp:web:80", 400, "'ftp:web:80' is not a valid proxy target"),
        ("pods/web:http", 400, "'http' is not a valid pod port"),
        ("pods/web:99", 503, f"port 99 of pod default/web is not responding: connect to {ADDRESS}:99 inside the pod"),
        ("pods/https:web:80", 503, "port 80 of pod default/web is not responding"),
        ("pods/new", 503, "pod new is not running. Current status=Pending"),
        ("services/web:82", 503, "service web has no port 82, only http:80, other:81, tls:443"),
        ("services/web", 503, "service web has no unnamed port"),
    ],
)
async def test_unreachable_target_gets_a_status_with_the_reason(
    api: Api, where: str, status: int, message: str
) -> None:
    async with serving(api) as front:
        api.store.put(pod("new", "", phase="Pending"))
        client = front.client()
        status_code, body = await client.ask("POST", f"{NAMESPACE}/{where}/proxy/")
    refusal = json.loads(body)
    assert (status_code, refusal["kind"], refusal["code"]) == (status, "Status", status)
    assert message in refusal["message"]
    assert "retry-after" not in client.headers, "a client would retry the request automatically"


async def test_service_proxy_uses_only_ready_pods_in_its_namespace(api: Api) -> None:
    hidden, moved = pod("hidden", "10.70.0.9", namespace="other"), pod("moved", "10.70.0.8")
    async with serving(api) as front:
        api.store.put(hidden)
        api.store.put(moved)
        _, slice_ = service(hidden, pod("moved", "127.0.0.1"), pod("gone", "10.70.0.7"))
        api.store.put(slice_)
        status, body = await front.client().ask("GET", f"{NAMESPACE}/services/web:80/proxy/")
    assert (status, json.loads(body)["message"].partition(":")[0]) == (503, "no endpoints available for service web")
    assert front.pods.opened == []


async def test_all_ready_pods_of_a_service_get_requests(api: Api) -> None:
    pods = [pod(f"web-{number}", f"10.70.0.{number}") for number in range(3, 6)]
    async with serving(api) as front:
        for each in (*pods, service(*pods)[1]):
            api.store.put(each)
        client = front.client()
        for _ in range(40):
            await client.ask("GET", f"{NAMESPACE}/services/web:80/proxy/")
    assert {params["uid"] for _, _, params in front.pods.opened} == {"uid-web-3", "uid-web-4", "uid-web-5"}


async def test_response_is_streamed_and_stops_when_the_client_disconnects(api: Api) -> None:
    more, left = trio.Event(), trio.Event()

    async def tick(send: Send) -> None:
        try:
            await send(b"one\n")
            await more.wait()
            await send(b"two\n")
            await trio.sleep_forever()
        finally:
            left.set()

    async with serving(api) as front:
        front.pods.serve = lambda request: StreamResponse(tick, content_type="text/event-stream")
        client = front.client()
        await client.send(b"GET /api/v1/namespaces/default/pods/web/proxy/events HTTP/1.1\r\nhost: m1\r\n\r\n")
        with trio.fail_after(60):
            await _until(client, b"one\n")
            more.set()
            await _until(client, b"two\n")
            await client.stream.aclose()
            await left.wait()


async def _until(client: Any, text: bytes) -> None:
    received = b""
    while text not in received:
        data = await client.stream.receive_some()
        assert data, received
        received += data


async def test_slow_client_applies_backpressure_to_the_pod(api: Api) -> None:
    sent = 0

    async def flood(send: Send) -> None:
        nonlocal sent
        while True:
            await send(b"x" * 65536)
            sent += 1

    async with serving(api) as front:
        front.pods.serve = lambda request: StreamResponse(flood, content_type=TEXT)
        client, at_server = trio.testing.lockstep_stream_pair()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(front.http.serve, at_server, ClientCertificate("a", ("system:masters",)))
            await client.send_all(b"GET /api/v1/namespaces/default/pods/web/proxy/ HTTP/1.1\r\nhost: m1\r\n\r\n")
            await client.receive_some(1)
            await trio.testing.wait_all_tasks_blocked()
            before = sent
            await trio.testing.wait_all_tasks_blocked()
            assert sent == before
            await trio.aclose_forcefully(client)


async def test_truncated_response_does_not_look_complete(api: Api) -> None:
    async def half(send: Send) -> None:
        await send(b"half")
        raise Unavailable("crashed")

    async with serving(api) as front:
        front.pods.serve = lambda request: StreamResponse(half, content_type=TEXT)
        client = front.client()
        await client.send(b"GET /api/v1/namespaces/default/pods/web/proxy/ HTTP/1.1\r\nhost: m1\r\n\r\n")
        assert not (await client.rest()).endswith(b"0\r\n\r\n")


async def test_shutdown_finishes_short_responses_and_aborts_endless_ones(api: Api, autojump_clock: MockClock) -> None:
    async def slow(send: Send) -> None:
        await trio.sleep(limits.HTTP_CLOSE_SECONDS / 2)
        await send(b"done")

    async def endless(send: Send) -> None:
        await send(b"first")
        await trio.sleep_forever()

    async with serving(api) as front:
        front.pods.serve = lambda request: StreamResponse(slow if request.path == "/slow" else endless, 200, TEXT)
        slow_one, endless_one = front.client(), front.client()
        for client, path in ((slow_one, "slow"), (endless_one, "endless")):
            asked = f"GET {NAMESPACE}/pods/web/proxy/{path} HTTP/1.1\r\nhost: m1\r\n\r\n"
            await client.send(asked.encode())
        await _until(endless_one, b"first")
        front.stopping.set()
        front.http.stop()
        assert (await slow_one.rest()).endswith(b"4\r\ndone\r\n0\r\n\r\n")
        assert not (await endless_one.rest()).endswith(b"0\r\n\r\n")
    assert front.pods.open_now == 0


async def test_request_over_the_per_node_limit_waits_and_then_times_out(
    api: Api, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PROXY_REQUESTS_PER_NODE", 1)
    finish = trio.Event()

    async def until_then(send: Send) -> None:
        await send(b"first")
        await finish.wait()

    async with serving(api) as front:
        front.pods.serve = lambda request: StreamResponse(until_then, content_type=TEXT)
        first, second = front.client(), front.client()
        await first.send(f"GET {NAMESPACE}/pods/web/proxy/ HTTP/1.1\r\nhost: m1\r\n\r\n".encode())
        await _until(first, b"first")
        status, body = await second.ask("GET", f"{NAMESPACE}/pods/web/proxy/")
        assert (status, "could not be reached within" in json.loads(body)["message"]) == (503, True)
        finish.set()
        assert await second.ask("GET", f"{NAMESPACE}/pods/web/proxy/") == (200, b"first")


async def test_rbac_uses_the_http_method_and_the_name_in_the_path(api: Api) -> None:
    vera = ClientCertificate("vera")
    rules = [
        {"apiGroups": [""], "resources": ["pods/proxy"], "resourceNames": ["https:web:443"], "verbs": ["get", "create"]}
    ]
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "r"}, "rules": rules}
    binding = {
        **role,
        "kind": "RoleBinding",
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "r"},
        "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "vera"}],
    }
    del binding["rules"]
    for kind, one in (("roles", role), ("rolebindings", binding)):
        await api.request("POST", f"/apis/rbac.authorization.k8s.io/v1/namespaces/default/{kind}", one)
    async with serving(api) as front:
        client = front.client(vera)
        may = {method: (await client.ask(method, f"{NAMESPACE}/pods/https:web:443/proxy/"))[0] for method in METHODS}
        other, body = await client.ask("GET", f"{NAMESPACE}/pods/web/proxy/")
    assert may == {"GET": 200, "POST": 200, "PUT": 403, "PATCH": 403, "DELETE": 403, "OPTIONS": 403}
    assert other == 403 and 'cannot get resource "pods/proxy"' in json.loads(body)["message"]


async def test_kubectl_reads_what_a_pod_serves(api: Api, tmp_path: Path) -> None:
    async with serving(api), kubectl_for(api, tmp_path) as kubectl:
        echo = json.loads((await kubectl("get", "--raw", f"{NAMESPACE}/services/web:http/proxy/a?b=c")).stdout)
        refused = await kubectl("get", "--raw", f"{NAMESPACE}/pods/web:99/proxy/a", code=1)
    assert (echo["path"], echo["query"]) == ("/a", "b=c")
    assert "inside the pod: Connection refused" in refused.stderr


async def test_pages_served_directly_to_a_browser_are_sandboxed(api: Api) -> None:
    async with serving(api):
        path = f"{NAMESPACE}/pods/web/proxy/"
        direct: Any = await api.ask("GET", path, user_agent="Mozilla/5.0")
        proxied: Any = await api.ask("GET", path, user_agent="Mozilla/5.0", x_forwarded_for="127.0.0.1")
    assert dict(direct.headers)["content-security-policy"].startswith("sandbox ")
    assert "content-security-policy" not in dict(proxied.headers)
