"""Read the annotations that Ingresses bring from ingress-nginx. Pure.

One that cannot have its effect is named to the Ingress's owner. If it was to keep somebody out, the Ingress is closed
rather than served to all.

Source: ingress-nginx's documentation, "Annotations".
"""

from __future__ import annotations

import re

import msgspec

from orchestr8.api.config import Secret
from orchestr8.api.network.ingress import OLD_CLASS, Ingress
from orchestr8.master.controllers.proxy import quoting
from orchestr8.master.controllers.proxy.checks import rule_problem
from orchestr8.master.controllers.proxy.haproxy import HEADER_BYTES_MAX
from orchestr8.master.controllers.routes.certificates import authorities_problem
from orchestr8.master.controllers.routes.model import (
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
_MIDDLEWARES = "traefik.ingress.kubernetes.io/router.middlewares"  # they may have kept somebody out
_SECRETS = ("auth-secret", "auth-tls-secret")
_NETWORKS = ("whitelist-source-range", "allowlist-source-range", "denylist-source-range")
_OUTSIDE_AUTH = ("auth-url", "auth-tls-match-cn")
_GUARDS = (*_SECRETS, *_NETWORKS, *_OUTSIDE_AUTH, "auth-type")
_PROTOCOLS = ("HTTP", "AUTO_HTTP", "HTTPS", "GRPC", "GRPCS")
_UNITS = {"": 1, "k": 2**10, "m": 2**20, "g": 2**30}
_ALWAYS_SO = {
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
    """Holds what the annotations of one Ingress ask for.

    ``rule``: the filters of all its paths. ``closed``: why none of them may be served. ``ignored``: what has no effect.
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
    return any(PREFIX + name in ingress.metadata.annotations for name in _GUARDS)


def dials_pods(ingress: Ingress) -> bool:
    return PREFIX + "affinity" in ingress.metadata.annotations


def secret_names(ingress: Ingress) -> list[str]:
    return [ingress.metadata.annotations.get(PREFIX + name, "").strip().rpartition("/")[2] for name in _SECRETS]


def annotated(view: View, ingress: Ingress) -> Annotated:
    given = _Given(view, ingress)
    is_nginx = (ingress.spec.ingress_class_name or ingress.metadata.annotations.get(OLD_CLASS)) == _NGINX_CLASS
    if _MIDDLEWARES in ingress.metadata.annotations:
        given.ignored.append(f"annotation {_MIDDLEWARES} has no effect: the proxy is not Traefik")
    if not given.unread:
        return Annotated(redirect_with_tls=is_nginx, ignored=tuple(given.ignored))
    silences = [given.number(f"proxy-{way}-timeout", "s") for way in ("read", "send")]
    rule = Rule(
        access=_access(given),
        cors=_cors(given),
        session=_session(given),
        rewrite_host=_upstream_host(given),
        timeouts=Timeouts(
            connect_seconds=given.number("proxy-connect-timeout", "s"),
            silence_seconds=max((each for each in silences if each is not None), default=None),
        ),
    )
    if wrong := rule_problem(rule):
        given.closed = given.closed or f"its annotations cannot be served: {wrong}"
    if (given.size("proxy-buffer-size") or 0) > HEADER_BYTES_MAX:
        given.ignore("proxy-buffer-size", f"headers may have {HEADER_BYTES_MAX // 1024}k")
    for name, value in _ALWAYS_SO.items():
        given.choice(name, value)
    for name in _OUTSIDE_AUTH:
        if given.text(name):
            given.close(name, "the proxy cannot do that")
    target = given.text("rewrite-target")
    if re.search(r"\?|://|\$(?![1-9])", target):
        given.close("rewrite-target", "it must be a path, with no variable but $1 to $9")
    read = Annotated(
        rule=rule,
        regex=given.flag("use-regex") or bool(target),
        rewrite_target=target,
        redirect_with_tls=given.flag("ssl-redirect", default=is_nginx),
        redirect_always=given.flag("force-ssl-redirect"),
        protocol=given.choice("backend-protocol", *_PROTOCOLS),
        passthrough=given.flag("ssl-passthrough"),
        client_certificates=_client_certificates(given),
    )
    if read.passthrough and (rule.access.basic_auth or read.client_certificates):
        given.close("ssl-passthrough", "the proxy cannot ask for a password or certificate in TLS that it passes on")
    for name in sorted(given.unread):
        given.ignore(name, "the proxy is not nginx" if name.endswith("-snippet") else "the proxy has nothing like it")
    return msgspec.structs.replace(read, closed=given.closed, ignored=tuple(dict.fromkeys(given.ignored)))


class _Given:
    """Hands out the annotations of one Ingress by their short names, and collects what is wrong with them."""

    def __init__(self, view: View, ingress: Ingress) -> None:
        self._view = view
        self.namespace, self.name = ingress.metadata.namespace, ingress.metadata.name
        annotations = ingress.metadata.annotations.items()
        self.unread = {name.removeprefix(PREFIX): text for name, text in annotations if name.startswith(PREFIX)}
        self.ignored: list[str] = []
        self.closed = ""

    def ignore(self, name: str, why: str) -> None:
        self.ignored.append(f"annotation {PREFIX}{name} has no effect: {why}")

    def close(self, name: str, why: str) -> None:
        self.closed = self.closed or f"annotation {PREFIX}{name} cannot be obeyed, so all is answered with 503: {why}"

    def pass_over(self, *beginnings: str) -> None:
        """Forget the details of what is switched off, as nginx does."""
        self.unread = {name: text for name, text in self.unread.items() if not name.startswith(beginnings)}

    def text(self, name: str, default: str = "") -> str:
        return self.unread.pop(name, "").strip() or default

    def items(self, name: str, default: str = "") -> tuple[str, ...]:
        return tuple(filter(None, (each.strip() for each in self.text(name, default).split(","))))

    def choice(self, name: str, *choices: str) -> str:
        text = self.text(name)
        chosen = text and next((each for each in choices if each.lower() == text.lower()), "")
        if text and not chosen:
            self.ignore(name, f"it can only be {' or '.join(choices)}")
        return chosen

    def flag(self, name: str, *, default: bool = False) -> bool:
        return {"true": True, "false": False, "": default}[self.choice(name, "true", "false")]

    def number(self, name: str, unit: str = "") -> int | None:
        text = self.text(name).removesuffix(unit)
        if re.fullmatch("[0-9]{1,8}", text):
            return int(text)
        if text:
            self.ignore(name, "it must be a whole number of at most 8 digits")
        return None

    def size(self, name: str) -> int | None:
        text = self.text(name)
        if found := re.fullmatch("([0-9]{1,15})([kmg]?)", text.lower()):
            return min(int(found[1]) * _UNITS[found[2]], 2**62)
        if text:
            self.ignore(name, "it must be a size such as 8m")
        return None

    def secret(self, name: str) -> dict[str, bytes]:
        """Return the data of the Secret that is named; without any the Ingress is closed."""
        namespace, _, secret_name = self.text(name).rpartition("/")
        secret = self._view.get(Secret, self.namespace, secret_name) if namespace in ("", self.namespace) else None
        if secret is None:
            self.close(name, f"it must name a Secret that exists in the namespace {self.namespace}")
        return secret.data if secret is not None else {}


def _upstream_host(given: _Given) -> str:
    text = given.text("upstream-vhost")
    try:
        return text and quoting.host(text)
    except quoting.Unfit as error:
        given.ignore("upstream-vhost", str(error))
        return ""


def _access(given: _Given) -> AccessRules:
    networks = []
    for name in _NETWORKS:
        try:
            networks.append(tuple(map(quoting.network, given.items(name))))
        except quoting.Unfit as error:
            given.close(name, str(error))
            networks.append(())
    rate = given.number("limit-rps") or None
    return AccessRules(
        allowed=networks[1] or networks[0],
        denied=networks[2],
        basic_auth=_basic_auth(given),
        body_bytes_max=given.size("proxy-body-size") or None,
        requests_per_second=rate,
        counter=f"{given.namespace}/{given.name}" if rate else "",
    )


def _basic_auth(given: _Given) -> BasicAuth | None:
    kind = given.text("auth-type")
    if not kind:
        return None
    if kind.lower() != "basic":
        given.close("auth-type", "it can only be basic")
    data = {name: value.decode("utf-8-sig", "replace") for name, value in given.secret("auth-secret").items()}
    is_map = given.choice("auth-secret-type", "auth-file", "auth-map") == "auth-map"
    lines = [f"{name}:{hashed}" for name, hashed in data.items()] if is_map else data.get("auth", "").splitlines()
    users, why = [], "the Secret's entry auth must hold lines as htpasswd -B writes them"
    for name, _, hashed in (line.strip().partition(":") for line in lines if line.strip()[:1] not in ("", "#")):
        try:
            quoting.word(name)
            quoting.password_hash(hashed)
        except quoting.Unfit as error:
            why = str(error)
            given.ignore("auth-secret", f"one of its users cannot log in: {why}")
        else:
            users.append((name, hashed))
    if not 0 < len(users) <= _USERS_MAX:
        given.close("auth-secret", f"it may have {_USERS_MAX} users" if users else why)
    return BasicAuth(realm=given.text("auth-realm"), users=tuple(users[:_USERS_MAX]))


def _client_certificates(given: _Given) -> ClientCertificates | None:
    if "auth-tls-secret" not in given.unread:
        return None
    pem = given.secret("auth-tls-secret").get("ca.crt", b"").decode(errors="replace")
    if given.choice("auth-tls-verify-client", "on", "off") == "off":
        return None
    if wrong := authorities_problem(pem):
        given.close("auth-tls-secret", f"the Secret's entry ca.crt {wrong}")
    return ClientCertificates(authorities=pem)


def _cors(given: _Given) -> Cors | None:
    if not given.flag("enable-cors"):
        given.pass_over("cors-")
        return None
    origins, seconds = given.items("cors-allow-origin", "*"), given.number("cors-max-age")
    return Cors(
        origins=origins,
        methods=given.items("cors-allow-methods", _CORS_METHODS),
        headers=given.items("cors-allow-headers", _CORS_HEADERS),
        expose=given.items("cors-expose-headers"),
        # nginx answers with the star itself, for which browsers send no credentials.
        credentials=given.flag("cors-allow-credentials", default=True) and "*" not in origins,
        max_age_seconds=_CORS_SECONDS if seconds is None else seconds,
    )


def _session(given: _Given) -> SessionCookie | None:
    if given.text("session-cookie-hash"):
        given.ignore("session-cookie-hash", "the cookie is always made by SHA-256")
    if not given.choice("affinity", "cookie"):
        given.pass_over("session-cookie-", "affinity-mode")
        return None
    given.choice("affinity-mode", "balanced", "persistent")  # a client stays as long as its pod does, in both
    ages = given.number("session-cookie-max-age"), given.number("session-cookie-expires")
    return SessionCookie(
        cookie=given.text("session-cookie-name", "INGRESSCOOKIE"),
        max_age_seconds=ages[0] or ages[1] or None,
        path=given.text("session-cookie-path", "/"),
    )
