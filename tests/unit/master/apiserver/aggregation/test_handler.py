"""Tests of requests for an aggregated API group, against an in-memory pod that echoes each request."""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.network.service import EndpointSlice
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.aggregation.client import MAX_CONCURRENT_WATCHES
from orchestr8.master.apiserver.aggregation.requests import attributes
from orchestr8.master.apiserver.messages import (
    AnyResponse,
    ClientCertificate,
    Headers,
    Query,
    Relay,
    RelayedResponse,
    Request,
    Response,
    StreamResponse,
)
from orchestr8.master.apiserver.statuses import error_response
from orchestr8.pki import front_proxy
from tests.support.apiserver.aggregation.api_services import SERVICES, api_service
from tests.support.apiserver.aggregation.handler import THINGS, leading, until_reason
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.apiserver.local_api import Answered, Api
from tests.support.apiserver.proxy.pods import Pods, repeats, service, serving

AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
ALICE = ClientCertificate("alice", ("cooks",))


@asynccontextmanager
async def aggregating(api: Api, group: str = "a.example", version: str = "v1") -> AsyncIterator[Pods]:
    async with serving(api) as front, leading(api):
        front.pods.tls.load_verify_locations(cadata=front_proxy.identity(AUTHORITY).ca_pem.decode())
        await api.request("POST", SERVICES, api_service(group, version, insecureSkipTLSVerify=True))
        await until_reason(api, "Passed", f"{version}.{group}")
        yield front.pods


async def call(api: Api, method: str, path: str, body: Any = None, **how: Any) -> Answered:
    response = await api.ask(method, path, body, **how)
    if isinstance(response, RelayedResponse):
        status, parts = 0, []

        async def begin(code: int, headers: Headers) -> None:
            nonlocal status
            status = code

        async def send(data: bytes) -> None:
            parts.append(data)

        try:
            await response.run(Relay(begin, send))
            response = Response(status, b"".join(parts))
        except Orchestr8Error as error:
            response = error_response(error)
    assert isinstance(response, Response)
    return Answered(response)


async def test_backend_gets_the_authenticated_user_and_no_spoofed_headers(api: Api, autojump_clock: object) -> None:
    claims = {"x_remote_user": "root", "x_remote_group": "wheel", "x_remote_uid": "0", "x_remote_extra_scopes": "all"}
    async with aggregating(api):
        how: dict[str, Any] = {"authorization": "Bearer secret", "connection": "x-remote-user", **claims}
        received = (await call(api, "POST", f"{THINGS}?dryRun=All", {"a": 1}, **how)).value
        assert (received["method"], received["path"], received["query"]) == ("POST", THINGS, "dryRun=All")
        assert json.loads(received["body"]) == {"a": 1}
        assert {name: text for name, text in received["headers"].items() if name.startswith(("x-remote", "auth"))} == {
            "x-remote-user": "tom",
            "x-remote-group": "system:masters, system:authenticated",
        }
        refused = await call(api, "GET", "/apis/a.example/v1", who=ClientCertificate("a\r\nx-remote-group: wheel"))
        assert refused.status == 400


async def test_unauthorized_request_is_not_forwarded(api: Api, autojump_clock: object) -> None:
    async with aggregating(api) as pods:
        before = len(pods.opened)
        assert (await call(api, "GET", THINGS, who=None)).status == 401
        refused = await call(api, "GET", THINGS, who=ALICE)
        assert 'cannot list resource "things" in API group "a.example"' in refused.value["message"]
        for odd in (f"{THINGS}/../../other/things", "/apis/a.example/v1//things"):
            assert (await call(api, "GET", odd)).status == 404
        assert len(pods.opened) == before
        assert (await call(api, "GET", "/apis/a.example/v1", who=ALICE)).status == 200


