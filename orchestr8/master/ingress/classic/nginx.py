"""Parse ingress-nginx annotations. Pure.

An annotation that cannot be applied is reported in an event. If it restricts access, the Ingress fails closed instead
of being served without the restriction. ``guards.py`` extends this to the annotations of other controllers.

Source: ingress-nginx's documentation, "Annotations".
"""

from __future__ import annotations

import re

import msgspec

from orchestr8.api.network.ingress import OLD_CLASS, Ingress
from orchestr8.applications.objects import HTTP_ONLY, LITERAL_PATHS, REUSE_CONNECTIONS, STRIP_PREFIX
from orchestr8.master.ingress.classic.annotation_reader import PREFIX, AnnotationReader
from orchestr8.master.ingress.classic.auth_annotations import read_forward_auth
from orchestr8.master.ingress.classic.canaries import read_canary
from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.checks import rule_problem
from orchestr8.master.ingress.proxy.filters import REDIRECT_STATUSES
from orchestr8.master.ingress.proxy.haproxy import HEADER_BYTES_MAX
from orchestr8.master.ingress.routes.certificates import authorities_problem
from orchestr8.master.ingress.routes.model import (
    AccessRules,
    BasicAuth,
    Canary,
    ClientCertificates,
    Cors,
    HeaderChanges,
    PathChange,
    Redirect,
    Rule,
    SessionCookie,
    Timeouts,
)
from orchestr8.store.view import View

_NGINX_CLASS = "nginx"
_NETWORKS = ("whitelist-source-range", "allowlist-source-range", "denylist-source-range")
_PROTOCOLS = ("HTTP", "AUTO_HTTP", "HTTPS", "GRPC", "GRPCS")
_FIXED_SETTINGS = {
    "proxy-request-buffering": "off",
    "proxy-buffering": "off",
    "proxy-http-version": "1.1",
    "service-upstream": "true",
    "session-cookie-change-on-failure": "true",
}
_CORS_METHODS = "GET, PUT, POST, DELETE, PATCH, OPTIONS"
_CORS_HEADERS = (
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"
)
_USERS_MAX = 1000
_CORS_SECONDS = 20 * 24 * 3600


class Annotated(msgspec.Struct, frozen=True, kw_only=True):
    """The parsed annotations of one Ingress.

    ``rule`` holds the filters for all its paths. ``closed`` explains why no path may be served. With ``closes_host``
    that includes the other Ingresses on its hosts. ``ignored`` holds messages about annotations that have no effect.
    ``for_traefik`` means that the Ingress was written for Traefik, where a Prefix can end inside a segment.
    """

    rule: Rule = Rule()
    canary: Canary | None = None
    regex: bool = False
    string_prefixes: bool = False
    literal_paths: bool = False
    for_traefik: bool = False
    app_root: str = ""
    rewrite_target: str = ""
    redirect_with_tls: bool = False
    redirect_always: bool = False
    protocol: str = ""
    passthrough: bool = False
    client_certificates: ClientCertificates | None = None
    closed: str = ""
    closes_host: bool = False
    ignored: tuple[str, ...] = ()

    @property
    def restrictions(self) -> tuple[object, ...]:
        """Return the settings that determine who has access. Empty if everyone has."""
        access = self.rule.access
        login = access.forward_auth and msgspec.structs.replace(access.forward_auth, ingress="")
        settings = (access.allowed, access.denied, access.basic_auth, login, self.client_certificates, self.closed)
        return settings if any(settings) else ()


def dials_pods(ingress: Ingress) -> bool:
    return any(PREFIX + name in ingress.metadata.annotations for name in ("affinity", "upstream-hash-by"))


def www_aliases(ingress: Ingress) -> dict[str, str]:
    """Return the hosts that from-to-www-redirect adds to the Ingress, each with the host that it redirects to."""
    if ingress.metadata.annotations.get(f"{PREFIX}from-to-www-redirect", "").strip().lower() != "true":
        return {}
    hosts = [rule.host.lower() for rule in ingress.spec.rules if rule.host and not rule.host.startswith("*")]
    aliases = {host.removeprefix("www.") if host.startswith("www.") else f"www.{host}": host for host in hosts}
    return {alias: host for alias, host in aliases.items() if alias not in hosts}


