"""Translate the cluster's routes into Caddy's configuration (JSON, version 2.6 and later). Pure.

Paths are matched by regular expressions because Caddy's own path matcher does not tell upper case from lower.

Source: Caddy's documentation, "JSON Config Structure".
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from orchestr8.api.cluster.ingress_settings import HTTP_PORT, HTTPS_PORT, IngressSettings
from orchestr8.master.controllers.ingress.certificates import CertificateSelection
from orchestr8.master.controllers.ingress.routing import IngressRoutes, PathRoute, Upstream, VirtualHost

ADMIN = "unix//run/caddy/admin.sock"
CHALLENGE_PATH = "/.well-known/acme-challenge/"
_SPECIAL = frozenset(r"\.+*?()|[]{}^$")
_TRY_SECONDS = "3s"  # a pod that is just going is left for another one
_NOBODY = "nobody"  # tag of no certificate: a handshake fails rather than show somebody else's
_GRACE_SECONDS = "10s"  # for requests under way when the configuration changes

Route = dict[str, Any]


def config(wanted: IngressRoutes, settings: IngressSettings, challenges: Mapping[str, str]) -> dict[str, Any]:
    """Return the whole configuration.

    ``challenges``: token -> answer, of certificates that are being obtained.
    """
    plain = [_challenge(token, answer) for token, answer in sorted(challenges.items())]
    plain += [_redirect(site, settings) for site in wanted.virtual_hosts if site.redirect]
    routes = _routes(wanted)
    servers: dict[str, Any] = {"http": _server(settings.http_port or HTTP_PORT, [*plain, *routes])}
    tls: dict[str, Any] = {}
    if wanted.certificates:
        servers["https"] = {
            **_server(settings.https_port or HTTPS_PORT, routes),
            "tls_connection_policies": [_policy(shown) for shown in wanted.certificate_selections],
        }
        pairs = [{"certificate": each.chain, "key": each.key, "tags": [each.secret]} for each in wanted.certificates]
        tls = {"tls": {"certificates": {"load_pem": pairs}}}
    return {
        "admin": {"listen": ADMIN, "config": {"persist": False}},
        # At INFO each reload is logged, by which status knows that a refusal is over.
        "logging": {"logs": {"default": {"level": "INFO"}}},
        "apps": {"http": {"grace_period": _GRACE_SECONDS, "servers": servers}, **tls},
    }


def _policy(shown: CertificateSelection) -> dict[str, Any]:
    match = {"match": {"sni": list(shown.hosts)}} if shown.hosts else {}
    return {**match, "certificate_selection": {"any_tag": list(shown.secrets) or [_NOBODY]}}


def _server(port: int, routes: list[Route]) -> dict[str, Any]:
    return {
        "listen": [f":{port}"],
        "routes": routes,
        "protocols": ["h1", "h2"],
        "automatic_https": {"disable": True},  # certificates are the cluster's business: all nodes have the same
    }


def _routes(wanted: IngressRoutes) -> list[Route]:
    routes = [_site(site, wanted.default) for site in wanted.virtual_hosts]
    return [*routes, {"handle": [_fallback(wanted.default)]}]


def _site(site: VirtualHost, default: Upstream | None) -> Route:
    inner: list[Route] = [_path(path) for path in site.paths]
    inner.append({"handle": [_fallback(site.default or default)]})
    route: Route = {"handle": [{"handler": "subroute", "routes": inner}], "terminal": True}
    return {"match": [{"host": [site.host]}], **route} if site.host else route


def _path(path: PathRoute) -> Route:
    route: Route = {"handle": [_proxy(path.upstream)], "terminal": True}
    if not path.path and not path.exact:
        return route
    pattern = f"^{_quoted(path.path)}" + ("$" if path.exact else "(/.*)?$")
    return {"match": [{"path_regexp": {"pattern": pattern}}], **route}


def _quoted(text: str) -> str:
    """Escape text for Go's regular expressions, which know fewer escapes than Python's."""
    return "".join(f"\\{char}" if char in _SPECIAL else char for char in text)


def _proxy(upstream: Upstream) -> Route:
    if upstream.problem:
        return _static_response(503, "this service is not available at the moment\n")
    handler: Route = {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": dial} for dial in upstream.dials],
        "load_balancing": {"try_duration": _TRY_SECONDS, "try_interval": "100ms"},
    }
    if upstream.secure:  # who serves it is said by the Service; its pods' certificates are their own
        handler["transport"] = {"protocol": "http", "tls": {"insecure_skip_verify": True}}
    elif upstream.clear_http2:
        handler["transport"] = {"protocol": "http", "versions": ["h2c", "2"]}
    return handler


def _fallback(default: Upstream | None) -> Route:
    return _proxy(default) if default is not None else _static_response(404, "no Ingress matches this host and path\n")


def _static_response(status: int, text: str) -> Route:
    """Answer with ``text``, which must be ours: Caddy would expand what users write in braces."""
    headers = {"Content-Type": ["text/plain; charset=utf-8"]}
    return {"handler": "static_response", "status_code": status, "headers": headers, "body": text}


def _challenge(token: str, answer: str) -> Route:
    handle = [{"handler": "static_response", "status_code": 200, "body": answer}]
    return {"match": [{"path": [f"{CHALLENGE_PATH}{token}"]}], "handle": handle, "terminal": True}


def _redirect(site: VirtualHost, settings: IngressSettings) -> Route:
    port = settings.https_port or HTTPS_PORT
    shown = "" if port == HTTPS_PORT else f":{port}"
    location = f"https://{{http.request.host}}{shown}{{http.request.uri}}"
    handler = {"handler": "static_response", "status_code": 308, "headers": {"Location": [location]}}
    match = {"match": [{"host": [site.host]}]} if site.host else {}
    return {**match, "handle": [handler], "terminal": True}
