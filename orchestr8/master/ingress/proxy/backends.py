"""Render a rule as an HAProxy backend, with its filters and weighted servers. Pure; raises InvalidProxyValue.

Traffic is normally split by HAProxy's server weights. If a share has its own filters or gets a static response, a
random number is drawn per request instead, because filters run before HAProxy selects a server.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from orchestr8.master.ingress.proxy import connections, filters, forward_auth, hold, quoting, request_log
from orchestr8.master.ingress.proxy.files import Files, digest
from orchestr8.master.ingress.proxy.filters import REQUEST, RESPONSE
from orchestr8.master.ingress.routes.model import (
    HeaderChanges,
    Listener,
    Match,
    Rule,
    RuleBackend,
    SessionCookie,
    Timeouts,
)

RESOLVERS = "names"
FORBIDDEN = "forbidden.list"
_WEIGHT_MAX = 256
_SHARES_MAX = 2**31 - 1
_MILLISECONDS_MAX = 2**31 - 1  # about 24 days, HAProxy's maximum timeout
_CONNECTION = "tcp-request content"
_CONSISTENT_HASHING = ("balance hash var(txn.key)", "hash-type consistent")
_UNCHANGED = HeaderChanges()
_SERVER_IDS = 2**20 - 1  # consistent hashing ignores the higher bits of a server's ID
_HASH_WEIGHT = 16  # a higher weight gives a server more points on the hash ring, which evens out the shares


def http_lines(rule: Rule, match: Match, listener: Listener, files: Files) -> list[str]:
    """Return the backend for the requests that ``match`` of ``rule`` selects."""
    lines = [
        *(filters.https_redirect_lines(rule.https_port) if rule.https_port is not None else ()),
        *filters.address_lines(rule.access, files),
        *(filters.literal_path_lines(rule.literal_path) if rule.literal_path is not None else ()),
        # before authentication, because a preflight has no credentials
        *(filters.cors_lines(rule.cors) if rule.cors is not None else ()),
        *filters.limit_lines(rule.access, files),
        *forward_auth.removal_lines(rule.untrusted_headers),
        *_forward_auth_lines(rule, files),
        *filters.header_lines(REQUEST, rule.request_headers),
        *filters.header_lines(RESPONSE, rule.response_headers),
    ]
    if rule.redirect is not None:
        return [*lines, *filters.redirect_lines(rule.redirect, match, listener)]
    if rule.hash_by:
        lines += [f"{REQUEST} set-var-fmt(txn.key) {quoting.template(rule.hash_by)}", *_CONSISTENT_HASHING]
    if rule.rewrite_host:
        lines.append(f"{REQUEST} set-header host {quoting.host(rule.rewrite_host)}")
    if rule.rewrite_path is not None:
        lines += filters.path_lines(rule.rewrite_path, match)
    if not rule.reuses_connections and not all(each.http2 for each in rule.backends):
        lines += connections.NO_POOL
    if rule.session is not None:
        lines.append(_cookie(rule.session))
    if not any(backend.weight > 0 for backend in rule.backends):
        return [*lines, _reject_line(rule, 500, "", is_http=True)]
    return [
        "option abortonclose",  # or a request whose client has given up would wait for an hour, and go unnoticed
        *_timeouts(rule.timeouts),
        *_lua_filters(rule, files),
        *lines,
        *request_log.forwarding_lines(rule),
        *hold.hold_lines(rule.backends),  # last, so that a rejected request takes no place in the queue
        *_traffic_split_lines(rule, files, is_http=True),
    ]


def tcp_lines(rule: Rule, files: Files, *, is_decrypted: bool) -> list[str]:
    """Return a TCP backend. It uses TLS to the server only if the proxy has terminated the client's TLS."""
    if not is_decrypted:
        rule = replace(rule, backends=tuple(replace(each, tls=None) for each in rule.backends))
    lines = ["mode tcp", "retry-on conn-failure", "tcp-request inspect-delay 10s"]
    for word, networks in (("if", rule.access.denied), ("unless", rule.access.allowed)):
        if networks:
            lines.append(
                f"{_CONNECTION} reject {word} {{ src -f {files.file('list', map(quoting.network, networks))} }}"
            )
    return [*lines, *_traffic_split_lines(rule, files, is_http=False)]


