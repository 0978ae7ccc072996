"""Send requests to aggregated API servers on behalf of a user, over TLS with the front proxy certificate."""

from __future__ import annotations

import math
from collections.abc import Iterable
from functools import lru_cache
from weakref import WeakValueDictionary

import h11
import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.api_services import APIService
from orchestr8.api.meta import Status
from orchestr8.errors import BadRequest, TooManyRequests
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import remote_servers
from orchestr8.master.apiserver.aggregation.requests import identity_headers
from orchestr8.master.apiserver.connection_pool import MAX_IDLE_CONNECTIONS
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.fairness.executor import run_fairly
from orchestr8.master.apiserver.messages import Headers, HttpError, Relay, Request
from orchestr8.master.apiserver.verbs.proxy.exchange import exchange
from orchestr8.master.apiserver.verbs.proxy.headers import pod_request_headers, quote_path
from orchestr8.master.apiserver.verbs.proxy.targets import unavailable
from orchestr8.outbound.async_http import HttpClientConnection
from orchestr8.pki import front_proxy
from orchestr8.pki.ca import Authority
from orchestr8.pki.files import TlsIdentity

# The identity used to fetch discovery documents. Servers know the Kubernetes aggregator by this name.
AGGREGATOR = Identity("system:kube-aggregator", ("system:masters",))
# Limits per master and APIService. Each request uses a stream to the server's worker, and logs and exec need streams
# too.
MAX_CONCURRENT_REQUESTS = 16
MAX_CONCURRENT_WATCHES = 160  # includes WebSockets: three for each of 50 nodes, plus some for controllers
assert MAX_CONCURRENT_REQUESTS + MAX_CONCURRENT_WATCHES + MAX_IDLE_CONNECTIONS < limits.RPC_STREAMS_PER_CONNECTION
_TIMEOUT_SECONDS = 60.0  # Kubernetes' request timeout
_MAX_RESPONSE_BYTES = 16 * limits.MIB  # prometheus-adapter lists every metric as a resource


class ExtensionClient:
    """One master's client for aggregated API servers."""

    def __init__(self, deps: ApiDeps) -> None:
        self._deps = deps
        self._limiters: WeakValueDictionary[tuple[str, bool], trio.CapacityLimiter] = WeakValueDictionary()

    async def forward(self, api_service: APIService, request: Request, relay: Relay, *, watch: bool) -> None:
        """Forward a client's request, without its credentials or X-Remote headers.

        Raises ClientGone, BadRequest, TooManyRequests or HttpError 503.
        """
        target = quote_path(request.path) + (f"?{request.query.raw}" if request.query.raw else "")
        headers = (each for each in pod_request_headers(request, _host(api_service)) if each != ("connection", "close"))
        head = _head(request.method, target, (*headers, *identity_headers(request.identity)))
        await run_fairly(self._exchange(api_service, head, request.body, relay, watch=watch))

    async def get(self, name: str, target: str, identity: Identity) -> bytes:
        """Return the JSON response from the server of the APIService ``name``. Raises Orchestr8Error on any failure."""
        api_service = self._deps.store.view().get(APIService, "", name)
        if api_service is None or api_service.spec.service is None:
            raise unavailable(f"APIService {name} has no service")
        status, body = 0, bytearray()

        async def begin(code: int, headers: Headers) -> None:
            nonlocal status
            status = code

        async def collect(data: bytes) -> None:
            body.extend(data)
            if len(body) > _MAX_RESPONSE_BYTES:
                raise unavailable(f"the response is larger than {_MAX_RESPONSE_BYTES} bytes")

        headers = (("host", _host(api_service)), ("accept", "application/json"))
        head = _head("GET", target, (*headers, *identity_headers(identity)))
        await self._exchange(api_service, head, b"", Relay(begin, collect), watch=False)
        if not 200 <= status < 300:
            raise HttpError(status, "", f"bad status {status}{_status_message(bytes(body))}")
        return bytes(body)

    async def _exchange(
        self, api_service: APIService, head: h11.Request, body: bytes, relay: Relay, *, watch: bool
    ) -> None:
        spec, name = api_service.spec, api_service.metadata.name
        service = spec.service
        assert service is not None
        limit = MAX_CONCURRENT_WATCHES if watch else MAX_CONCURRENT_REQUESTS
        limiter = self._limiters.setdefault((name, watch), trio.CapacityLimiter(limit))
        if watch and not limiter.available_tokens:
            raise TooManyRequests(f"this master forwards at most {limit} watches and WebSockets to {name}: close some")
        server = remote_servers.RemoteServer(
            _host(api_service),
            service.port or 0,
            (service.namespace or "", service.name or ""),
            spec.ca_bundle,
            bool(spec.insecure_skip_tls_verify),
            _identity(self._deps.trust.authorities.server),
        )

        async def send(http: HttpClientConnection, stream: trio.abc.Stream) -> None:
            scope.relative_deadline = math.inf if watch else _TIMEOUT_SECONDS
            await exchange(http, stream, head, body, relay, None)

        # A WebSocket starts as a GET, but can modify state. A watch has no timeout that would reveal a dead connection.
        repeatable = head.method in (b"GET", b"HEAD") and not watch
        try:
            with trio.fail_after(limits.PROXY_CONNECT_SECONDS) as scope:
                async with limiter:
                    await remote_servers.call_server(self._deps, server, send, repeatable=repeatable)
        except trio.TooSlowError as error:
            raise unavailable("error trying to reach service: context deadline exceeded") from error
        except remote_servers.CALL_ERRORS as error:
            raise unavailable(
                f"error trying to reach service: {remote_servers.describe_failure(error, server)}"
            ) from error


@lru_cache(1)
def _identity(authority: Authority) -> TlsIdentity:
    return front_proxy.identity(authority)


def _host(api_service: APIService) -> str:
    service = api_service.spec.service
    assert service is not None
    return f"{service.name}.{service.namespace}.svc"


def _head(method: str, target: str, headers: Iterable[tuple[str, str]]) -> h11.Request:
    try:
        encoded = [(name.encode(), value.encode()) for name, value in headers]
        return h11.Request(method=method, target=target, headers=encoded)
    except h11.LocalProtocolError as error:
        raise BadRequest(f"the request or the user name cannot be encoded in HTTP headers: {error}") from error


def _status_message(body: bytes) -> str:
    """Return ": " followed by the message of a Status body, or "" if there is none."""
    try:
        message = msgspec.json.decode(body, type=Status).message
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return ""
    return f": {message[:500]}" if message else ""
