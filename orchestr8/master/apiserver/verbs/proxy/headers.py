"""Filter the headers that pass between a client and a proxied pod, and rewrite the URLs in them. Pure.

The pod serves ``/``, but clients reach it under ``/api/v1/namespaces/NS/pods/NAME/proxy``. The pod receives that path
in ``X-Forwarded-Uri``, and its redirects to its own URLs are rewritten to use it. The client's API credentials are not
forwarded.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from urllib.parse import quote

from orchestr8.master.apiserver.messages import Headers, Request

_ADDRESS = re.compile(r"(?:(?:https?:)?//([^/?#]*))?(.*)", re.DOTALL | re.IGNORECASE)
_SAFE_CHARS = "/$&+,:;=@~!*'()"  # allowed in a path without escaping

# Hop-by-hop headers (RFC 9110, section 7.6.1).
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
# A pod's CORS headers would apply to the whole API.
_CORS_PREFIX = "access-control-allow-"


@dataclass(frozen=True, slots=True)
class AddressRewriter:
    """Rewriter of a pod's URLs into URLs that work through the proxy.

    ``prefix`` is the proxy path of the pod's ``/``. ``hosts`` holds the host names that clients or the pod use for the
    pod.
    """

    prefix: str
    hosts: frozenset[str]

    def to_client_address(self, address: str) -> str:
        """Convert a URL from the pod into the URL that the client must request."""
        match = _ADDRESS.fullmatch(address)
        assert match is not None  # the pattern matches any string
        host, path = match.groups()
        if not path.startswith("/") if host is None else host not in self.hosts:
            return address
        path = path if path.startswith("/") else f"/{path}"
        return path if path.startswith(f"{self.prefix}/") else f"{self.prefix}{path}"


def quote_path(path: str) -> str:
    """Percent-encode a path."""
    return quote(path, _SAFE_CHARS)


def pod_request_headers(request: Request, host: str) -> Iterator[tuple[str, str]]:
    """Yield the headers to send to the pod. ``host`` is the default for the Host header."""
    headers = request.headers
    dropped = _HOP_BY_HOP | _connection_options(headers.get("connection", ""))
    yield "host", headers.get("host", host)
    for name, value in headers.items():
        if name not in dropped and name not in _REPLACED and not name.startswith(_CREDENTIALS):
            yield name, value
    if "text/html" in headers.get("accept", ""):
        yield "accept-encoding", "identity"  # compressed HTML could not be rewritten
    elif "accept-encoding" in headers:
        yield "accept-encoding", headers["accept-encoding"]
    if request.body or "content-length" in headers or "transfer-encoding" in headers:
        yield "content-length", str(len(request.body))
    forwarded_for = [each for each in (headers.get("x-forwarded-for", ""), request.remote) if each]
    if forwarded_for:
        yield "x-forwarded-for", ", ".join(forwarded_for)
    yield "x-forwarded-uri", quote_path(request.path)
    if is_upgrade_request(request):
        yield from (("connection", "Upgrade"), ("upgrade", headers["upgrade"]))
    else:
        yield "connection", "close"


def is_upgrade_request(request: Request) -> bool:
    """Return whether the client requests an upgrade to WebSocket or SPDY."""
    return request.upgrade or request.spdy


def client_response_headers(
    headers: Iterable[tuple[str, str]], rewriter: AddressRewriter | None, *, rewritten: bool
) -> Headers:
    """Return the pod's response headers to send to the client, with lower-case names.

    ``rewritten`` means that the body is modified, so its length will change.
    """
    headers = list(headers)
    dropped = _HOP_BY_HOP.union(*(_connection_options(value) for name, value in headers if name == "connection"))
    if rewritten or any(name == "transfer-encoding" for name, _ in headers):
        dropped |= {"content-length"}
    return tuple(
        (name, rewriter.to_client_address(value) if name == "location" and rewriter is not None else value)
        for name, value in headers
        if name not in dropped and not name.startswith(_CORS_PREFIX)
    )


def is_readable_html(status: int, headers: Mapping[str, str]) -> bool:
    """Return whether a body is HTML that can be rewritten: a complete, uncompressed page."""
    kind = headers.get("content-type", "").partition(";")[0].strip().lower()
    return kind == "text/html" and status != 206 and headers.get("content-encoding", "identity") == "identity"


def _connection_options(connection: str) -> frozenset[str]:
    return frozenset(name.strip().lower() for name in connection.split(","))
