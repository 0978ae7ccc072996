"""Translate the route model into configuration files for HAProxy 2.6 and later. Pure.

``supervisor.sh`` passes node-specific values as the variables RUN, ADDRESS, IPV6 and AUTHORITIES.

Source: HAProxy's configuration manual.
"""

from __future__ import annotations

from collections import defaultdict

from orchestr8.master.ingress.proxy import (
    backends,
    counting,
    filters,
    forward_auth,
    frontends,
    hold,
    matches,
    quoting,
    request_log,
)
from orchestr8.master.ingress.proxy.files import Files, script_text, section_text
from orchestr8.master.ingress.routes.model import Listener, Routes

MAIN_FILE = "haproxy.cfg"
OLD_PROCESS_SECONDS = 24 * 3600  # how long existing connections can stay open after a reload
CONNECT_SECONDS = 5
HEADER_BYTES_MAX = 32 * 1024  # total header size of a request or response
_GLOBAL = (
    'stats socket "${RUN}/admin" mode 600 level admin expose-fd listeners',
    f"hard-stop-after {OLD_PROCESS_SECONDS}s",
    "noreuseport",  # fail if another program uses the port, instead of sharing it
    "fd-hard-limit 100000",
    "expose-experimental-directives",  # normalize-uri
    "ssl-default-bind-options ssl-min-ver TLSv1.2",
    "ssl-load-extra-files none",
    "httpclient.ssl.verify none",  # unused, and it would load the system CA certificates at every start
    "log fd@3 format raw daemon notice",
    request_log.GLOBAL_LINE,
)
# Each backend warns that it has stopped. Hundreds of those lines at once would stall the reader of the request log.
_BACKEND_LOG = "log fd@3 format raw daemon err"
_BUFFERS = (f"tune.bufsize {HEADER_BYTES_MAX}",)
_AUTH_BUFFERS = (
    f"tune.bufsize {HEADER_BYTES_MAX + forward_auth.ADDED_HEADER_BYTES}",
    f"tune.maxrewrite {forward_auth.ADDED_HEADER_BYTES}",
)
# A TLS session verified by one listener could be resumed on another that trusts different clients.
_NO_SESSION_RESUMPTION = ("tune.ssl.cachesize 0", "ssl-default-bind-options no-tls-tickets")
_DEFAULTS = (
    "mode http",
    'log-format "%ci %HM %{+Q}HPO to %si:%sp failed: %ST %ts"',
    "option dontlog-normal",
    "option log-separate-errors",  # raises the level of failures, so that they also reach the proxy's own output
    "option dontlognull",
    # an old process must not close an idle connection while a request may be in flight
    "option idle-close-on-response",
    "balance roundrobin",
    "http-reuse always",
    "retries 3",
    "retry-on conn-failure empty-response",  # retry on another pod if one is terminating
    "option redispatch 1",
    f"timeout connect {CONNECT_SECONDS}s",
    "timeout http-request 30s",
    "timeout http-keep-alive 5m",
    "timeout client 1h",
    "timeout server 1h",
    "timeout tunnel 24h",
    "timeout client-fin 30s",
)


def configuration(routes: Routes) -> dict[str, str]:
    """Return the contents of each file, by name."""
    files = Files()
    ports: dict[int, list[Listener]] = defaultdict(list)
    for listener in routes.listeners:
        ports[listener.port].append(listener)
    served = [
        section
        for port, listeners in sorted(ports.items())
        if 0 < port < 65536
        for section in frontends.port_sections(port, listeners, routes, files)
    ]
    verifies_clients = any(listener.client_certificates is not None for listener in routes.listeners)
    rates = f"stick-table type string len 72 size 100k expire 1m store gpc0,gpc0_rate({filters.BURST_SECONDS}s)"
    scripts = [f"lua-load-per-thread {name}" for name in files.texts if name.endswith(".lua")]
    reporting = [script_text("reporting.lua"), *counting.script_parts(), *request_log.script_parts(files)]
    scripts.append(f"lua-load {files.file('lua', reporting)}")  # once, instead of once for each thread
    scripts += hold.global_lines(files)
    has_auth = any(forward_auth.ACTION in text for text in files.sections.values())
    buffers = _AUTH_BUFFERS if has_auth else _BUFFERS
    sections = [
        section_text("global", (*_GLOBAL, *buffers, *scripts, *(_NO_SESSION_RESUMPTION if verifies_clients else ()))),
        request_log.RING,
        section_text("defaults", (*_DEFAULTS, "log global", *hold.FRONTEND_DEFAULTS)),
        section_text("frontend idle", ['bind "unix@${RUN}/idle"']),  # HAProxy needs at least one frontend to start
        *served,
        *([f"# generation {routes.generation}\n"] if routes.generation else ()),
        section_text("defaults", (*_DEFAULTS, _BACKEND_LOG)),
        *([forward_auth.RELAY] if has_auth else ()),
        section_text(f"backend {matches.UNMATCHED}", (request_log.SILENT, filters.answer(404))),
        section_text(f"backend {filters.RATES}", [rates]),
        *counting.namespace_lines(routes.namespace_uids),
        counting.TABLE,
        hold.TABLE,
        *files.sections.values(),
    ]
    if any(" do-resolve(" in text for text in files.sections.values()):
        sections.append(section_text(f"resolvers {backends.RESOLVERS}", ["parse-resolv-conf", "hold valid 10s"]))
        files.texts[backends.FORBIDDEN] = "".join(f"{quoting.network(each)}\n" for each in routes.forbidden)
    return {MAIN_FILE: "\n".join(sections), **files.texts}
