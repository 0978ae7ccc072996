"""Parse ingress-nginx annotations. Pure.

An annotation that cannot be applied is reported in an event. If it restricts access, the Ingress fails closed instead
of being served without the restriction.

Source: ingress-nginx's documentation, "Annotations".
"""

from __future__ import annotations

import re

import msgspec

from orchestr8.api.core.configuration import Secret
from orchestr8.api.network.ingress import OLD_CLASS, Ingress
from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.checks import rule_problem
from orchestr8.master.ingress.proxy.haproxy import HEADER_BYTES_MAX
from orchestr8.master.ingress.routes.certificates import authorities_problem
from orchestr8.master.ingress.routes.model import (
    AccessRules,
    BasicAuth,
    ClientCertificates,
    Cors,
    Rule,
    SessionCookie,
    Timeouts,
)
from orchestr8.store.view import View

PREFIX = "nginx.ingress.kubernetes.io/"
_NGINX_CLASS = "nginx"
_MIDDLEWARES = "traefik.ingress.kubernetes.io/router.middlewares"  # reported because middlewares may restrict access
_SECRETS = ("auth-secret", "auth-tls-secret")
_NETWORKS = ("whitelist-source-range", "allowlist-source-range", "denylist-source-range")
_EXTERNAL_AUTH = ("auth-url", "auth-tls-match-cn")
_ACCESS_CONTROL = (*_SECRETS, *_NETWORKS, *_EXTERNAL_AUTH, "auth-type")
_PROTOCOLS = ("HTTP", "AUTO_HTTP", "HTTPS", "GRPC", "GRPCS")
_UNITS = {"": 1, "k": 2**10, "m": 2**20, "g": 2**30}
_FIXED_SETTINGS = {
    "proxy-request-buffering": "off",
    "proxy-buffering": "off",
    "proxy-http-version": "1.1",
    "service-upstream": "true",
}
_CORS_METHODS = "GET, PUT, POST, DELETE, PATCH, OPTIONS"
_CORS_HEADERS = (
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"
)
_USERS_MAX = 1000
_CORS_SECONDS = 20 * 24 * 3600


class Annotated(msgspec.Struct, frozen=True, kw_only=True):
    """The parsed annotations of one Ingress.

    ``rule`` holds the filters for all its paths. ``closed`` explains why no path may be served. ``ignored`` holds
    messages about annotations that have no effect.
    """

    rule: Rule = Rule()
    regex: bool = False
    rewrite_target: str = ""
    redirect_with_tls: bool = False
    redirect_always: bool = False
    protocol: str = ""
    passthrough: bool = False
    client_certificates: ClientCertificates | None = None
    closed: str = ""
    ignored: tuple[str, ...] = ()


def is_guarded(ingress: Ingress) -> bool:
    return any(PREFIX + name in ingress.metadata.annotations for name in _ACCESS_CONTROL)


def dials_pods(ingress: Ingress) -> bool:
    return PREFIX + "affinity" in ingress.metadata.annotations


def secret_names(ingress: Ingress) -> list[str]:
    return [ingress.metadata.annotations.get(PREFIX + name, "").strip().rpartition("/")[2] for name in _SECRETS]


