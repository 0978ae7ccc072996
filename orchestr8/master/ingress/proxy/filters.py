"""Render a rule's request and response filters as HAProxy backend lines. Pure; raises InvalidProxyValue."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.master.ingress.proxy import quoting, regex_budget
from orchestr8.master.ingress.proxy.files import Files, digest
from orchestr8.master.ingress.routes.model import (
    AccessRules,
    BasicAuth,
    Cors,
    HeaderChanges,
    Listener,
    Match,
    PathChange,
    Redirect,
)

REQUEST, RESPONSE = "http-request", "http-after-response"  # the latter also applies to the proxy's own responses
RATES = "rates"
BURST_SECONDS = 5  # a client can burst this many seconds' worth of requests, as in ingress-nginx
WELL_KNOWN_PORTS = {"http": 80, "https": 443}
FORWARDED_SCHEME = "txn.forwarded"  # variable: the client's scheme, if a trusted proxy reported it
SENT_PATH = "txn.sent"  # variable: the path before normalization, if that may change it
_IS_FORWARDED = f"{{ var({FORWARDED_SCHEME}) -m found }}"
_REQUEST_HOST = r"%[req.fhdr(host),regsub(:\d*$,)]"
# The host "private.com:@public.com" is routed to private.com, but a URL that repeats it leads to public.com.
HAS_VALID_HOST = r"{ req.hdr_cnt(host) eq 1 } { req.fhdr(host) -m reg '^(?:[\w.-]+|\[[0-9A-Fa-f:.]+\])(?::\d+)?$' }"
_LUA_HASHES = ("$apr1$", "{SHA}")
REDIRECT_STATUSES = (301, 302, 303, 307, 308)
_INT_MAX = 2**31 - 1
OWN_ANSWERS = {
    400: "this path cannot be served",
    401: "authentication is required",
    403: "this address may not ask",
    404: "no route matches this host and path",
    413: "the request is too large",
    421: "this host is served on a connection of its own",
    500: "this route is not valid",
    503: "this service is not available at the moment",
}


def answer(status: int, condition: str = "") -> str:
    """Return the line that makes the proxy respond with ``status`` itself."""
    text = OWN_ANSWERS.get(quoting.number(status, 400, 599), "not served")
    return f'{REQUEST} return status {status} content-type text/plain string "{text}\\n"{condition}'


def header_lines(when: str, changes: HeaderChanges, condition: str = "") -> Iterator[str]:
    for verb, pairs in (("set", changes.set), ("add", changes.add)):
        for name, value in pairs:
            yield f"{when} {verb}-header {quoting.changed_header(name)} {quoting.literal(value)}{condition}"
    for name in changes.remove:
        yield f"{when} del-header {quoting.changed_header(name)}{condition}"


def address_lines(access: AccessRules, files: Files) -> Iterator[str]:
    for word, networks in (("if", access.denied), ("unless", access.allowed)):
        if networks:
            yield answer(403, f" {word} {{ src -f {files.file('list', map(quoting.network, networks))} }}")


def limit_lines(access: AccessRules, files: Files) -> Iterator[str]:
    if access.requests_per_second is not None:
        burst = quoting.number(access.requests_per_second, 1, _INT_MAX // BURST_SECONDS) * BURST_SECONDS
        yield f"{REQUEST} track-sc0 src,concat(/{digest(access.counter)}) table {RATES}"
        yield answer(503, f" if {{ sc_gpc0_rate(0) ge {burst} }}")
        yield f"{REQUEST} sc-inc-gpc0(0)"
    if access.body_bytes_max is not None:
        yield answer(413, f" if {{ req.hdr_val(content-length) gt {quoting.number(access.body_bytes_max, 0, 2**62)} }}")
    if access.basic_auth is not None:
        yield from _basic_auth_lines(access.basic_auth, files)


def _basic_auth_lines(auth: BasicAuth, files: Files) -> Iterator[str]:
    by_crypt, by_lua, accepted = [], [], []
    for name, hashed in dict(auth.users).items():
        line = f"user {quoting.word(name)} password {quoting.password_hash(hashed)}"
        if hashed.startswith(_LUA_HASHES):
            by_lua.append(f"{name.encode().hex().upper()} {hashed}")  # in hex, because maps do not support quoting
        else:
            by_crypt.append(line)
    if by_crypt:
        accepted.append(f"{{ http_auth({files.section('userlist', by_crypt)}) }}")
    if by_lua:
        files.load_script("htpasswd.lua")
        login = "req.fhdr(authorization),word(2,' '),b64dec"
        is_basic = "{ req.fhdr(authorization) -m beg -i 'basic ' }"
        yield f'{REQUEST} set-var(txn.hash) "{login},field(1,:),hex,map_str({files.file("map", by_lua)})" if {is_basic}'
        yield "acl has_hash var(txn.hash) -m found"
        yield f'{REQUEST} set-var(txn.password) "{login},regsub(^[^:]*:?,)" if has_hash'
        yield f"{REQUEST} lua.check_password if has_hash"
        accepted.append("{ var(txn.authenticated) -m found }")
    realm = auth.realm.replace("\\", "\\\\").replace('"', '\\"')
    challenge = quoting.literal(f'Basic realm="{realm}"')
    unless_accepted = f" unless {' || '.join(accepted)}" if accepted else ""
    yield f"{REQUEST} return status 401 hdr www-authenticate {challenge}{unless_accepted}"


def cors_lines(cors: Cors) -> Iterator[str]:
    """Yield the lines that respond to preflights and add CORS headers for allowed origins."""
    origins = list(map(quoting.origin, cors.origins))
    if (load := sum(map(regex_budget.weight, origins))) > regex_budget.LOAD_MAX:
        raise quoting.InvalidProxyValue(cors.origins, f"has more than {regex_budget.LOAD_MAX} origins with wildcards")
    for origin in origins:
        yield f"acl listed req.fhdr(origin,-1) -m reg {regex_budget.patterns(origin, load)}"
    if cors.origins:
        yield f"{REQUEST} set-var(txn.origin) req.fhdr(origin) if listed"
    yield "acl allowed var(txn.origin) -m found"
    yield "acl preflight var(txn.method) -m found"
    is_preflight = "METH_OPTIONS { req.fhdr(origin) -m found }"
    yield f"{REQUEST} set-var(txn.method) req.fhdr(access-control-request-method) if {is_preflight}"
    yield f"{REQUEST} set-var(txn.headers) req.fhdr(access-control-request-headers) if preflight"
    yield f"{REQUEST} return status 204 if preflight"
    set_header = f"{RESPONSE} set-header access-control"
    for name in ("allow-origin", "allow-credentials"):  # the backend's own headers could allow more than the route does
        yield f"{RESPONSE} del-header access-control-{name}"
    yield f"{set_header}-allow-origin %[var(txn.origin)] if allowed"
    yield f"{RESPONSE} add-header vary Origin"
    if cors.credentials:
        yield f"{set_header}-allow-credentials true if allowed"
    if cors.expose:
        yield f"{set_header}-expose-headers {quoting.literal(', '.join(cors.expose))} if allowed"
    for name, listed, variable in (("methods", cors.methods, "txn.method"), ("headers", cors.headers, "txn.headers")):
        if "*" in listed:  # browsers do not accept a wildcard together with credentials
            yield f"{set_header}-allow-{name} %[var({variable})] if allowed {{ var({variable}) -m found }}"
        elif listed:
            yield f"{set_header}-allow-{name} {quoting.literal(', '.join(listed))} if allowed preflight"
    yield f"{set_header}-max-age {quoting.number(cors.max_age_seconds, 0, _INT_MAX)} if allowed preflight"


def literal_path_lines(match: Match) -> Iterator[str]:
    """Yield the lines that reject a request that another proxy might have given to a different rule."""
    method = "str" if match.path_type == "Exact" else "beg"
    yield answer(400, f" unless {{ path -m {method} -- {quoting.word(match.path)} }}")
    yield answer(400, f" if {{ var({SENT_PATH}),concat(/) -m sub /./ /../ }}")


def path_lines(change: PathChange, match: Match) -> Iterator[str]:
    if change.kind == "Strip":
        yield answer(400, f" unless {{ path -m beg -- {quoting.word(change.value)} }}")
        yield f"{REQUEST} set-path /%[path,bytes({len(change.value.encode())})]"
        yield f"{REQUEST} replace-path '^//+(.*)' '/\\1'"
        yield answer(400, " if { path,url_dec,concat(/) -m beg /./ /../ }")  # the prefix has ended inside a segment
        return
    if change.kind == "Full":
        yield f"{REQUEST} set-path {quoting.new_path(change.value or '/')}"
        return
    if change.kind == "Regex":
        pattern, new = quoting.regex(match.path), quoting.new_path(change.value, groups=True)
        accepted = regex_budget.patterns(match.path)  # the replacement repeats a match that stayed within the budget
    else:
        segments = len(list(filter(None, match.path.split("/"))))
        pattern = f"'^(?:/+[^/]+){{{quoting.number(segments, 0, 256)}}}(/.*)?$'"
        kept = change.value.rstrip("/")
        new = quoting.new_path(kept, rest="\\1") if kept else "'/\\1'"
        accepted = pattern = pattern if kept else pattern.replace("(/.*)?", "(?:/+(.*))?")
    # The rule matched the decoded path. Reject a path that matches only when decoded, since it cannot be rewritten.
    yield answer(400, f" unless {{ path -m reg {accepted} }}")
    yield f"{REQUEST} replace-path {pattern} {new}"
    if change.kind == "Regex":  # a captured group may start with a slash
        yield f"{REQUEST} replace-path '^//+(.*)' '/\\1'"


def https_redirect_lines(port: int) -> Iterator[str]:
    """Yield the lines that redirect a client to HTTPS unless it already uses HTTPS, here or at a trusted proxy."""
    redirect, is_plain = f"{REQUEST} redirect code 308 location", "{ req.hdr(x-forwarded-proto) -m str http }"
    yield answer(400, f" unless !{is_plain} || {HAS_VALID_HOST}")
    if port != WELL_KNOWN_PORTS["https"]:  # the client of a trusted proxy does not connect to our ports
        location = f"'https://{_REQUEST_HOST}:{quoting.number(port, 1, 65535)}%[pathq]'"
        yield f"{redirect} {location} if {is_plain} !{_IS_FORWARDED}"
    yield f"{redirect} 'https://{_REQUEST_HOST}%[pathq]' if {is_plain}"


def redirect_lines(redirect: Redirect, match: Match, listener: Listener) -> Iterator[str]:
    if redirect.status not in REDIRECT_STATUSES:
        raise quoting.InvalidProxyValue(redirect.status, "is not a redirect status")
    if "host" in redirect.location or not (redirect.location or redirect.host):
        yield answer(400, f" unless {HAS_VALID_HOST}")
    if redirect.location:
        yield f"{REQUEST} redirect location {quoting.template(redirect.location)} code {redirect.status}"
        return
    scheme = quoting.scheme(redirect.scheme or ("http" if listener.protocol == "HTTP" else "https"))
    port = redirect.port or (WELL_KNOWN_PORTS[scheme] if redirect.scheme else listener.public_port or listener.port)
    port_suffix = "" if port == WELL_KNOWN_PORTS[scheme] else f":{quoting.number(port, 1, 65535)}"
    host = quoting.host(redirect.host) if redirect.host else _REQUEST_HOST
    if redirect.path is not None:
        yield from path_lines(redirect.path, match)
    if not redirect.scheme and not redirect.port:
        location = f"'%[var({FORWARDED_SCHEME})]://{host}%[pathq]'"
        yield f"{REQUEST} redirect location {location} code {redirect.status} if {_IS_FORWARDED}"
    yield f"{REQUEST} redirect location '{scheme}://{host}{port_suffix}%[pathq]' code {redirect.status}"
