"""Serve Ingresses with Caddy (2.6 and later) on nodes without the haproxy package. Pure.

It supports hosts, paths and certificates, but no ingress-nginx annotations. Paths are matched with regular expressions
because Caddy's own path matcher is case-insensitive.

Source: Caddy's documentation, "JSON Config Structure".
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from orchestr8.api.cluster.ingress_settings import CADDY_IMAGE, HTTPS_PORT
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.pods.pod import Container, EnvVar, Pod
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.classic import nginx, routing
from orchestr8.master.ingress.proxy.frontends import CHALLENGE_PATH
from orchestr8.master.ingress.proxy.pods import ProxySet, proxy_pod
from orchestr8.master.ingress.routes import order
from orchestr8.master.ingress.routes.backends import routes_of
from orchestr8.master.ingress.routes.model import Listener, Match, Rule
from orchestr8.store.view import View

_ADMIN = "unix//run/caddy/admin.sock"
_SPECIAL = frozenset(r"\.+*?()|[]{}^$")
_TRY_SECONDS = "3s"  # how long to retry other pods if one is terminating
_NO_CERTIFICATE_TAG = "nobody"  # matches no certificate, so the handshake fails instead of presenting another host's
_GRACE_SECONDS = "10s"  # for in-flight requests during a configuration reload

Route = dict[str, Any]


def caddy_pod(proxy_set: ProxySet, node: str) -> Pod:
    container = Container(
        name="caddy",
        image=CADDY_IMAGE,
        command=("/usr/bin/caddy", "run", "--config", f"/config/{names.CADDY_KEY}", "--watch"),
        env=(EnvVar(name="HOME", value="/data"), EnvVar(name="XDG_DATA_HOME", value="/data")),
    )
    return proxy_pod(
        proxy_set, node, container, names.CADDY_CONFIG, [CADDY_IMAGE, *(port for _, port in proxy_set.ports)]
    )


def config(view: View, *, beside_haproxy: bool) -> dict[str, Any]:
    """Return the complete Caddy configuration.

    If ``beside_haproxy`` is set, other nodes enforce access control annotations, so Caddy must not serve those
    Ingresses unprotected.
    """

    def annotated(ingress: Ingress) -> nginx.Annotated:
        return nginx.Annotated(closed="guarded" if beside_haproxy and nginx.is_guarded(ingress) else "")

    desired = routing.routes_by(view, annotated)
    listeners = sorted(desired.listeners, key=_specific_first)
    plain, secure = ([each for each in listeners if each.protocol == protocol] for protocol in ("HTTP", "HTTPS"))
    challenges = [_challenge(token, response) for token, response in routes_of(view, ()).challenges]
    servers: dict[str, Any] = {"http": _server(plain, challenges)}
    tls: dict[str, Any] = {}
    if desired.certificates:
        servers["https"] = {**_server(secure, []), "tls_connection_policies": _policies(secure)}
        pairs = [{"certificate": each.chain, "key": each.key, "tags": [each.secret]} for each in desired.certificates]
        tls = {"tls": {"certificates": {"load_pem": pairs}}}
    return {
        "admin": {"listen": _ADMIN, "config": {"persist": False}},
        # INFO logs every reload, which is how the status learns that a rejected configuration has been fixed.
        "logging": {"logs": {"default": {"level": "INFO"}}},
        "apps": {"http": {"grace_period": _GRACE_SECONDS, "servers": servers}, **tls},
    }


def _specific_first(listener: Listener) -> tuple[bool, bool]:
    return not listener.host.name, listener.host.one_label


def _policies(listeners: list[Listener]) -> list[dict[str, Any]]:
    groups: dict[tuple[tuple[bool, bool], tuple[str, ...]], list[str]] = defaultdict(list)
    for listener in listeners:
        secrets = tuple(each.secret for each in listener.certificates) or (_NO_CERTIFICATE_TAG,)
        groups[_specific_first(listener), secrets].append(listener.host.name)
    return [
        {**({"match": {"sni": hosts}} if any(hosts) else {}), "certificate_selection": {"any_tag": list(secrets)}}
        for (_, secrets), hosts in groups.items()
    ]


def _server(listeners: list[Listener], first: list[Route]) -> dict[str, Any]:
    return {
        "listen": [f":{listeners[0].port}"],
        "routes": [*first, *map(_site, order.sites(order.by_host(listeners)))],
        "protocols": ["h1", "h2"],
        "automatic_https": {"disable": True},  # the cluster manages certificates, so all nodes have the same ones
    }


def _site(site: order.Site) -> Route:
    inner = [_path(match, rule) for match, rule in site.steps]
    if not inner or "match" in inner[-1]:
        inner.append({"handle": [_static_response(404, "no route matches this host and path\n")]})
    route: Route = {"handle": [{"handler": "subroute", "routes": inner}], "terminal": True}
    return {"match": [{"host": [site.host.name]}], **route} if site.host.name else route


def _path(match: Match, rule: Rule) -> Route:
    route: Route = {"handle": [_handler(rule)], "terminal": True}
    if match == Match():
        return route
    pattern = f"^{_quoted(match.path)}" + ("$" if match.path_type == "Exact" else "(/.*)?$")
    return {"match": [{"path_regexp": {"pattern": pattern}}], **route}


def _quoted(text: str) -> str:
    """Escape text for Go's regular expressions, which support fewer escapes than Python's."""
    return "".join(f"\\{char}" if char in _SPECIAL else char for char in text)


def _handler(rule: Rule) -> Route:
    if rule.redirect is not None:
        port_suffix = "" if rule.redirect.port == HTTPS_PORT else f":{rule.redirect.port}"
        location = f"https://{{http.request.host}}{port_suffix}{{http.request.uri}}"
        return {"handler": "static_response", "status_code": 308, "headers": {"Location": [location]}}
    (backend,) = rule.backends
    if backend.problem:
        return _static_response(503, "this service is not available at the moment\n")
    upstreams = [backend.external] if backend.external is not None else backend.addresses
    handler: Route = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": f"[{host}]:{port}" if ":" in host else f"{host}:{port}"} for host, port in upstreams],
        "load_balancing": {"try_duration": _TRY_SECONDS, "try_interval": "100ms"},
    }
    if backend.tls is not None:
        handler["transport"] = {"protocol": "http", "tls": {"insecure_skip_verify": True}}
    elif backend.http2:
        handler["transport"] = {"protocol": "http", "versions": ["h2c", "2"]}
    return handler


def _static_response(status: int, text: str) -> Route:
    """Respond with ``text``. It must not be user input, because Caddy expands placeholders in braces."""
    headers = {"Content-Type": ["text/plain; charset=utf-8"]}
    return {"handler": "static_response", "status_code": status, "headers": headers, "body": text}


def _challenge(token: str, response: str) -> Route:
    handle = [{"handler": "static_response", "status_code": 200, "body": response}]
    return {"match": [{"path": [f"{CHALLENGE_PATH}{token}"]}], "handle": handle, "terminal": True}
