"""Render the lines that make a request wait while its Service's pod is replaced. Pure.

Holds are not part of the configuration, so they need no reload. ``hold_map.lua`` keeps the cluster IPs of the held
Services in a map. A request for any other Service costs one lookup in that map, and runs no Lua.

The map also has the Services that may sleep, whose requests are only counted. The masters' routine checks are counted
under another key, so that they keep nothing awake.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestr8.api.network.request_holds import WATCHED
from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.files import Files, script_text, section_text
from orchestr8.master.ingress.proxy.filters import REQUEST, answer
from orchestr8.master.ingress.routes.model import RuleBackend

_MAP, _TABLE = "held.map", "held"  # as in the scripts
# In a frontend, this only makes HAProxy 2.6 notice that a waiting client has closed.
FRONTEND_DEFAULTS = ("option abortonclose",)
# An inner frontend has no TCP connection that hold.lua could look up, so the outer one sends its peer's endpoint.
OUTER_FRONTEND_LINE = "unique-id-format %[fc_src]:%[fc_src_port]"
INNER_SERVER_OPTIONS = "proxy-v2-options unique-id"
TABLE = section_text(
    f"backend {_TABLE}", ["stick-table type string len 48 size 100k expire 10s store conn_cur,conn_cnt"]
)


def global_lines(files: Files) -> list[str]:
    """Add the scripts and their map to ``files``, and return the lines that load the scripts."""
    files.texts[_MAP] = ""
    action, task = (files.file("lua", [script_text(name)]) for name in ("hold.lua", "hold_map.lua"))
    return [f"lua-load-per-thread {action}", f"lua-load {task}"]


def hold_lines(backends: Iterable[RuleBackend]) -> Iterator[str]:
    """Yield the lines that hold a request while any of these backends is held, because its server is chosen later."""
    for address in dict.fromkeys(each.cluster_address[0] for each in backends if each.cluster_address and each.weight):
        ip = quoting.ip_address(address)
        entry = f"str({ip}),map_str({_MAP})"
        yield f"{REQUEST} track-sc1 str({ip}),concat(/,txn.is_routine) table {_TABLE} if {{ {entry} -m found }}"
        yield f"{REQUEST} lua.hold {ip} if {{ sc1_tracked }} !{{ {entry} -m str {WATCHED} }}"
        # After an error on the client's side, HAProxy aborts the action and would then forward the request.
        yield answer(503, " if { var(txn.is_waiting) -m found }")


def detour_lines(backend: RuleBackend, server_options: str) -> Iterator[str]:
    """Yield the lines that send a held request to the cluster IP, if the servers are pods that may be gone by then."""
    if backend.cluster_address is not None and backend.addresses != (backend.cluster_address,):
        yield "use-server service if { var(txn.was_held) -m found }"
        yield f"server service {quoting.endpoint(*backend.cluster_address)}{server_options} weight 0"
