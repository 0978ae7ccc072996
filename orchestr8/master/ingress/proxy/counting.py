"""Render the lines that count the requests, errors and latency of each site. Pure.

HAProxy counts the responses of every backend anyway, so requests and errors cost nothing: a backend's description names
its site, and ``counting.lua`` reports the counters. HAProxy has no histogram, so timed responses are counted in a stick
table by backend and bucket. A busy backend times only a sample of its requests, each of which then counts for many.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from orchestr8.api.network.site_traffic import (
    ANY_HOST,
    BOUNDS_SECONDS,
    COLUMNS,
    PAGES_FILE,
    PROXY_FILE,
    UID_PATTERN,
    CountedSite,
    parse_site,
)
from orchestr8.master.ingress.proxy.files import Files, script_text, section_text
from orchestr8.master.ingress.proxy.filters import REQUEST
from orchestr8.master.ingress.routes.model import Pairs, Rule

TIMED_PER_SECOND = 50  # of each backend
SAMPLE_WEIGHT = 32  # beyond that, one of this many requests is timed
_TABLE = "latency"
_RESPONSE = "http-response"
_IS_CHECK = "{ var(txn.is_check) -m found }"
TABLE = section_text(f"backend {_TABLE}", ["stick-table type string len 64 size 200k store http_req_cnt"])


def script_parts() -> list[str]:
    constants = f'local FILE, PAGES_FILE, TABLE, COLUMNS = "{PROXY_FILE}", "{PAGES_FILE}", "{_TABLE}", {COLUMNS}'
    return [constants, script_text("counting.lua")]


def namespace_lines(uids: Pairs) -> Iterator[str]:
    """Yield the comments from which the script learns the UID of each namespace."""
    return (f"# namespace {name} {uid}\n" for name, uid in uids if re.fullmatch(UID_PATTERN, uid))


def frontend_lines(files: Files) -> Iterator[str]:
    bounds = [round(seconds * 1e6) for seconds in BOUNDS_SECONDS]
    buckets = files.file("map", (f":{microseconds} {number}" for number, microseconds in enumerate(bounds)))
    elapsed = f"date(0,us),sub(txn.started),map_int({buckets},{len(bounds)})"
    yield "acl timed var(txn.weight) -m found"
    yield f"{REQUEST} set-var(txn.started) date(0,us)"
    yield f"{_RESPONSE} set-var(txn.weight) int({SAMPLE_WEIGHT}) if {{ rand({SAMPLE_WEIGHT}) eq 0 }} !timed"
    yield f"{_RESPONSE} set-var(txn.bucket) {elapsed} if timed"
    key = "be_name,concat(/,txn.bucket),concat(/,txn.weight)"
    yield f"{_RESPONSE} track-sc2 {key} table {_TABLE} if timed !{_IS_CHECK}"
    yield f"{_RESPONSE} lua.sample_page if {{ var(txn.page) -m found }} {{ status 200 304 }} !{_IS_CHECK}"


def backend_lines(rule: Rule) -> list[str]:
    """Return the lines that assign a backend to its site. The proxy's own rules have no namespace, and no site."""
    services = set()
    for backend in rule.backends:
        namespace, _, name = backend.service.partition("/")
        if name:
            services.add(name if namespace == rule.namespace else f"{name}.{namespace}")
    key = CountedSite(rule.namespace, rule.host or ANY_HOST, ",".join(sorted(services))).key
    if parse_site(key) is None:
        return []
    anonymous = "{ method GET } !{ req.hdr(authorization) -m found }"
    sampled = f"{{ be_sess_rate le {TIMED_PER_SECOND} }} {anonymous} || {{ rand(256) eq 0 }} {anonymous}"
    return [
        f"description {key}",
        f"{REQUEST} set-var(txn.page) path if {sampled}",
        f"{REQUEST} set-var(txn.weight) int(1) if {{ be_sess_rate le {TIMED_PER_SECOND} }}",
    ]
