"""Render forward authentication as HAProxy lines. Pure; raises InvalidProxyValue.

HAProxy has no subrequests, so ``forward_auth.lua`` sends one to a relay frontend on a Unix socket. The relay passes it
to an ordinary backend, which provides TLS, connection reuse, retries and the check for forbidden addresses.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.files import Files, section_text
from orchestr8.master.ingress.proxy.filters import HAS_VALID_HOST, REQUEST, RESPONSE, answer
from orchestr8.master.ingress.routes.model import ForwardAuth

ACTION = f"{REQUEST} lua.forward_auth"
ADDED_HEADER_BYTES = 16 * 1024  # buffer space for tokens and cookies, which a large body would otherwise occupy
RELAY = section_text(
    "frontend auth",
    (
        # The path is relative to the unpacked files, because $RUN can differ between processes. A draining process has
        # stopped listening, and must reach its successor's relay.
        "bind unix@../auth",
        "no log",
        f"{REQUEST} set-var(txn.backend) req.fhdr(x-orchestr8-backend)",
        f"{REQUEST} del-header x-orchestr8-backend",
        "use_backend %[var(txn.backend)]",
    ),
)
_COOKIES_MAX = 8
_ORIGINAL_URL = "$scheme://$http_host$request_uri"
_REQUEST_HEADERS = {
    "x-original-url": _ORIGINAL_URL,
    "x-original-uri": "$request_uri",
    "x-original-method": "$request_method",
    "x-forwarded-host": "$http_host",
    "x-forwarded-uri": "$request_uri",
    "x-forwarded-method": "$request_method",
    "x-auth-request-redirect": "$request_uri",
    "x-scheme": "$scheme",
}


def auth_lines(auth: ForwardAuth, backend: str, files: Files) -> Iterator[str]:
    """Yield the lines that let a request proceed only if the HAProxy backend named ``backend`` responds with 2xx."""
    files.load_script("forward_auth.lua")
    yield from _subrequest_lines(auth, backend)
    for number in range(1, _COOKIES_MAX + 1):
        yield f"{RESPONSE} add-header set-cookie {_value_if_set(f'txn.auth_cookie{number}')}"
    yield from _rejection_lines(auth)
    yield from removal_lines(auth.response_headers)
    for number, name in enumerate(auth.response_headers, 1):
        yield f"{REQUEST} set-header {quoting.changed_header(name)} {_value_if_set(f'txn.auth_response{number}')}"


def removal_lines(names: Iterable[str]) -> Iterator[str]:
    """Yield the lines that remove identity headers from a request."""
    for name in names:
        # CGI and WSGI applications cannot tell an underscore from a dash, and PHP also converts dots.
        spellings = "[-_.]".join(map(re.escape, re.split("[-_.]", name)))
        yield f"{REQUEST} del-header {quoting.word(f'^{spellings}$')} -m reg"


def _subrequest_lines(auth: ForwardAuth, backend: str) -> Iterator[str]:
    # The server chooses its policy by the host in the URL, and may not know a name with a final dot.
    yield answer(400, f" unless {HAS_VALID_HOST} !{{ req.fhdr(host),field(1,:) -m end . }}")
    yield f"{REQUEST} set-var-fmt(txn.auth_method) {quoting.literal(auth.method)}"
    yield f"{REQUEST} set-var-fmt(txn.auth_target) {quoting.template(auth.url.target)}"
    headers = {"host": auth.url.authority, **_REQUEST_HEADERS, **dict(auth.request_headers)}
    for number, (name, value) in enumerate(headers.items(), 1):
        yield f"{REQUEST} set-var-fmt(txn.auth_request{number}) {quoting.template(f'{name}:{value}')}"
    if auth.response_headers:
        yield f"{REQUEST} set-var-fmt(txn.auth_wanted) {quoting.literal(' '.join(auth.response_headers))}"
    yield f"{ACTION} {backend} {auth.timeout_seconds}"


def _rejection_lines(auth: ForwardAuth) -> Iterator[str]:
    for name, statuses in (("granted", "200:299"), ("anonymous", "401"), ("denied", "403")):
        yield f"acl auth_{name} var(txn.auth_status) -m int {statuses}"
    if auth.signin:
        yield f"{REQUEST} redirect location {quoting.template(auth.signin)} code 302 if auth_anonymous"
    else:
        yield f"{RESPONSE} set-header www-authenticate {_value_if_set('txn.auth_challenge')} auth_anonymous"
        yield answer(401, " if auth_anonymous")
    yield f'{REQUEST} return status 403 content-type text/plain string "access denied\\n" if auth_denied'
    # After a change to auth-url, the successor of a draining process lacks its backend. The client retries there.
    yield f"{REQUEST} redirect location {quoting.template(_ORIGINAL_URL)} code 307 if !auth_granted {{ stopping }}"
    yield f"{REQUEST} lua.log_auth_failure {quoting.word(auth.ingress)} unless auth_granted"
    yield answer(503, " unless auth_granted")


def _value_if_set(variable: str) -> str:
    return f"%[var({variable})] if {{ var({variable}) -m found }}"
