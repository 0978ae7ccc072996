"""Render the frontend lines that determine the client's address and scheme, and pass them to the backend. Pure.

A trusted proxy reports its client in a PROXY protocol header or in ``X-Forwarded-*`` headers. Afterwards ``src`` is the
client's address and ``X-Forwarded-Proto`` is its scheme, so rules need not know how the request arrived.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.files import Files
from orchestr8.master.ingress.proxy.filters import FORWARDED_SCHEME, REQUEST, WELL_KNOWN_PORTS
from orchestr8.master.ingress.routes.model import TrustedProxies

_HOPS_MAX = 8  # HAProxy can address the last ten values of a header
# CGI and WSGI applications cannot tell an underscore from a dash.
_CLIENT_HEADERS = "'^(?:x[-_](?:forwarded|original[-_]forwarded|real[-_]ip$|scheme$)|forwarded$)' -m reg"
_SET = f"{REQUEST} set-header"


def connection_lines(trusted: TrustedProxies, files: Files) -> Iterator[str]:
    """Yield the lines for a frontend that accepts connections from the network."""
    if trusted.proxy_protocol and trusted.networks:
        yield f"tcp-request connection expect-proxy layer4 if {{ src -f {_networks_file(trusted, files)} }}"


def request_lines(scheme: str, port: int, trusted: TrustedProxies, files: Files) -> Iterator[str]:
    """Yield the lines for an HTTP frontend that clients reach with ``scheme`` on ``port``."""
    if trusted.networks:
        yield from _behind_proxy_lines(scheme, port, _networks_file(trusted, files))
        return
    yield "tcp-request session set-var(sess.client) src,concat()"  # converted to text once per connection
    yield f"{REQUEST} del-header {_CLIENT_HEADERS}"
    yield f"{_SET} x-forwarded-for %[var(sess.client)]"
    yield f"{_SET} x-real-ip %[var(sess.client)]"
    yield f"{_SET} x-forwarded-proto {scheme}"
    yield f"{_SET} x-forwarded-host %[req.fhdr(host)]"
    yield f"{_SET} x-forwarded-port {port}"


def _networks_file(trusted: TrustedProxies, files: Files) -> str:
    return files.file("list", map(quoting.network, trusted.networks))


def _behind_proxy_lines(scheme: str, port: int, networks: str) -> Iterator[str]:
    yield f"tcp-request session set-var(sess.trusted) bool(1) if {{ src -f {networks} }}"
    yield "acl trusted var(sess.trusted) -m found"
    yield f"{REQUEST} del-header {_CLIENT_HEADERS} unless trusted"
    yield f"{REQUEST} del-header '^x(?:_forwarded|-forwarded_|_real|-real_)' -m reg if trusted"
    # The client is the last untrusted address. The client itself may have sent everything before that address.
    condition = "trusted"
    for hop in range(1, _HOPS_MAX + 1):
        yield f"{REQUEST} set-src req.hdr_ip(x-forwarded-for,-{hop}) if {condition}"
        yield f"acl hop{hop} req.hdr_ip(x-forwarded-for,-{hop}) -f {networks}"
        condition += f" hop{hop}"
    yield f"{_SET} x-forwarded-for %[src]"
    yield f"{_SET} x-real-ip %[src]"
    reported = "req.hdr(x-forwarded-proto,1),lower"
    yield f"{REQUEST} set-var({FORWARDED_SCHEME}) {reported} if {{ {reported} -m str http https }}"
    yield f"{_SET} x-forwarded-proto %[var({FORWARDED_SCHEME},{scheme})]"
    yield f"{_SET} x-forwarded-host %[req.fhdr(host)] unless {{ req.fhdr(x-forwarded-host) -m found }}"
    yield "acl has_port req.fhdr(x-forwarded-port) -m found"
    for name, default in WELL_KNOWN_PORTS.items():
        yield f"{_SET} x-forwarded-port {default} if !has_port {{ var({FORWARDED_SCHEME}) -m str {name} }}"
    yield f"{_SET} x-forwarded-port {port} unless has_port"