def _forward_auth_lines(rule: Rule, files: Files) -> Iterator[str]:
    if (auth := rule.access.forward_auth) is not None:
        relayed = Rule(backends=(rule.auth_backend or RuleBackend(),))
        timeouts = _timeouts(Timeouts(silence_seconds=auth.timeout_seconds))
        backend = files.section("backend", [*timeouts, *_traffic_split_lines(relayed, files, is_http=True)])
        yield from forward_auth.auth_lines(auth, backend, files)


def _timeouts(timeouts: Timeouts) -> Iterator[str]:
    for name, seconds in (("connect", timeouts.connect_seconds), ("server", timeouts.silence_seconds)):
        if seconds is not None:
            is_limited = 0 < seconds * 1000 < _MILLISECONDS_MAX
            yield f"timeout {name} {max(round(seconds * 1000), 1) if is_limited else _MILLISECONDS_MAX}"


def _lua_filters(rule: Rule, files: Files) -> Iterator[str]:
    limits = {}
    if 0 < rule.timeouts.total_seconds * 1000 < _MILLISECONDS_MAX:
        limits["deadline"] = max(round(rule.timeouts.total_seconds * 1000), 1)
    if rule.access.body_bytes_max is not None:
        limits["body_limit"] = rule.access.body_bytes_max
    for name, limit in limits.items():
        files.load_script(f"{name}.lua")
        yield f"filter lua.{name} {limit}"
    if limits:
        # With a filter, HAProxy would apply the server timeout to a WebSocket instead of the tunnel timeout.
        yield f"{REQUEST} set-timeout server be_tunnel_timeout if {{ req.hdr(upgrade) -i websocket }}"


def _cookie(session: SessionCookie) -> str:
    line = f"cookie {quoting.token(session.cookie)} insert indirect nocache httponly"
    if session.max_age_seconds is not None:
        line += f" attr Max-Age={quoting.number(session.max_age_seconds, 0, _SHARES_MAX)}"
    attributes = {
        "Path": session.path if session.path != "/" else "",
        "Domain": session.domain,
        "SameSite": session.same_site,
    }
    line += "".join(f" attr {quoting.cookie_attribute(name, value)}" for name, value in attributes.items() if value)
    return f"{line} secure" if session.secure else line


def cookie_value(address: str, port: int) -> str:
    """Return the value of the session cookie that selects this server."""
    return digest(quoting.endpoint(address, port))


def _server_id(endpoint: str, taken: set[int]) -> int:
    """Return an ID that depends on the address, so that other servers keep their keys when one is added or removed."""
    number = int(digest(endpoint), 16) % _SERVER_IDS + 1
    while number in taken:
        number = number % _SERVER_IDS + 1
    taken.add(number)
    return number


def _reject_line(rule: Rule, status: int, condition: str, *, is_http: bool) -> str:
    if not is_http:
        return f"{_CONNECTION} reject{condition}"
    return filters.answer(503 if rule.grpc else status, condition)  # gRPC clients map 503 to UNAVAILABLE