@pytest.mark.parametrize(
    ("asked", "needed"),
    [
        ("GET things", ("list", "things", "", "", "")),
        ("GET namespaces/n/things?watch=1&fieldSelector=metadata.name=x", ("watch", "things", "", "n", "x")),
        ("GET watch/namespaces/n/things", ("watch", "things", "", "n", "")),
        ("GET namespaces/n/pods/*/hits", ("get", "pods", "hits", "n", "*")),
        ("PUT namespaces/n/status", ("update", "namespaces", "status", "n", "n")),
        ("DELETE namespaces/n/things", ("deletecollection", "things", "", "n", "")),
    ],
)
def test_request_maps_to_authorization_attributes(asked: str, needed: tuple[str, ...]) -> None:
    method, target = asked.split()
    path, _, query = target.partition("?")
    request = Request(method, f"/apis/a.example/v1/{path}", Query.parse(query))
    assert attributes(request) == Attributes(needed[0], "a.example", *needed[1:])


async def test_available_condition_tracks_service_endpoints_and_backend(api: Api, autojump_clock: object) -> None:
    async with aggregating(api) as pods:
        pods.serve = lambda request: Response(500, b'{"message":"out of order"}')
        assert (await until_reason(api, "FailedDiscoveryCheck")).endswith("bad status 500: out of order")
        assert (await call(api, "GET", THINGS)).status == 503
        groups = (await call(api, "GET", "/apis", accept=AGGREGATED)).value["items"]
        assert groups[-1]["versions"] == [{"version": "v1", "freshness": "Stale"}]
        pods.serve = repeats
        await until_reason(api, "Passed")
        api.store.put(EndpointSlice(metadata=service()[1].metadata, address_type="IPv4"))
        await until_reason(api, "MissingEndpoints")
        await api.request("DELETE", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web")
        await until_reason(api, "EndpointsNotFound")
        await api.request("DELETE", "/api/v1/namespaces/default/services/web")
        assert await until_reason(api, "ServiceNotFound") == 'service/web in "default" is not present'
        await api.request("DELETE", f"{SERVICES}/v1.a.example")
        assert (await call(api, "GET", THINGS)).status == (await call(api, "GET", "/apis/a.example")).status == 404


@pytest.mark.parametrize("bundle", [AUTHORITY.certificate_pem, b"no PEM", b"\xff"])
async def test_backend_certificate_is_verified_against_the_ca_bundle(
    api: Api, autojump_clock: object, bundle: bytes
) -> None:
    async with serving(api) as front, leading(api):
        await api.request("POST", SERVICES, api_service(caBundle=base64.b64encode(bundle).decode()))
        await until_reason(api, "FailedDiscoveryCheck")
        assert not front.pods.ports


async def test_metrics_server_replaces_the_built_in_metrics_api(api: Api, autojump_clock: object) -> None:
    nodes = "/apis/metrics.k8s.io/v1beta1/nodes"
    listed = {"resources": [{"name": "pods/hits", "namespaced": True, "kind": "MetricValueList", "verbs": ["get"]}]}
    async with aggregating(api, "metrics.k8s.io", "v1beta1") as pods:
        assert (await call(api, "GET", nodes)).value["path"] == nodes
        pods.serve = lambda request: Response(body=json.dumps(listed).encode())
        groups = (await call(api, "GET", "/apis", accept=AGGREGATED)).value["items"]
        ((version,),) = [group["versions"] for group in groups if group["metadata"]["name"] == "metrics.k8s.io"]
        assert [(each["resource"], each["subresources"][0]["subresource"]) for each in version["resources"]] == [
            ("pods", "hits")
        ]
        await api.request("DELETE", f"{SERVICES}/v1beta1.metrics.k8s.io")
        assert (await call(api, "GET", nodes)).value["kind"] == "NodeMetricsList"


@pytest.mark.slow
async def test_watch_limit_does_not_block_other_requests(api: Api, autojump_clock: object) -> None:
    async def for_ever(send: Any) -> None:
        await send(b"{}\n")
        await trio.sleep_forever()

    def serve(request: Request) -> AnyResponse:
        return StreamResponse(for_ever) if request.query.flag("watch") else repeats(request)

    async with aggregating(api) as pods, trio.open_nursery() as nursery:
        pods.serve = serve
        for _ in range(MAX_CONCURRENT_WATCHES):
            nursery.start_soon(call, api, "GET", f"{THINGS}?watch=true")
        await trio.sleep(100)  # longer than the timeout of other requests
        assert (await call(api, "GET", f"{THINGS}?watch=true")).status == 429
        assert (await call(api, "GET", THINGS)).status == 200
        nursery.cancel_scope.cancel()
