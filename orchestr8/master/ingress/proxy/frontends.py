"""Render the listeners of one port as HAProxy frontends. Pure.

Invalid input affects only itself: an invalid host or match is omitted, and an invalid rule responds with 500. A port
with TLS passthrough has a frontend that inspects the SNI and forwards all other connections to an inner frontend.
A frontend's name ends with its port, which ``hold.lua`` relies on.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from functools import lru_cache

from msgspec.structs import replace

from orchestr8.master.ingress.proxy import (
    backends,
    counting,
    filters,
    forwarding,
    hold,
    matches,
    no_replay,
    node_stops,
    quoting,
    regex_budget,
    request_log,
    server_names,
)
from orchestr8.master.ingress.proxy.files import Files, section_text
from orchestr8.master.ingress.proxy.filters import REQUEST
from orchestr8.master.ingress.routes import order
from orchestr8.master.ingress.routes.model import (
    CACHED,
    TRANSPORTS,
    HostPattern,
    Listener,
    ListenerProtocol,
    Match,
    Pairs,
    Routes,
    Rule,
    TrustedProxies,
)

CHALLENGE_PATH = "/.well-known/acme-challenge/"
_CONNECTION = "tcp-request content"
_TCP_LOG = 'log-format "%ci %ft to %si:%sp failed: %ts"'
_HOST = "req.fhdr(host),field(1,:),rtrim(.),lower"
# Match the normalized path, as backends will see it. Otherwise /%61dmin would bypass the rules for /admin.
_PATH_LINES = (
    f"{REQUEST} set-var(txn.path) path",
    f"{REQUEST} set-var({filters.SENT_PATH}) path if {{ var(txn.path) -m sub % // /. }}",
    f"acl odd var({filters.SENT_PATH}) -m found",
    f"{REQUEST} normalize-uri path-strip-dot if odd",
    f"{REQUEST} normalize-uri path-strip-dotdot full if odd",
    f"{REQUEST} set-var(txn.path) path,url_dec,regsub(//+,/,g) if odd",
    "acl unclear path -m reg '%00|%(?![0-9A-Fa-f]{2})'",
    r"acl unclear var(txn.path) -m reg '/\.\.?(/|$)'",
    f"{request_log.SILENT} if odd unclear",
    filters.answer(400, " if odd unclear"),
)


def port_sections(port: int, port_listeners: Sequence[Listener], routes: Routes, files: Files) -> Iterator[str]:
    """Yield the frontends for the listeners on ``port``. The first listener determines the port's protocol."""
    transport, trusted = TRANSPORTS[port_listeners[0].protocol], routes.trusted
    listeners = order.by_host(
        each for each in port_listeners if TRANSPORTS[each.protocol] == transport and _is_valid_host(each.host)
    )
    sites = [site for site in order.sites(listeners) if _is_valid_host(site.host)]
    public_port = port_listeners[0].public_port or port
    if transport == "TCP":
        yield section_text(f"frontend tcp-{port}", [*_binds(port, "", trusted, files), *_tcp_route_lines(sites, files)])
        return
    if transport == "HTTP":
        lines = [*_challenges(routes.challenges), *node_stops.health_check_lines(routes, files)]
        lines += _http_lines(sites, "http", public_port, routes, files)
        yield section_text(f"frontend http-{port}", [*_binds(port, "", trusted, files), *lines])
        return
    tls = server_names.bind_options(sites, listeners, files)
    is_served = tls and any(site.listener.protocol == "HTTPS" for site in sites)
    https = list(_http_lines(sites, "https", public_port, routes, files)) if is_served else []
    if any(each.protocol == "TLS" for each in listeners.values()):
        yield from _sni_frontends(port, sites, tls, _binds(port, "", trusted, files), https, files)
    elif https:
        yield section_text(f"frontend https-{port}", [*_binds(port, f" {tls}", trusted, files), *https])


def warm_caches(listeners: Sequence[Listener]) -> Iterator[None]:
    """Render the rules of each HTTP and HTTPS host, one host in each step."""
    for listener in listeners:
        for site in order.sites({listener.host: listener}) if listener.protocol in ("HTTP", "HTTPS") else ():
            if _is_valid_host(site.host):
                _site_matches(site.steps, listener.port, listener.protocol, listener.public_port)
            yield


@lru_cache(maxsize=CACHED)
def _is_valid_host(host: HostPattern) -> bool:
    return not host.name or quoting.is_host(host.name)


def _binds(port: int, options: str, trusted: TrustedProxies, files: Files) -> list[str]:
    binds = [f'bind "${{ADDRESS}}:{port}"{options}', ".if defined(IPV6)", f"bind :::{port} v6only{options}", ".endif"]
    return [*binds, *forwarding.connection_lines(trusted, files)]


def _challenges(challenges: Pairs) -> Iterator[str]:
    for token, answer in challenges:
        with contextlib.suppress(quoting.InvalidProxyValue):
            condition = f"{{ path -m str {quoting.word(CHALLENGE_PATH + token)} }}"
            yield f"{REQUEST} return status 200 content-type text/plain string {quoting.word(answer)} if {condition}"


def _http_lines(
    sites: Sequence[order.Site], scheme: str, public_port: int, routes: Routes, files: Files
) -> Iterator[str]:
    yield from forwarding.request_lines(scheme, public_port, routes.trusted, files)
    yield from counting.frontend_lines(files)
    yield from _PATH_LINES
    yield from matches.site_lines(REQUEST, _HOST, "txn.site", sites, files)
    if scheme == "https":
        yield from _misdirected_lines(sites, files)
    found = []
    for site in sites:
        listener = site.listener
        site_matches, site_files = _site_matches(site.steps, listener.port, listener.protocol, listener.public_port)
        found.append(site_matches)
        files.update(site_files)
    yield from matches.backend_lines(found, files, request_log.frontend_lines(routes.check_token))