def _traffic_split_lines(rule: Rule, files: Files, *, is_http: bool) -> Iterator[str]:
    backends = [each for each in rule.backends if each.weight > 0]
    when = REQUEST if is_http else _CONNECTION
    chosen_early = len(backends) > 1 and any(map(_has_own_lines, backends))
    drawn = chosen_early or (len(backends) > 1 and not all(each.addresses for each in backends))
    if drawn:
        total = quoting.number(sum(each.weight for each in backends), 1, _SHARES_MAX)
        yield f"{when} set-var(txn.share) rand({total})"
    first = 0
    for index, backend in enumerate(backends):
        condition = f" if {{ var(txn.share) -m int {first}:{first + backend.weight - 1} }}" if drawn else ""
        first += backend.weight
        if backend.external is not None:
            yield f"{when} do-resolve(txn.address,{RESOLVERS},ipv4) str({quoting.host(backend.external[0])}){condition}"
            for failure in ("!{ var(txn.address) -m found }", f"{{ var(txn.address) -m ip -f {FORBIDDEN} }}"):
                yield _reject_line(rule, 503, f"{condition or ' if'} {failure}", is_http=is_http)
            yield f"{when} set-dst var(txn.address){condition}"
        elif not backend.addresses:
            yield _reject_line(rule, backend.status, condition, is_http=is_http)
            continue
        if is_http:
            yield from filters.header_lines(REQUEST, backend.request_headers, condition)
            yield from filters.header_lines(RESPONSE, backend.response_headers, condition)
        for remaining in range(len(backend.addresses) or 1, 0, -1) if chosen_early else ():
            yield f"use-server s{index}-{remaining}{condition} {{ rand({remaining}) eq 0 }}"
    yield from _servers(rule, backends, files, is_http=is_http, chosen_early=chosen_early)


def _has_own_lines(backend: RuleBackend) -> bool:
    return backend.external is not None or not backend.request_headers == backend.response_headers == _UNCHANGED


def _servers(
    rule: Rule, backends: Sequence[RuleBackend], files: Files, *, is_http: bool, chosen_early: bool
) -> list[str]:
    heaviest = max((each.weight / len(each.addresses) for each in backends if each.addresses), default=1)
    lines = []
    server_ids: set[int] = set()
    for index, backend in enumerate(backends):
        options = _server_options(backend, files, is_http=is_http)
        servers = []
        if backend.external is not None:
            # This server connects to the set-dst address. Weight 0 keeps out other shares, which do not set one.
            port = quoting.number(backend.external[1], 1, 65535)
            servers.append(f"server s{index}-1 0.0.0.0:{port}{options}{' weight 0' if chosen_early else ''}")
        for number, (address, port) in enumerate(backend.addresses if backend.external is None else (), 1):
            weight = max(round(backend.weight / len(backend.addresses) / heaviest * _WEIGHT_MAX), 1)
            endpoint = quoting.endpoint(address, port)
            line = f"server s{index}-{number} {endpoint}{options}{f' weight {weight}' if len(backends) > 1 else ''}"
            if rule.hash_by and is_http:
                line += f" id {_server_id(endpoint, server_ids)} weight {_HASH_WEIGHT}"
            if rule.session is not None and is_http:
                line += f" cookie {cookie_value(address, port)}"
            servers.append(line)
        if is_http and len(backends) == 1:
            servers += hold.detour_lines(backend, options)
        trusts_system = backend.tls is not None and backend.tls.authorities == ""
        lines += [".if defined(AUTHORITIES)", *servers, ".endif"] if trusts_system else servers
    return lines


def _server_options(backend: RuleBackend, files: Files, *, is_http: bool) -> str:
    tls = backend.tls
    if tls is None:
        return " proto h2" if backend.http2 and is_http else ""
    options = f" ssl alpn {'h2' if backend.http2 else 'h2,http/1.1'}" if is_http else " ssl"
    if tls.server_name:  # HAProxy verifies the name that it sends as SNI
        options += f" sni str({quoting.host(tls.server_name)})"
    if tls.client_certificate is not None:
        options += f" crt {files.certificate(tls.client_certificate)}"
    if tls.authorities is None:
        return f"{options} verify none"
    trusted = files.authorities(tls.authorities) if tls.authorities else '"$AUTHORITIES"'
    return f"{options} verify required ca-file {trusted}"
