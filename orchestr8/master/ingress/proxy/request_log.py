"""Render the lines that give each request an ID and log it. Pure.

HAProxy logs a request when it ends, which includes the requests that it answers itself and those whose client has left.
The line goes to a ring in memory, which ``request_log.lua`` reads. HAProxy decides whether to log a request before it
forwards it, and again once the server has responded. That script sets the sampling rates for both decisions.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.network.request_log import CHECK_HEADER, ID_HEADER, REQUESTS_FILE, SLOW_MILLISECONDS
from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.files import Files, script_text, section_text
from orchestr8.master.ingress.proxy.filters import REQUEST
from orchestr8.master.ingress.routes.model import Rule

_RING, _MAP = "requests", "sampled.map"
_RESPONSE = "http-response"
_SLOW = 0  # the other kinds of response are the first digit of their status
_IS_SAMPLED = "{ var(txn.every) -m int gt 1 }"
_IS_SKIPPED = f"{_IS_SAMPLED} {{ rand,mod(txn.every) gt 0 }}"
_LOOK_UP_KIND = f"set-var(txn.every) var(txn.to),concat(/,txn.kind),map_str_int({_MAP},1)"
# The proxy's own output has the ordinary log format. Only the ring's syslog format includes this structured data.
_FIELDS = "%[var(txn.is_check)] %b %[var(txn.to)] %[var(txn.kind)] %[var(txn.every)] %[date(0,ms)] %Ta %ST %ts %ID"
SILENT = f"{REQUEST} set-log-level silent"
GLOBAL_LINE = f"log ring@{_RING} len 2048 format rfc5424 daemon"
RING = section_text(f"ring {_RING}", ("format rfc5424", "maxlen 2048", "size 524288"))


def script_parts(files: Files) -> list[str]:
    """Add the script's map to ``files``, and return the script."""
    files.texts[_MAP] = ""
    return [f'local REQUESTS_FILE, RING, MAP = "{REQUESTS_FILE}", "{_RING}", "{_MAP}"', script_text("request_log.lua")]


def frontend_lines(check_token: str) -> Iterator[str]:
    """Yield the lines that follow the choice of a backend. A request that presents ``check_token`` is not logged."""
    yield "no option dontlog-normal"
    yield "unique-id-format %[uuid]"
    yield f"log-format-sd '[request {_FIELDS} %HM %HPO ]'"
    yield f"{REQUEST} set-header {ID_HEADER} %[unique-id]"
    if check_token:
        for variable, method in (("is_check", "beg"), ("is_routine", "str")):  # an operation adds WAKES to the token
            has_token = f"{{ req.fhdr({CHECK_HEADER}) -m {method} {quoting.word(check_token)} }}"
            yield f"{REQUEST} set-var(txn.{variable}) int(1) if {has_token}"
        yield f"{REQUEST} del-header {CHECK_HEADER}"
    yield f"{REQUEST} set-var(txn.every) var(txn.to),map_str_int({_MAP})"
    yield f"{SILENT} if {_IS_SKIPPED}"
    yield f"{_RESPONSE} set-log-level info if {_IS_SAMPLED}"
    yield f"{_RESPONSE} set-var(txn.kind) status,div(100)"
    is_slow = f"{{ date(0,us),sub(txn.started) ge {1000 * SLOW_MILLISECONDS} }} {{ status lt 500 }}"
    yield f"{_RESPONSE} set-var(txn.kind) int({_SLOW}) if {is_slow}"
    yield f"{_RESPONSE} {_LOOK_UP_KIND}"
    yield f"{_RESPONSE} set-log-level silent if {_IS_SKIPPED}"


def forwarding_lines(rule: Rule) -> Iterator[str]:
    """Yield the lines that decide again for an accepted request, so that a flood of refused ones hides no timeout."""
    if rule.access.is_restricted or rule.access.requests_per_second is not None or rule.cors is not None:
        yield f"{REQUEST} set-log-level err if {_IS_SAMPLED}"
        yield f"{REQUEST} set-var(txn.kind) str(sent) if {_IS_SAMPLED}"
        yield f"{REQUEST} {_LOOK_UP_KIND} if {_IS_SAMPLED}"
        yield f"{SILENT} if {_IS_SKIPPED}"
