"""Serve the dashboard's static files under /ui/. They contain no cluster data, so no login is required.

A file is read and compressed on first request. Browsers revalidate on every load and get 304 if the file is unchanged,
so an upgrade takes effect immediately.
"""

from __future__ import annotations

import functools
import gzip
import hashlib
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import msgspec

from orchestr8.api import kinds
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.messages import TEXT, Headers, HttpError, Request, Response
from orchestr8.master.ingress import gateway
from orchestr8.util.dashboard_urls import DASHBOARD_PATH
from orchestr8.util.trees import list_tree

STATIC_DIR = Path(__file__).parents[2] / "dashboard"
_KINDS_MODULE = "lib/kinds.js"  # generated from api/kinds.py
_GATEWAY_API_KINDS = ("Gateway", "GRPCRoute", "HTTPRoute", "TLSRoute")  # served only if their CRDs are installed
_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_POLICY = (
    "default-src 'none'; script-src 'self'; connect-src 'self'; img-src 'self'; frame-src 'self'; base-uri 'none'; "
    "form-action 'none'; require-trusted-types-for 'script'; trusted-types 'none'; "
)
_STRICT = _POLICY + "style-src 'self'; frame-ancestors 'none'"
# xterm.js creates style elements. It runs in a frame, so that no other page has to allow inline styles.
_POLICIES = {"terminal.html": _POLICY + "style-src 'self' 'unsafe-inline'; frame-ancestors 'self'"}


@dataclass(frozen=True, slots=True)
class _File:
    plain: bytes
    compressed: bytes
    etag: str


def answer(request: Request) -> Response:
    """Return the requested file. Raises NotFound, and HttpError for methods other than GET and HEAD."""
    if request.method not in ("GET", "HEAD"):
        raise HttpError(405, "MethodNotAllowed", "the dashboard's files are read-only")
    if request.path == DASHBOARD_PATH:
        return Response(308, content_type=TEXT, headers=(("location", f"{DASHBOARD_PATH}/"),))
    name = request.path.removeprefix(f"{DASHBOARD_PATH}/") or "index.html"
    if name not in _names():
        raise NotFound("dashboard file not found")
    file, content_type = _read(name), _TYPES[PurePosixPath(name).suffix]
    headers: Headers = (
        ("etag", file.etag),
        ("cache-control", "no-cache"),
        ("vary", "accept-encoding"),
        ("content-security-policy", _POLICIES.get(name, _STRICT)),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "same-origin"),
        ("x-content-type-options", "nosniff"),
    )
    if file.etag in request.headers.get("if-none-match", ""):
        return Response(304, b"", content_type, headers)
    if "gzip" in request.headers.get("accept-encoding", ""):
        return Response(200, file.compressed, content_type, (*headers, ("content-encoding", "gzip")))
    return Response(200, file.plain, content_type, headers)


@functools.cache
def _names() -> frozenset[str]:
    """Return the names of all servable files. Request paths are checked against them before any file access."""
    found = (file.relative_to(STATIC_DIR).as_posix() for file in list_tree(STATIC_DIR) if file.suffix in _TYPES)
    return frozenset({_KINDS_MODULE, *found})


@functools.cache
def _read(name: str) -> _File:
    plain = _kinds_module() if name == _KINDS_MODULE else (STATIC_DIR / name).read_bytes()
    return _File(plain, gzip.compress(plain, 6, mtime=0), f'W/"{hashlib.sha256(plain).hexdigest()[:20]}"')


def _kinds_module() -> bytes:
    rows = [(each.kind, each.group, each.version, each.plural, each.namespaced) for each in kinds.KINDS]
    rows += [(kind, gateway.GROUP, "v1", f"{kind.lower()}s", True) for kind in _GATEWAY_API_KINDS]
    table = {
        row[0].lower(): dict(zip(("kind", "group", "version", "plural", "namespaced"), row, strict=True))
        for row in rows
    }
    return b"export default %b;\n" % msgspec.json.encode(table)