@lru_cache(maxsize=CACHED)
def _site_matches(
    steps: tuple[tuple[Match, Rule], ...], port: int, protocol: ListenerProtocol, public_port: int | None
) -> tuple[matches.SiteMatches, Files]:
    """Return the matches of a site, and the sections and files that they need."""
    found, files = matches.SiteMatches(), Files()
    listener = Listener(port=port, protocol=protocol, public_port=public_port)
    loads = regex_budget.namespace_loads(steps)
    for rank, (match, rule) in enumerate(steps if protocol != "TLS" else ()):
        backend, backend_files = _backend(rule, match, listener)
        files.update(backend_files)
        with contextlib.suppress(quoting.InvalidProxyValue):
            if regex_budget.rejects_undecided(match, rule):
                found.reject_undecided(rank, match, loads[rule.namespace])
            found.add(rank, match, backend, loads[rule.namespace])
            if rule.canary is not None:
                canary, canary_files = _backend(replace(rule, backends=(rule.canary.backend,)), match, listener)
                files.update(canary_files)
                for condition, is_canary in matches.canary_choices(rule, rule.canary, files):
                    found.divert(rank, condition, canary if is_canary else backend)
    return found, files


@lru_cache(maxsize=CACHED)
def _backend(rule: Rule, match: Match, listener: Listener) -> tuple[str, Files]:
    """Return the name of the backend for a match, and the sections and files that it needs."""
    files = Files()
    try:
        lines = [*counting.backend_lines(rule), *backends.http_lines(rule, match, listener, files)]
    except quoting.InvalidProxyValue:
        files = Files()
        return files.section("backend", [*counting.backend_lines(rule), filters.answer(500)]), files
    name = files.section("backend", lines)
    no_replay.add_copies(name, lines, rule, files)
    return name, files


def _misdirected_lines(sites: Sequence[order.Site], files: Files) -> Iterator[str]:
    """Yield the lines that respond with 421 to a request for a strict listener over another listener's connection."""
    numbers = {site.host: number for number, site in enumerate(sites)}
    strict = {
        number: site.listener
        for number, site in enumerate(sites)
        if site.listener.misdirected or site.listener.client_certificates is not None
    }
    if not strict:
        return
    listeners = files.file("map", (f"{number} {numbers[listener.host]}" for number, listener in strict.items()))
    yield from matches.site_lines(REQUEST, "ssl_fc_sni,lower", "txn.named", sites, files)
    yield f"{REQUEST} set-var(txn.listener) var(txn.site),map_str({listeners})"
    yield f"acl same var(txn.named),map_str({listeners}),strcmp(txn.listener) eq 0"
    yield filters.answer(421, " if { var(txn.listener) -m found } { ssl_fc_has_sni } !same")
    guarded = [str(number) for number, each in strict.items() if getattr(each.client_certificates, "required", False)]
    if guarded:
        yield f"acl guarded var(txn.site) -m str -f {files.file('list', guarded)}"
        yield filters.answer(421, " if guarded !same || guarded !{ ssl_c_used }")


def _sni_frontends(
    port: int, sites: Sequence[order.Site], tls: str, binds: list[str], https: list[str], files: Files
) -> Iterator[str]:
    inner = {protocol: f'"unix@${{RUN}}/{protocol}-{port}"' for protocol in ("HTTPS", "TLS")}
    outer: list[str] = []
    terminated: list[str] = []
    for number, site in enumerate(sites):
        listener = site.listener
        if listener.certificates:
            server = f"server inner {inner[listener.protocol]} send-proxy-v2 {hold.INNER_SERVER_OPTIONS}"
            lines = ["mode tcp", "retry-on conn-failure", server]
            outer.append(f"{number} {files.section('backend', lines)}")
        if listener.protocol == "TLS" and site.steps:
            with contextlib.suppress(quoting.InvalidProxyValue):
                lines = backends.tcp_lines(site.steps[0][1], files, is_decrypted=bool(listener.certificates))
                backend = files.section("backend", lines)
                (terminated if listener.certificates else outer).append(f"{number} {backend}")
    await_hello = ["tcp-request inspect-delay 10s", f"{_CONNECTION} reject unless {{ req.ssl_hello_type 1 }}"]
    choice = _tcp_lines("req.ssl_sni,lower", sites, outer, files)
    yield section_text(f"frontend names-{port}", ["mode tcp", hold.OUTER_FRONTEND_LINE, *binds, *await_hello, *choice])
    if https:
        yield section_text(f"frontend https-{port}", [f"bind {inner['HTTPS']} accept-proxy {tls}", *https])
    if terminated:
        choice = _tcp_lines("ssl_fc_sni,lower", sites, terminated, files)
        yield section_text(f"frontend tls-{port}", ["mode tcp", f"bind {inner['TLS']} accept-proxy {tls}", *choice])


def _tcp_route_lines(sites: Sequence[order.Site], files: Files) -> Iterator[str]:
    """Yield the lines that forward every connection to the first rule. Without a rule, connections are closed."""
    yield from ("mode tcp", _TCP_LOG)
    for _, rule in sites[0].steps[:1] if sites else ():
        with contextlib.suppress(quoting.InvalidProxyValue):
            yield f"default_backend {files.section('backend', backends.tcp_lines(rule, files, is_decrypted=False))}"


def _tcp_lines(name: str, sites: Sequence[order.Site], chosen: list[str], files: Files) -> Iterator[str]:
    yield _TCP_LOG
    yield from matches.site_lines(_CONNECTION, name, "txn.site", sites, files)
    yield f"use_backend %[var(txn.site),map_str({files.file('map', chosen)})]"
