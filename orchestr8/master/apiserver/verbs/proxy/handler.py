"""Forward one request to a pod and relay its response, reading only as fast as the client does.

The pod's worker opens the connection from inside the pod's network namespace to the pod's own IP address. A request can
therefore only reach what other pods could reach, and nothing that belongs to a master or a node.
"""

from __future__ import annotations

import math
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import Object
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.executor import run_fairly
from orchestr8.master.apiserver.messages import TEXT, Relay, RelayedResponse, Request, Response
from orchestr8.master.apiserver.pod_connections import PodStream, start_tls
from orchestr8.master.apiserver.routes import ResourceTarget, split_proxy_path
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.proxy import headers as proxy_headers
from orchestr8.master.apiserver.verbs.proxy import targets
from orchestr8.master.apiserver.verbs.proxy.exchange import exchange
from orchestr8.master.apiserver.verbs.proxy.headers import AddressRewriter
from orchestr8.master.apiserver.verbs.proxy.nodes import node_response
from orchestr8.outbound.async_http import HttpClientConnection, unverified_tls
from orchestr8.rpc.methods.workers import POD_PORT_FORWARD, ForwardParams


class ProxyHandler:
    """One master's handler for proxy requests."""

    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._limiters: WeakValueDictionary[str, trio.CapacityLimiter] = WeakValueDictionary()  # keyed by node

    async def answer(self, target: ResourceTarget, request: Request) -> Response | RelayedResponse:
        """Return the response of the pod or node.

        Raises NotFound (no such pod or Service), BadRequest (invalid name) or HttpError 503 (no backend is available).
        """
        proxied_name = targets.parse_proxy_target(target.name)
        obj = (await writes.find_stored(self._deps, msgspec.structs.replace(target, name=proxied_name.name))).obj
        if isinstance(obj, Node):
            return node_response(self._deps.sessions, obj, proxied_name.port, request, self._limiter(obj.metadata.name))
        backend = self._backend(obj, proxied_name)
        prefix, path = map(proxy_headers.quote_path, split_proxy_path(request.path))
        query = f"?{request.query.raw}" if request.query.raw else ""
        # Without the trailing slash, relative links would point outside the pod.
        if not path and request.method in ("GET", "HEAD") and not proxy_headers.is_upgrade_request(request):
            return Response(301, content_type=TEXT, headers=(("location", f"{prefix}/{query}"),))
        head = h11.Request(
            method=request.method,
            target=f"{path or '/'}{query}",
            headers=[
                (name.encode(), value.encode())
                for name, value in proxy_headers.pod_request_headers(request, backend.host)
            ],
        )
        addresses = AddressRewriter(
            prefix, frozenset((backend.host, backend.address, request.headers.get("host", backend.host)))
        )

        async def run(relay: Relay) -> None:
            try:
                with trio.CancelScope(deadline=trio.current_time() + limits.PROXY_CONNECT_SECONDS) as scope:
                    async with self._connect(backend, tls=proxied_name.tls) as stream:
                        scope.deadline = math.inf
                        http = HttpClientConnection(
                            stream.send_all, stream.receive_some, header_bytes=limits.HTTP_HEADER_BYTES
                        )
                        await run_fairly(exchange(http, stream, head, request.body, relay, addresses))
            except (Orchestr8Error, trio.BrokenResourceError, h11.RemoteProtocolError) as error:
                reason = error.message if isinstance(error, Orchestr8Error) else str(error.__cause__ or error)
                raise targets.unavailable(f"{backend} is not responding: {reason or type(error).__name__}") from error
            if scope.cancelled_caught:
                raise targets.unavailable(f"{backend} could not be reached within {limits.PROXY_CONNECT_SECONDS} s")

        return RelayedResponse(run)

    def _backend(self, obj: Object, proxied_name: targets.ProxyTarget) -> targets.PodPort:
        """Return the port to connect to. For a Service, pick a random ready pod."""
        if isinstance(obj, Pod):
            return targets.pod_port(obj, proxied_name)
        assert isinstance(obj, Service)
        backends = targets.service_pod_ports(self._deps.store.view(), obj, proxied_name)
        return random.Random(self._deps.names.uid()).choice(backends)  # all randomness comes from ``names``

    def _limiter(self, node: str) -> trio.CapacityLimiter:
        return self._limiters.setdefault(node, trio.CapacityLimiter(limits.PROXY_REQUESTS_PER_NODE))

    @asynccontextmanager
    async def _connect(self, backend: targets.PodPort, *, tls: bool) -> AsyncIterator[trio.abc.Stream]:
        """Connect to the pod. Wait if its node has too many open requests, to leave streams for logs and exec."""
        node = backend.pod.spec.node_name or ""
        params = ForwardParams(backend.pod.metadata.uid, backend.port, backend.address)
        async with self._limiter(node), POD_PORT_FORWARD.open_on(self._deps.sessions, node, params) as stream:
            yield await start_tls(PodStream(stream), unverified_tls()) if tls else PodStream(stream)