def annotated(view: View, ingress: Ingress) -> Annotated:
    reader = AnnotationReader(view, ingress)
    class_name = ingress.spec.ingress_class_name or ingress.metadata.annotations.get(OLD_CLASS, "")
    is_nginx, string_prefixes = class_name == _NGINX_CLASS, _NGINX_CLASS in class_name
    own = ingress.metadata.annotations
    plain = Annotated(
        rule=Rule(
            reuses_connections=own.get(REUSE_CONNECTIONS) != "false",
            http_only=own.get(HTTP_ONLY) == "true",
            rewrite_path=PathChange(kind="Strip", value=own[STRIP_PREFIX]) if own.get(STRIP_PREFIX) else None,
        ),
        redirect_with_tls=is_nginx,
        string_prefixes=string_prefixes,
        literal_paths=own.get(LITERAL_PATHS) == "true",
    )
    if not reader.unread:
        return plain
    prefix = reader.text("x-forwarded-prefix")
    idle_timeouts = [reader.number(f"proxy-{direction}-timeout", "s") for direction in ("read", "send")]
    rule = msgspec.structs.replace(
        plain.rule,
        request_headers=HeaderChanges(set=(("x-forwarded-prefix", prefix),) if prefix else ()),
        access=_access(reader, read_timeout=idle_timeouts[0]),
        cors=_cors(reader),
        session=_session(reader),
        hash_by=_hash_by(reader),
        redirect=_redirect(reader),
        rewrite_host=_upstream_host(reader),
        timeouts=Timeouts(
            connect_seconds=reader.number("proxy-connect-timeout", "s"),
            silence_seconds=max((each for each in idle_timeouts if each is not None), default=None),
        ),
    )
    if problem := rule_problem(rule):
        reader.closed = reader.closed or f"the annotations cannot be applied: {problem}"
    if (reader.size("proxy-buffer-size") or 0) > HEADER_BYTES_MAX:
        reader.ignore("proxy-buffer-size", f"headers are limited to {HEADER_BYTES_MAX // 1024}k")
    for name, value in _FIXED_SETTINGS.items():
        reader.choice(name, value)
    reader.flag("from-to-www-redirect")  # only validated here: see www_aliases
    target = reader.text("rewrite-target")
    if re.search(r"\?|://|\$(?![1-9])", target):
        reader.close("rewrite-target", "it must be a path, with no variables other than $1 to $9")
    paths = (path.path or "/" for each in ingress.spec.rules if each.http for path in each.http.paths)
    parsed = msgspec.structs.replace(
        plain,
        rule=rule,
        canary=read_canary(reader, ingress),
        for_traefik="traefik" in class_name or any(key.startswith("traefik.") for key in own),
        app_root=_app_root(reader),
        regex=reader.flag("use-regex") or any(target not in ("", path) for path in paths),
        rewrite_target=target,
        redirect_with_tls=reader.flag("ssl-redirect", default=is_nginx),
        redirect_always=reader.flag("force-ssl-redirect"),
        protocol=reader.choice("backend-protocol", *_PROTOCOLS),
        passthrough=reader.flag("ssl-passthrough"),
        client_certificates=_client_certificates(reader),
    )
    if parsed.passthrough and (rule.access.basic_auth or rule.access.forward_auth or parsed.client_certificates):
        reader.close(
            "ssl-passthrough", "the proxy cannot require a login or client certificate on TLS passthrough connections"
        )
    reader.report_unread()
    return msgspec.structs.replace(
        parsed, closed=reader.closed, closes_host=reader.closes_host, ignored=tuple(dict.fromkeys(reader.ignored))
    )


def _redirect(reader: AnnotationReader) -> Redirect | None:
    redirect = None
    for name, status in (("permanent-redirect", 301), ("temporal-redirect", 302)):  # the latter wins
        location, code = reader.text(name), reader.choice(f"{name}-code", *map(str, REDIRECT_STATUSES))
        if location and not re.fullmatch(r"(?:(?:https?|\$scheme)://|/)[!-~]*", location):
            reader.close(name, "it must be a URL that starts with http:// or https://")
        elif location:
            redirect = Redirect(status=int(code or status), location=location)
    return redirect


def _app_root(reader: AnnotationReader) -> str:
    path = reader.text("app-root")
    if path and not re.fullmatch(r"/(?![/\\])[!-#%-~]{1,2000}", path):
        reader.ignore("app-root", "it must be a path other than /, without variables")
        return ""
    return path


def _hash_by(reader: AnnotationReader) -> str:
    text = reader.text("upstream-hash-by")
    try:
        return text and quoting.template(text) and text
    except quoting.InvalidProxyValue as error:
        reader.ignore("upstream-hash-by", str(error))
        return ""


def _upstream_host(reader: AnnotationReader) -> str:
    text = reader.text("upstream-vhost")
    try:
        return text and quoting.host(text)
    except quoting.InvalidProxyValue as error:
        reader.ignore("upstream-vhost", str(error))
        return ""


