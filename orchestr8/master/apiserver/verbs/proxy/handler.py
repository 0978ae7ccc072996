"""Pass one request to a pod and its response back, in chunks: no more is read than the client takes.

The worker that runs the pod makes the connection, from inside the pod's network to the pod's own address. So a request
can only reach what other pods can reach there, and nothing that belongs to a master or a node.
"""

from __future__ import annotations

import math
import random
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from weakref import WeakValueDictionary

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import (
    TEXT,
    ClientGone,
    HttpError,
    Relay,
    RelayedResponse,
    Request,
    Response,
)
from orchestr8.master.apiserver.pod_connections import PodStream, start_tls
from orchestr8.master.apiserver.routes import ResourceTarget, split_proxy_path
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.proxy import headers as fronts
from orchestr8.master.apiserver.verbs.proxy.headers import AddressRewriter
from orchestr8.master.apiserver.verbs.proxy.html_links import HtmlLinkRewriter
from orchestr8.master.apiserver.verbs.proxy.targets import (
    PodPort,
    ProxyTarget,
    parse_proxy_target,
    pod_port,
    service_pod_ports,
    unavailable,
)

_READ_BYTES = 64 * limits.KIB
_HTML_CHUNK_BYTES = 4 * limits.KIB  # of HTML rewritten at once: it takes a millisecond, then other tasks run


class ProxyHandler:
    """Pass on the proxied requests of one master."""

    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._limiters: WeakValueDictionary[str, trio.CapacityLimiter] = WeakValueDictionary()  # by node

    async def answer(self, target: ResourceTarget, request: Request) -> Response | RelayedResponse:
        """Return the pod's response.

        Raises NotFound (the pod or Service), BadRequest (an invalid name) and HttpError 503 (nothing serves there).
        """
        if request.upgrade:
            raise HttpError(400, "BadRequest", "WebSockets are not proxied: use port-forward")
        proxied_name = parse_proxy_target(target.name)
        backend = await self._backend(msgspec.structs.replace(target, name=proxied_name.name), proxied_name)
        prefix, path = map(fronts.quote_path, split_proxy_path(request.path))
        query = f"?{request.query.raw}" if request.query.raw else ""
        if not path and request.method in ("GET", "HEAD"):  # otherwise relative links would miss the pod
            return Response(301, content_type=TEXT, headers=(("location", f"{prefix}/{query}"),))
        head = h11.Request(
            method=request.method,
            target=f"{path or '/'}{query}",
            headers=[
                (name.encode(), value.encode()) for name, value in fronts.pod_request_headers(request, backend.host)
            ],
        )
        addresses = AddressRewriter(
            prefix, frozenset((backend.host, backend.address, request.headers.get("host", backend.host)))
        )

        async def run(relay: Relay) -> None:
            try:
                with trio.CancelScope(deadline=trio.current_time() + limits.PROXY_CONNECT_SECONDS) as scope:
                    async with self._connected(backend, tls=proxied_name.tls) as stream:
                        scope.deadline = math.inf
                        await _exchange(stream, head, request.body, relay, addresses)
            except (Orchestr8Error, trio.BrokenResourceError, h11.RemoteProtocolError) as error:
                reason = error.message if isinstance(error, Orchestr8Error) else str(error.__cause__ or error)
                raise unavailable(f"{backend} does not answer: {reason or type(error).__name__}") from error
            if scope.cancelled_caught:
                raise unavailable(f"{backend} could not be reached within {limits.PROXY_CONNECT_SECONDS} s")

        return RelayedResponse(run)

    async def _backend(self, target: ResourceTarget, proxied_name: ProxyTarget) -> PodPort:
        """Return the port to connect to; for a Service, that of any ready pod."""
        obj = (await writes.find_stored(self._deps, target)).obj
        if isinstance(obj, Pod):
            return pod_port(obj, proxied_name)
        assert isinstance(obj, Service)
        backends = service_pod_ports(self._deps.store.view(), obj, proxied_name)
        return random.Random(self._deps.names.uid()).choice(backends)  # all randomness comes from ``names``

    @asynccontextmanager
    async def _connected(self, backend: PodPort, *, tls: bool) -> AsyncIterator[trio.abc.Stream]:
        """Connect to the pod. When too many requests are open on its node, wait: logs and exec need streams too."""
        node = backend.pod.spec.node_name or ""
        limiter = self._limiters.setdefault(node, trio.CapacityLimiter(limits.PROXY_REQUESTS_PER_NODE))
        params = {"uid": backend.pod.metadata.uid, "port": backend.port, "address": backend.address}
        async with limiter, self._deps.sessions.open_stream(node, "pod.port_forward", params) as stream:
            yield await start_tls(PodStream(stream), _unverified_tls()) if tls else PodStream(stream)


def _unverified_tls() -> ssl.SSLContext:
    """Accept any certificate of the pod, as Kubernetes does: the path to the pod belongs to the cluster."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


async def _exchange(
    stream: trio.abc.Stream, head: h11.Request, body: bytes, relay: Relay, addresses: AddressRewriter
) -> None:
    """Send the request and relay the response.

    Raises ClientGone, and for errors of the pod Orchestr8Error, BrokenResourceError and RemoteProtocolError.
    """
    http = h11.Connection(h11.CLIENT, max_incomplete_event_size=limits.HTTP_HEADER_BYTES)
    parts = [http.send(head), http.send(h11.Data(data=body)) if body else b"", http.send(h11.EndOfMessage())]
    failure: Exception | None = None

    async def send_request() -> None:
        with suppress(
            Orchestr8Error, trio.BrokenResourceError
        ):  # the pod may have answered all the same: reading its response will show
            await stream.send_all(b"".join(part for part in parts if part))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send_request)
        try:
            await _relay_response(stream, http, relay, addresses)
        except (Orchestr8Error, ClientGone, trio.BrokenResourceError, h11.RemoteProtocolError) as error:
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


async def _relay_response(
    stream: trio.abc.Stream, http: h11.Connection, relay: Relay, addresses: AddressRewriter
) -> None:
    rewriter: HtmlLinkRewriter | None = None
    while True:
        match event := http.next_event():
            case h11.NEED_DATA:
                http.receive_data(bytes(await stream.receive_some(_READ_BYTES)))
            case h11.Response():
                headers = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in event.headers]
                rewriter = (
                    HtmlLinkRewriter(addresses.to_client_address)
                    if fronts.is_readable_html(event.status_code, dict(headers))
                    else None
                )
                await relay.begin(
                    event.status_code,
                    fronts.client_response_headers(headers, addresses, rewritten=rewriter is not None),
                )
            case h11.Data() if rewriter is not None:
                for start in range(0, len(event.data), _HTML_CHUNK_BYTES):
                    if data := rewriter.feed(bytes(event.data[start : start + _HTML_CHUNK_BYTES])):
                        await relay.send(data)
            case h11.Data():
                await relay.send(bytes(event.data))
            case h11.EndOfMessage():
                if rewriter is not None and (data := rewriter.finish()):
                    await relay.send(data)
                return
            case h11.ConnectionClosed():
                raise unavailable("it has closed the connection")
