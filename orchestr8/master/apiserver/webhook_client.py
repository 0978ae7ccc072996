"""Call an admission or conversion webhook: POST a review and read the response, with time and size limits."""

from __future__ import annotations

from contextlib import suppress
from typing import Literal
from urllib.parse import urlsplit

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.admission.webhooks import WebhookClientConfig
from orchestr8.errors import Unavailable
from orchestr8.master.apiserver import remote_servers
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.outbound.async_http import HttpClientConnection

_SHOWN_BYTES = 2_048  # how much of an error response's body is shown
# The messages of Kubernetes' client for these status codes. For other codes it shows the body.
_STATUS_TEXTS = {
    400: "the server rejected our request for an unknown reason",
    401: "the server has asked for the client to provide credentials",
    404: "the server could not find the requested resource",
    405: "the server does not allow this method on the requested resource",
    409: "the server reported a conflict",
    429: "the server has received too many requests and has asked us to try again later",
    503: "the server is currently unable to handle the request",
    504: "the server was unable to return a response in the time allotted, but may still be processing the request",
}


class WebhookCallFailed(Exception):
    """A webhook did not return a valid response. The message gives the reason."""


async def post_review(deps: ApiDeps, client: WebhookClientConfig, review: bytes, seconds: float) -> bytes:
    """Send ``review`` and return the response body.

    Raises WebhookCallFailed, with the wording that Kubernetes clients match on.
    """
    url, body = f"{_address(client)}?timeout={seconds:g}s", b""
    try:
        server = webhook_server(client)
    except ValueError as error:
        raise WebhookCallFailed(f'Post "{url}": {error}') from error

    async def exchange(http: HttpClientConnection, stream: trio.abc.Stream) -> None:
        nonlocal body
        parts = urlsplit(url)
        host = server.host if server.service else parts.netloc
        body = await _post(http, host, f"{parts.path or '/'}?{parts.query}", review)

    try:
        with trio.fail_after(seconds):
            # Webhooks must tolerate a repeated review, because a conflicting write also causes one.
            await remote_servers.call_server(deps.real or deps, server, exchange, repeatable=True)
    except trio.TooSlowError as error:
        raise WebhookCallFailed(f'Post "{url}": context deadline exceeded') from error
    except remote_servers.CALL_ERRORS as error:
        raise WebhookCallFailed(f'Post "{url}": {remote_servers.describe_failure(error, server)}') from error
    return body


def webhook_server(client: WebhookClientConfig) -> remote_servers.RemoteServer:
    """Return the server that a client configuration refers to. Raises ValueError for an invalid URL."""
    if (service := client.service) is None:
        url = urlsplit(client.url or "")
        return remote_servers.RemoteServer(url.hostname or "", url.port or 443, ca_bundle=client.ca_bundle)
    host = f"{service.name}.{service.namespace}.svc"
    return remote_servers.RemoteServer(host, service.port or 443, (service.namespace, service.name), client.ca_bundle)


async def _post(http: HttpClientConnection, host: str, target: str, body: bytes) -> bytes:
    headers = [
        ("host", host),
        ("content-type", "application/json"),
        ("accept", "application/json"),
        ("content-length", str(len(body))),
    ]
    await http.send_request(h11.Request(method="POST", target=target, headers=headers), body)
    try:
        status = (await http.read_response()).status_code
    except h11.RemoteProtocolError as error:
        if http.state.trailing_data[1]:  # the server closed the connection
            raise Unavailable("EOF") from error
        raise
    received = await http.read_untrusted_body(limits.HTTP_BODY_BYTES + 1)
    if len(received) > limits.HTTP_BODY_BYTES:
        raise WebhookCallFailed(f"the response is larger than {limits.HTTP_BODY_BYTES} bytes")
    if not 200 <= status <= 206:
        raise WebhookCallFailed(_failure_text(status, received[:_SHOWN_BYTES]))
    return received


class _Status(msgspec.Struct):
    kind: Literal["Status"]
    message: str


def _failure_text(status: int, body: bytes) -> str:
    with suppress(msgspec.MsgspecError, ValueError):
        return msgspec.json.decode(body, type=_Status).message
    text = body.decode(errors="replace").strip()
    if status >= 500 and status not in _STATUS_TEXTS:
        quoted = msgspec.json.encode(text).decode()
        return f"an error on the server ({quoted}) has prevented the request from succeeding"
    return _STATUS_TEXTS.get(status, text)


def _address(client: WebhookClientConfig) -> str:
    service = client.service
    if service is None:
        return client.url or ""
    return f"https://{service.name}.{service.namespace}.svc:{service.port or 443}{service.path or '/'}"
