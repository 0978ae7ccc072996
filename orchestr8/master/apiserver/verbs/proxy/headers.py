"""Select the headers that pass between a client and a pod behind the proxy, and rewrite the addresses in them. Pure.

The pod serves ``/``; its clients find it below ``/api/v1/namespaces/NS/pods/NAME/proxy``. The pod is told so in
``X-Forwarded-Uri``, and where it sends a client to an address of its own, the address is rewritten to the one that the
client must use. The client's credentials for this API server are not passed on.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from urllib.parse import quote

from orchestr8.master.apiserver.messages import Headers, Request

_ADDRESS = re.compile(r"(?:(?:https?:)?//([^/?#]*))?(.*)", re.DOTALL | re.IGNORECASE)
_SAFE_CHARS = "/$&+,:;=@~!*'()"  # allowed in a path as they are

# Headers that concern one connection only (RFC 9110, section 7.6.1).
_HOP_BY_HOP = frozenset(
    (
        "connection",
        "keep-alive",
        "proxy-authenticate",
        "proxy-authorization",
        "proxy-connection",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    )
)
_CREDENTIALS = ("authorization", "impersonate-", "x-remote-")
_REPLACED = ("accept-encoding", "content-length", "expect", "host", "x-forwarded-for", "x-forwarded-uri")
# Permissions that a pod gives to other origins would apply to the whole API.
_CORS_PREFIX = "access-control-allow-"


@dataclass(frozen=True, slots=True)
class AddressRewriter:
    """Rewrite the addresses of a pod for its clients.

    ``prefix`` is the path at which clients find the pod's ``/``. ``hosts`` are the host names by which clients or the
    pod refer to the pod.
    """

    prefix: str
    hosts: frozenset[str]

    def to_client_address(self, address: str) -> str:
        """Rewrite an address that the pod gives to the one that its client must request."""
        match = _ADDRESS.fullmatch(address)
        assert match is not None  # the pattern matches any text
        host, path = match.groups()
        if not path.startswith("/") if host is None else host not in self.hosts:
            return address
        path = path if path.startswith("/") else f"/{path}"
        return path if path.startswith(f"{self.prefix}/") else f"{self.prefix}{path}"


def quote_path(path: str) -> str:
    """Encode a decoded path for a URL."""
    return quote(path, _SAFE_CHARS)


def pod_request_headers(request: Request, host: str) -> Iterator[tuple[str, str]]:
    """Yield the headers for the pod; ``host`` is used when the client names none."""
    headers = request.headers
    dropped = _HOP_BY_HOP | _connection_options(headers.get("connection", ""))
    yield "host", headers.get("host", host)
    for name, value in headers.items():
        if name not in dropped and name not in _REPLACED and not name.startswith(_CREDENTIALS):
            yield name, value
    if "text/html" in headers.get("accept", ""):
        yield "accept-encoding", "identity"  # the links in the page must be readable
    elif "accept-encoding" in headers:
        yield "accept-encoding", headers["accept-encoding"]
    if request.body or "content-length" in headers or "transfer-encoding" in headers:
        yield "content-length", str(len(request.body))
    forwarded_for = [each for each in (headers.get("x-forwarded-for", ""), request.remote) if each]
    if forwarded_for:
        yield "x-forwarded-for", ", ".join(forwarded_for)
    yield "x-forwarded-uri", quote_path(request.path)
    if asks_to_switch(request):
        yield from (("connection", "Upgrade"), ("upgrade", headers["upgrade"]))
    else:
        yield "connection", "close"


def asks_to_switch(request: Request) -> bool:
    """Return whether the client wants a WebSocket or SPDY."""
    return request.upgrade or request.spdy


def client_response_headers(
    headers: Iterable[tuple[str, str]], front: AddressRewriter | None, *, rewritten: bool
) -> Headers:
    """Return the headers of the pod's response for the client, with names in lower case.

    ``rewritten`` says that the body will have another length.
    """
    headers = list(headers)
    dropped = _HOP_BY_HOP.union(*(_connection_options(value) for name, value in headers if name == "connection"))
    if rewritten or any(name == "transfer-encoding" for name, _ in headers):
        dropped |= {"content-length"}
    return tuple(
        (name, front.to_client_address(value) if name == "location" and front is not None else value)
        for name, value in headers
        if name not in dropped and not name.startswith(_CORS_PREFIX)
    )


def is_readable_html(status: int, headers: Mapping[str, str]) -> bool:
    """Return whether a body is HTML that can be rewritten: a whole page without compression."""
    kind = headers.get("content-type", "").partition(";")[0].strip().lower()
    return kind == "text/html" and status != 206 and headers.get("content-encoding", "identity") == "identity"


def _connection_options(connection: str) -> frozenset[str]:
    return frozenset(name.strip().lower() for name in connection.split(","))
