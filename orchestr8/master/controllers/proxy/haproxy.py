"""Translate the model of routes into the files of HAProxy, version 2.6 and later. Pure.

What differs from node to node comes from ``supervisor.sh`` as variables: RUN, ADDRESS, IPV6 and AUTHORITIES.

Source: HAProxy's configuration manual.
"""

from __future__ import annotations

from collections import defaultdict

from orchestr8.master.controllers.proxy import backends, filters, frontends, matches, quoting
from orchestr8.master.controllers.proxy.files import Files, section_text
from orchestr8.master.controllers.routes.model import Listener, Routes

MAIN_FILE = "haproxy.cfg"
OLD_PROCESS_SECONDS = 24 * 3600  # what is open at a change may stay so long
CONNECT_SECONDS = 5
HEADER_BYTES_MAX = 32 * 1024  # all headers of a request or an answer
_GLOBAL = (
    'stats socket "${RUN}/admin" mode 600 level admin expose-fd listeners',
    f"hard-stop-after {OLD_PROCESS_SECONDS}s",
    "noreuseport",  # a port that another program has is refused, not shared with it
    "fd-hard-limit 100000",
    f"tune.bufsize {HEADER_BYTES_MAX}",
    "expose-experimental-directives",  # normalize-uri
    "ssl-default-bind-options ssl-min-ver TLSv1.2",
    "ssl-load-extra-files none",
    "httpclient.ssl.verify none",  # nothing uses it, and it would read the system's authorities at each start
    "log fd@3 format raw daemon",
)
# A session that one listener has verified could be resumed at another, which trusts other clients.
_NO_RESUMING = ("tune.ssl.cachesize 0", "ssl-default-bind-options no-tls-tickets")
_DEFAULTS = (
    "mode http",
    "log global",
    'log-format "%ci %HM %{+Q}HPO to %si:%sp failed: %ST %ts"',
    "option dontlog-normal",
    "option dontlognull",
    "option idle-close-on-response",  # an old process does not close a connection that a request may be on its way to
    "balance roundrobin",
    "http-reuse always",
    "retries 3",
    "retry-on conn-failure empty-response",  # a pod that is just going is left for another one
    "option redispatch 1",
    f"timeout connect {CONNECT_SECONDS}s",
    "timeout http-request 30s",
    "timeout http-keep-alive 5m",
    "timeout client 1h",
    "timeout server 1h",
    "timeout tunnel 24h",
    "timeout client-fin 30s",
)
_QUIET = f"{filters.REQUEST} set-log-level silent"


def configuration(routes: Routes) -> dict[str, str]:
    """Return the text of each file by its name."""
    files = Files()
    ports: dict[int, list[Listener]] = defaultdict(list)
    for listener in routes.listeners:
        ports[listener.port].append(listener)
    served = [
        section
        for port, listeners in sorted(ports.items())
        if 0 < port < 65536
        for section in frontends.port_sections(port, listeners, routes.challenges, files)
    ]
    verifies_clients = any(listener.client_certificates is not None for listener in routes.listeners)
    rates = f"stick-table type string len 72 size 100k expire 1m store gpc0,gpc0_rate({filters.BURST_SECONDS}s)"
    scripts = [f"lua-load-per-thread {name}" for name in files.texts if name.endswith(".lua")]
    sections = [
        section_text("global", (*_GLOBAL, *scripts, *(_NO_RESUMING if verifies_clients else ()))),
        section_text("defaults", _DEFAULTS),
        section_text("frontend idle", ['bind "unix@${RUN}/idle"']),  # HAProxy does not start without any
        *served,
        section_text(f"backend {matches.UNMATCHED}", (_QUIET, filters.answer(404))),
        section_text(f"backend {filters.RATES}", [rates]),
        *files.sections.values(),
    ]
    if any(" do-resolve(" in text for text in files.sections.values()):
        sections.append(section_text(f"resolvers {backends.RESOLVERS}", ["parse-resolv-conf", "hold valid 10s"]))
        files.texts[backends.FORBIDDEN] = "".join(f"{quoting.network(each)}\n" for each in routes.forbidden)
    return {MAIN_FILE: "\n".join(sections), **files.texts}
