"""Tests of WebSocket and SPDY upgrades through the proxy to pods and aggregated API servers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing
from wsproto import events

from orchestr8.master.apiserver.messages import AnyResponse, ClientSocket, Request, Response, SocketResponse
from orchestr8.pki import front_proxy
from tests.support.apiserver.aggregation.api_services import SERVICES, api_service
from tests.support.apiserver.aggregation.handler import THINGS, leading, until_reason
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.proxy.pods import NAMESPACE, Front, repeats, serving
from tests.support.apiserver.websocket import Client

pytestmark = pytest.mark.parametrize("path", [f"{THINGS}/a/console", f"{NAMESPACE}/pods/web:80/proxy/console"])


async def _greet_and_echo(socket: ClientSocket) -> None:
    await socket.send(b"hello")
    while (message := await socket.receive()) not in (None, b"bye"):
        await socket.send(message or b"")


def _serve(request: Request) -> AnyResponse:
    if not request.path.endswith("/console"):
        return repeats(request)
    if request.query.flag("refuse") or "authorization" in request.headers:
        return Response(403, b"no")
    return SocketResponse(_greet_and_echo, request.subprotocols[0])


@asynccontextmanager
async def _front(api: Api) -> AsyncIterator[Front]:
    async with serving(api) as front, leading(api):
        front.pods.serve = _serve
        front.pods.tls.load_verify_locations(cadata=front_proxy.identity(AUTHORITY).ca_pem.decode())
        await api.request("POST", SERVICES, api_service("a.example", "v1", insecureSkipTLSVerify=True))
        await until_reason(api, "Passed")
        yield front


async def _asked(front: Front, path: str) -> Client:
    client = Client(front.client().stream)
    credentials = [(b"authorization", b"Bearer secret")]
    await client.send(events.Request(host="api", target=path, subprotocols=["v1.chat"], extra_headers=credentials))
    return client


@pytest.mark.parametrize("closer", ["client", "server"])
async def test_a_websocket_lasts_until_one_side_closes(
    api: Api, autojump_clock: object, path: str, closer: str
) -> None:
    async with _front(api) as front:
        client = await _asked(front, path)
        accepted = await client.receive()
        assert isinstance(accepted, events.AcceptConnection) and accepted.subprotocol == "v1.chat"
        assert await client.receive() == events.BytesMessage(b"hello")
        await trio.sleep(100)  # longer than the timeout of other requests
        await client.send(events.BytesMessage(b"again"))
        assert await client.receive() == events.BytesMessage(b"again")
        if closer == "server":
            await client.send(events.BytesMessage(b"bye"))
            assert isinstance(await client.receive(), events.CloseConnection)
        await client.stream.aclose()
        await trio.testing.wait_all_tasks_blocked()
        assert front.pods.open_now == 0


async def test_rejected_upgrade_is_relayed_to_the_client(api: Api, autojump_clock: object, path: str) -> None:
    async with _front(api) as front:
        refused = await (await _asked(front, f"{path}?refuse=1")).receive()
        assert isinstance(refused, events.RejectConnection) and refused.status_code == 403


async def test_spdy_passes_as_plain_bytes(api: Api, autojump_clock: object, path: str) -> None:
    async with _front(api) as front:
        stream, received = front.client().stream, b""
        headers = "Host: api\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\nX-Stream-Protocol-Version: v4"
        await stream.send_all(f"POST {path} HTTP/1.1\r\n{headers}\r\n\r\nearly".encode())
        with trio.fail_after(10):
            while not received.endswith(b"\r\n\r\nhelloearly"):
                data = await stream.receive_some()
                assert data, received
                received += data
        assert received.startswith(b"HTTP/1.1 101 ") and b"x-stream-protocol-version: v4" in received
