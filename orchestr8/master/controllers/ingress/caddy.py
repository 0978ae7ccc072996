"""Serve Ingresses by Caddy (2.6 and later) on nodes that lack the package haproxy. Pure.

It knows hosts, paths and certificates, but none of ingress-nginx's annotations. Paths are matched by regular
expressions because Caddy's own path matcher does not tell upper case from lower.

Source: Caddy's documentation, "JSON Config Structure".
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from orchestr8.api.cluster.ingress_settings import CADDY_IMAGE, HTTPS_PORT
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.pods.pod import Container, EnvVar, Pod
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.ingress import nginx, routing
from orchestr8.master.controllers.proxy.frontends import CHALLENGE_PATH
from orchestr8.master.controllers.proxy.pods import ProxySet, proxy_pod
from orchestr8.master.controllers.routes import order
from orchestr8.master.controllers.routes.backends import routes_of
from orchestr8.master.controllers.routes.model import Listener, Match, Rule
from orchestr8.store.view import View

_ADMIN = "unix//run/caddy/admin.sock"
_SPECIAL = frozenset(r"\.+*?()|[]{}^$")
_TRY_SECONDS = "3s"  # a pod that is just going is left for another one
_NOBODY = "nobody"  # tag of no certificate: a handshake fails rather than show somebody else's
_GRACE_SECONDS = "10s"  # for requests under way when the configuration changes

Route = dict[str, Any]


def caddy_pod(which: ProxySet, node: str) -> Pod:
    container = Container(
        name="caddy",
        image=CADDY_IMAGE,
        command=("/usr/bin/caddy", "run", "--config", f"/config/{names.CADDY_KEY}", "--watch"),
        env=(EnvVar(name="HOME", value="/data"), EnvVar(name="XDG_DATA_HOME", value="/data")),
    )
    return proxy_pod(which, node, container, names.CADDY_CONFIG, [CADDY_IMAGE, *(port for _, port in which.ports)])


def config(view: View, *, beside_haproxy: bool) -> dict[str, Any]:
    """Return the whole configuration.

    ``beside_haproxy``: other nodes ask for passwords and the like, so this one must not serve those Ingresses to all.
    """

    def annotated(ingress: Ingress) -> nginx.Annotated:
        return nginx.Annotated(closed="guarded" if beside_haproxy and nginx.is_guarded(ingress) else "")

    wanted = routing.routes_by(view, annotated)
    listeners = sorted(wanted.listeners, key=_specific_first)
    plain, secure = ([each for each in listeners if each.protocol == protocol] for protocol in ("HTTP", "HTTPS"))
    challenges = [_challenge(token, answer) for token, answer in routes_of(view, ()).challenges]
    servers: dict[str, Any] = {"http": _server(plain, challenges)}
    tls: dict[str, Any] = {}
    if wanted.certificates:
        servers["https"] = {**_server(secure, []), "tls_connection_policies": _policies(secure)}
        pairs = [{"certificate": each.chain, "key": each.key, "tags": [each.secret]} for each in wanted.certificates]
        tls = {"tls": {"certificates": {"load_pem": pairs}}}
    return {
        "admin": {"listen": _ADMIN, "config": {"persist": False}},
        # At INFO each reload is logged, by which status knows that a refusal is over.
        "logging": {"logs": {"default": {"level": "INFO"}}},
        "apps": {"http": {"grace_period": _GRACE_SECONDS, "servers": servers}, **tls},
    }


def _specific_first(listener: Listener) -> tuple[bool, bool]:
    return not listener.host.name, listener.host.one_label


def _policies(listeners: list[Listener]) -> list[dict[str, Any]]:
    groups: dict[tuple[tuple[bool, bool], tuple[str, ...]], list[str]] = defaultdict(list)
    for listener in listeners:
        secrets = tuple(each.secret for each in listener.certificates) or (_NOBODY,)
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
        "automatic_https": {"disable": True},  # certificates are the cluster's business: all nodes have the same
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
    """Escape text for Go's regular expressions, which know fewer escapes than Python's."""
    return "".join(f"\\{char}" if char in _SPECIAL else char for char in text)


def _handler(rule: Rule) -> Route:
    if rule.redirect is not None:
        shown = "" if rule.redirect.port == HTTPS_PORT else f":{rule.redirect.port}"
        location = f"https://{{http.request.host}}{shown}{{http.request.uri}}"
        return {"handler": "static_response", "status_code": 308, "headers": {"Location": [location]}}
    (backend,) = rule.backends
    if backend.problem:
        return _static_response(503, "this service is not available at the moment\n")
    places = [backend.external] if backend.external is not None else backend.addresses
    handler: Route = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": f"[{host}]:{port}" if ":" in host else f"{host}:{port}"} for host, port in places],
        "load_balancing": {"try_duration": _TRY_SECONDS, "try_interval": "100ms"},
    }
    if backend.tls is not None:
        handler["transport"] = {"protocol": "http", "tls": {"insecure_skip_verify": True}}
    elif backend.http2:
        handler["transport"] = {"protocol": "http", "versions": ["h2c", "2"]}
    return handler


def _static_response(status: int, text: str) -> Route:
    """Answer with ``text``, which must be ours: Caddy would expand what users write in braces."""
    headers = {"Content-Type": ["text/plain; charset=utf-8"]}
    return {"handler": "static_response", "status_code": status, "headers": headers, "body": text}


def _challenge(token: str, answer: str) -> Route:
    handle = [{"handler": "static_response", "status_code": 200, "body": answer}]
    return {"match": [{"path": [f"{CHALLENGE_PATH}{token}"]}], "handle": handle, "terminal": True}
