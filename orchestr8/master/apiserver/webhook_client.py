"""Call a webhook: connect, POST a review and read the response, with time and size limits.

A webhook is either an external URL or a pod behind a Service. A pod is reached through its worker (pod_connections.py),
so every master can reach in-cluster webhooks even if the pod network is broken. TLS terminates in the pod.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Literal
from urllib.parse import urlsplit

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.admission.webhooks import WebhookClientConfig
from orchestr8.errors import Orchestr8Error, Unavailable
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.pod_connections import connect_to_service, start_tls
from orchestr8.outbound.async_http import HttpClientConnection
from orchestr8.outbound.connections import open_tunnel, proxy_for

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
_UNKNOWN_AUTHORITY = frozenset({2, 18, 19, 20, 21})  # OpenSSL verification result codes


class WebhookCallFailed(Exception):
    """A webhook did not return a valid response. The message gives the reason."""


async def post_review(deps: ApiDeps, client: WebhookClientConfig, review: bytes, seconds: float) -> bytes:
    """Send ``review`` and return the response body.

    Raises WebhookCallFailed, with the wording that Kubernetes clients match on.
    """
    query = f"?timeout={seconds:g}s"
    try:
        with trio.fail_after(seconds):
            async with connect_to_webhook(deps.real or deps, client) as connection:
                return await _post(connection, query, review)
    except trio.TooSlowError as error:
        cause: Exception = error
        reason = "context deadline exceeded"
    # ValueError means that the URL or the CA bundle is invalid.
    except (OSError, ValueError, trio.BrokenResourceError, h11.ProtocolError) as error:
        cause, reason = error, _go_style_error(error.__cause__ or error, client)
    except Orchestr8Error as error:
        cause, reason = error, error.message
    raise WebhookCallFailed(f'Post "{_address(client)}{query}": {reason}') from cause


def _go_style_error(error: BaseException, client: WebhookClientConfig) -> str:
    """Describe a connection error in Go's wording, which installers match to decide whether to retry."""
    if isinstance(error, BaseExceptionGroup):  # one error per IP address of the host
        error = error.exceptions[0]
    if isinstance(error, ssl.SSLCertVerificationError):
        is_unknown = error.verify_code in _UNKNOWN_AUTHORITY
        problem = "certificate signed by unknown authority" if is_unknown else error.verify_message
        return f"tls: failed to verify certificate: x509: {problem}"
    if isinstance(error, ConnectionRefusedError) and error.errno:
        url = urlsplit(_address(client))
        return f"dial tcp {url.hostname}:{url.port or 443}: connect: {os.strerror(error.errno).lower()}"
    return str(error) or type(error).__name__


async def _post(webhook: WebhookConnection, query: str, body: bytes) -> bytes:
    http = HttpClientConnection(webhook.stream.send_all, webhook.stream.receive_some)
    headers = [
        ("host", webhook.host),
        ("content-type", "application/json"),
        ("accept", "application/json"),
        ("content-length", str(len(body))),
        ("connection", "close"),
    ]
    await http.send_request(h11.Request(method="POST", target=webhook.path + query, headers=headers), body)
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


@dataclass(frozen=True, slots=True)
class WebhookConnection:
    """An open connection, with the host and path for the request."""

    stream: trio.abc.Stream
    host: str
    path: str


@asynccontextmanager
async def connect_to_webhook(deps: ApiDeps, client: WebhookClientConfig) -> AsyncIterator[WebhookConnection]:
    """Open a connection to the webhook.

    Raises ssl.SSLError, OSError, or Unavailable with the name of the Service or pod.
    """
    context = ssl.create_default_context(cadata=client.ca_bundle.decode("ascii") if client.ca_bundle else None)
    if client.service is None:
        url = urlsplit(client.url or "")
        host, path = url.hostname or "", url.path or "/"
        port = url.port or 443
        proxy = proxy_for("https", host, port)
        tcp = await open_tunnel(proxy, [host], port) if proxy else await trio.open_tcp_stream(host, port)
        async with tcp:
            yield WebhookConnection(await start_tls(tcp, context, host), url.netloc, path)
        return
    service = client.service
    host = f"{service.name}.{service.namespace}.svc"
    async with connect_to_service(deps, service.namespace, service.name, service.port or 443) as plain:
        yield WebhookConnection(await start_tls(plain, context, host), host, service.path or "/")