def _access(reader: AnnotationReader, read_timeout: int | None) -> AccessRules:
    networks = []
    for name in _NETWORKS:
        is_present, entries = name in reader.unread, reader.text(name).replace(",", " ").split()
        if is_present and not entries:
            reader.close(name, "it must list at least one address")
        try:
            networks.append(tuple(map(quoting.network, entries)))
        except quoting.InvalidProxyValue as error:
            reader.close(name, str(error))
            networks.append(())
    if networks[0] and networks[1] and set(networks[0]) != set(networks[1]):
        reader.close(_NETWORKS[0], "the allowlist annotation has different addresses")
    rate = reader.number("limit-rps") or None
    return AccessRules(
        allowed=networks[1] or networks[0],
        denied=networks[2],
        basic_auth=_basic_auth(reader),
        forward_auth=read_forward_auth(reader, read_timeout),
        body_bytes_max=reader.size("proxy-body-size") or None,
        requests_per_second=rate,
        counter=f"{reader.namespace}/{reader.name}" if rate else "",
    )


def _basic_auth(reader: AnnotationReader) -> BasicAuth | None:
    # Some controllers need only the Secret.
    kind = reader.text("auth-type", "basic" if reader.unread.get("auth-secret") else "none").lower()
    if kind == "none":
        return None
    if kind not in ("basic", "basic-auth", "basicauth"):
        reader.close("auth-type", "it must be basic")
    data = {name: value.decode("utf-8-sig", "replace") for name, value in reader.secret("auth-secret").items()}
    layout = reader.choice("auth-secret-type", "auth-file", "auth-map")
    is_map = layout == "auth-map" if layout else "auth" not in data
    lines = [f"{name}:{hashed}" for name, hashed in data.items()] if is_map else data.get("auth", "").splitlines()
    users: dict[str, str] = {}
    reason = "the Secret's auth key must contain lines in the format of htpasswd"
    for name, _, hashed in (line.strip().partition(":") for line in lines if line.strip()[:1] not in ("", "#")):
        try:
            quoting.word(name)
            quoting.password_hash(hashed)
        except quoting.InvalidProxyValue as error:
            reason = str(error)
            reader.ignore("auth-secret", f"one of its users cannot log in: {reason}")
        else:
            users.setdefault(name, hashed)  # as in nginx, the first password counts
    if not 0 < len(users) <= _USERS_MAX:
        reader.close("auth-secret", f"at most {_USERS_MAX} users are supported" if users else reason)
    return BasicAuth(realm=reader.text("auth-realm"), users=tuple(users.items())[:_USERS_MAX])


def _client_certificates(reader: AnnotationReader) -> ClientCertificates | None:
    if "auth-tls-secret" not in reader.unread:
        return None
    data = reader.secret("auth-tls-secret")
    pem = data.get("ca.crt", b"").decode(errors="replace")
    if reader.choice("auth-tls-verify-client", "on", "off") == "off":
        return None
    if data.get("ca.crl"):
        reader.close("auth-tls-secret", "the Secret has a ca.crl, and the proxy would accept revoked certificates")
        reader.closes_host = True
    if problem := authorities_problem(pem):
        reader.close("auth-tls-secret", f"the Secret's ca.crt {problem}")
    return ClientCertificates(authorities=pem)


def _cors(reader: AnnotationReader) -> Cors | None:
    if not reader.flag("enable-cors"):
        reader.discard("cors-")
        return None
    origins, seconds = reader.items("cors-allow-origin", "*"), reader.number("cors-max-age")
    return Cors(
        origins=origins,
        methods=reader.items("cors-allow-methods", _CORS_METHODS),
        headers=reader.items("cors-allow-headers", _CORS_HEADERS),
        expose=reader.items("cors-expose-headers"),
        # nginx responds with a literal "*", for which browsers do not send credentials.
        credentials=reader.flag("cors-allow-credentials", default=True) and "*" not in origins,
        max_age_seconds=_CORS_SECONDS if seconds is None else seconds,
    )


def _session(reader: AnnotationReader) -> SessionCookie | None:
    if reader.text("session-cookie-hash"):
        reader.ignore("session-cookie-hash", "the cookie always uses SHA-256")
    if not reader.choice("affinity", "cookie"):
        reader.discard("session-cookie-", "affinity-mode")
        return None
    # in both modes a client sticks to its pod while the pod exists
    reader.choice("affinity-mode", "balanced", "persistent")
    ages = reader.number("session-cookie-max-age"), reader.number("session-cookie-expires")
    reader.choice("affinity-canary-behavior", "sticky")
    same_site = reader.choice("session-cookie-samesite", "None", "Lax", "Strict")
    return SessionCookie(
        cookie=reader.text("session-cookie-name", "INGRESSCOOKIE"),
        max_age_seconds=ages[0] or ages[1] or None,
        path=reader.text("session-cookie-path", "/"),
        domain=reader.text("session-cookie-domain"),
        same_site=same_site,
        secure=reader.flag("session-cookie-secure") or same_site == "None",  # browsers reject it otherwise
    )