def annotated(view: View, ingress: Ingress) -> Annotated:
    reader = _AnnotationReader(view, ingress)
    is_nginx = (ingress.spec.ingress_class_name or ingress.metadata.annotations.get(OLD_CLASS)) == _NGINX_CLASS
    if _MIDDLEWARES in ingress.metadata.annotations:
        reader.ignored.append(f"annotation {_MIDDLEWARES} has no effect: the proxy is not Traefik")
    if not reader.unread:
        return Annotated(redirect_with_tls=is_nginx, ignored=tuple(reader.ignored))
    idle_timeouts = [reader.number(f"proxy-{direction}-timeout", "s") for direction in ("read", "send")]
    rule = Rule(
        access=_access(reader),
        cors=_cors(reader),
        session=_session(reader),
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
    for name in _EXTERNAL_AUTH:
        if reader.text(name):
            reader.close(name, "the proxy does not support it")
    target = reader.text("rewrite-target")
    if re.search(r"\?|://|\$(?![1-9])", target):
        reader.close("rewrite-target", "it must be a path, with no variables other than $1 to $9")
    parsed = Annotated(
        rule=rule,
        regex=reader.flag("use-regex") or bool(target),
        rewrite_target=target,
        redirect_with_tls=reader.flag("ssl-redirect", default=is_nginx),
        redirect_always=reader.flag("force-ssl-redirect"),
        protocol=reader.choice("backend-protocol", *_PROTOCOLS),
        passthrough=reader.flag("ssl-passthrough"),
        client_certificates=_client_certificates(reader),
    )
    if parsed.passthrough and (rule.access.basic_auth or parsed.client_certificates):
        reader.close(
            "ssl-passthrough",
            "the proxy cannot require a password or client certificate on TLS passthrough connections",
        )
    for name in sorted(reader.unread):
        reader.ignore(name, "the proxy is not nginx" if name.endswith("-snippet") else "the proxy has no equivalent")
    return msgspec.structs.replace(parsed, closed=reader.closed, ignored=tuple(dict.fromkeys(reader.ignored)))


class _AnnotationReader:
    """Reader for the annotations of one Ingress, by short name. It collects the errors that it finds."""

    def __init__(self, view: View, ingress: Ingress) -> None:
        self._view = view
        self.namespace, self.name = ingress.metadata.namespace, ingress.metadata.name
        annotations = ingress.metadata.annotations.items()
        self.unread = {name.removeprefix(PREFIX): text for name, text in annotations if name.startswith(PREFIX)}
        self.ignored: list[str] = []
        self.closed = ""

    def ignore(self, name: str, reason: str) -> None:
        self.ignored.append(f"annotation {PREFIX}{name} has no effect: {reason}")

    def close(self, name: str, reason: str) -> None:
        self.closed = self.closed or (
            f"annotation {PREFIX}{name} cannot be enforced, so all requests get a 503 response: {reason}"
        )

    def discard(self, *prefixes: str) -> None:
        """Silently discard the annotations of a disabled feature, as nginx does."""
        self.unread = {name: text for name, text in self.unread.items() if not name.startswith(prefixes)}

    def text(self, name: str, default: str = "") -> str:
        return self.unread.pop(name, "").strip() or default

    def items(self, name: str, default: str = "") -> tuple[str, ...]:
        return tuple(filter(None, (each.strip() for each in self.text(name, default).split(","))))

    def choice(self, name: str, *choices: str) -> str:
        text = self.text(name)
        chosen = text and next((each for each in choices if each.lower() == text.lower()), "")
        if text and not chosen:
            self.ignore(name, f"it must be {' or '.join(choices)}")
        return chosen

    def flag(self, name: str, *, default: bool = False) -> bool:
        return {"true": True, "false": False, "": default}[self.choice(name, "true", "false")]

    def number(self, name: str, unit: str = "") -> int | None:
        text = self.text(name).removesuffix(unit)
        if re.fullmatch("[0-9]{1,8}", text):
            return int(text)
        if text:
            self.ignore(name, "it must be an integer of at most 8 digits")
        return None

    def size(self, name: str) -> int | None:
        text = self.text(name)
        if found := re.fullmatch("([0-9]{1,15})([kmg]?)", text.lower()):
            return min(int(found[1]) * _UNITS[found[2]], 2**62)
        if text:
            self.ignore(name, "it must be a size such as 8m")
        return None

    def secret(self, name: str) -> dict[str, bytes]:
        """Return the data of the Secret that the annotation names. If there is none, the Ingress fails closed."""
        namespace, _, secret_name = self.text(name).rpartition("/")
        secret = self._view.get(Secret, self.namespace, secret_name) if namespace in ("", self.namespace) else None
        if secret is None:
            self.close(name, f"it must name a Secret that exists in the namespace {self.namespace}")
        return secret.data if secret is not None else {}


def _upstream_host(reader: _AnnotationReader) -> str:
    text = reader.text("upstream-vhost")
    try:
        return text and quoting.host(text)
    except quoting.InvalidProxyValue as error:
        reader.ignore("upstream-vhost", str(error))
        return ""


def _access(reader: _AnnotationReader) -> AccessRules:
    networks = []
    for name in _NETWORKS:
        try:
            networks.append(tuple(map(quoting.network, reader.items(name))))
        except quoting.InvalidProxyValue as error:
            reader.close(name, str(error))
            networks.append(())
    rate = reader.number("limit-rps") or None
    return AccessRules(
        allowed=networks[1] or networks[0],
        denied=networks[2],
        basic_auth=_basic_auth(reader),
        body_bytes_max=reader.size("proxy-body-size") or None,
        requests_per_second=rate,
        counter=f"{reader.namespace}/{reader.name}" if rate else "",
    )


def _basic_auth(reader: _AnnotationReader) -> BasicAuth | None:
    kind = reader.text("auth-type")
    if not kind:
        return None
    if kind.lower() != "basic":
        reader.close("auth-type", "it must be basic")
    data = {name: value.decode("utf-8-sig", "replace") for name, value in reader.secret("auth-secret").items()}
    is_map = reader.choice("auth-secret-type", "auth-file", "auth-map") == "auth-map"
    lines = [f"{name}:{hashed}" for name, hashed in data.items()] if is_map else data.get("auth", "").splitlines()
    users, reason = [], "the Secret's auth key must contain lines in the format of htpasswd -B"
    for name, _, hashed in (line.strip().partition(":") for line in lines if line.strip()[:1] not in ("", "#")):
        try:
            quoting.word(name)
            quoting.password_hash(hashed)
        except quoting.InvalidProxyValue as error:
            reason = str(error)
            reader.ignore("auth-secret", f"one of its users cannot log in: {reason}")
        else:
            users.append((name, hashed))
    if not 0 < len(users) <= _USERS_MAX:
        reader.close("auth-secret", f"at most {_USERS_MAX} users are supported" if users else reason)
    return BasicAuth(realm=reader.text("auth-realm"), users=tuple(users[:_USERS_MAX]))


def _client_certificates(reader: _AnnotationReader) -> ClientCertificates | None:
    if "auth-tls-secret" not in reader.unread:
        return None
    pem = reader.secret("auth-tls-secret").get("ca.crt", b"").decode(errors="replace")
    if reader.choice("auth-tls-verify-client", "on", "off") == "off":
        return None
    if problem := authorities_problem(pem):
        reader.close("auth-tls-secret", f"the Secret's ca.crt {problem}")
    return ClientCertificates(authorities=pem)


def _cors(reader: _AnnotationReader) -> Cors | None:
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


def _session(reader: _AnnotationReader) -> SessionCookie | None:
    if reader.text("session-cookie-hash"):
        reader.ignore("session-cookie-hash", "the cookie always uses SHA-256")
    if not reader.choice("affinity", "cookie"):
        reader.discard("session-cookie-", "affinity-mode")
        return None
    # in both modes a client sticks to its pod while the pod exists
    reader.choice("affinity-mode", "balanced", "persistent")
    ages = reader.number("session-cookie-max-age"), reader.number("session-cookie-expires")
    return SessionCookie(
        cookie=reader.text("session-cookie-name", "INGRESSCOOKIE"),
        max_age_seconds=ages[0] or ages[1] or None,
        path=reader.text("session-cookie-path", "/"),
    )
