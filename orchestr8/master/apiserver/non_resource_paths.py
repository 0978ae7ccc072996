"""Serve non-resource paths: health, metrics, discovery, OpenID documents and orchestr8's own API."""

from __future__ import annotations

from orchestr8.api.access.rules import Attributes
from orchestr8.errors import NotFound, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.authentication import ANONYMOUS
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.discovery import discover
from orchestr8.master.apiserver.fairness.classify import BACKUPS_PATH
from orchestr8.master.apiserver.messages import TEXT, AnyResponse, Request, Response, json_response
from orchestr8.master.apiserver.metrics_endpoint import MetricsEndpoint
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.verbs.tokens import TokenHandler
from orchestr8.master.apiserver.verbs.watch import WatchHandler
from orchestr8.master.apiserver.versions.catalog import KindCatalog

_PATHS = (
    "/.well-known/openid-configuration",
    "/api",
    "/apis",
    "/healthz",
    "/livez",
    "/metrics",
    "/openapi/v3",
    "/openid/v1/jwks",
    "/orchestr8/v1/backups",
    "/orchestr8/v1/certificates",
    "/orchestr8/v1/masters",
    "/orchestr8/v1/problems",
    "/orchestr8/v1/status",
    "/orchestr8/v1/volumes",
    "/readyz",
    "/version",
)


class PathHandler:
    """Handler for non-resource paths. ``metrics`` also counts the responses to all other requests."""

    def __init__(self, deps: ApiDeps, catalog: KindCatalog, tokens: TokenHandler, watches: WatchHandler) -> None:
        self.metrics = MetricsEndpoint(deps)
        self._deps = deps
        self._catalog = catalog
        self._tokens = tokens
        self._watches = watches

    async def answer(self, request: Request, identity: Identity) -> AnyResponse:
        """Handle the request. Raises Forbidden, NotFound, or the errors of the individual path handlers."""
        attributes = Attributes(
            verb="get" if request.method in ("GET", "HEAD") else request.method.lower(), path=request.path
        )
        authorization.check(identity, attributes, self._deps.store.view())
        if request.path.startswith(BACKUPS_PATH) and self._deps.backups is not None:
            rest = [part for part in request.path.removeprefix(BACKUPS_PATH).split("/") if part]
            return await self._deps.backups.answer(request, rest, identity)
        parts = [part for part in request.path.split("/") if part]
        if parts[:2] == ["orchestr8", "v1"] and len(parts) > 2 and (route := self._deps.admin_routes.get(parts[2])):
            return await route(self._deps, request, parts[3:], identity)
        if parts[:3] == ["orchestr8", "v1", "upgrade"] and self._deps.upgrades is not None:
            return await self._deps.upgrades.answer(request, parts[3:], identity)
        if parts == ["orchestr8", "v1", "doctor"] and request.method == "POST" and self._deps.doctor_fn is not None:
            return json_response(await self._deps.doctor_fn())  # POST only, because viewers may GET every path here
        if parts[:3] == ["orchestr8", "v1", "certificates"] and self._deps.certificates is not None:
            return await self._deps.certificates.answer(request, parts[3:], identity)
        if attributes.verb != "get":
            raise NotFound(NO_SUCH_RESOURCE)
        match parts:
            case ["healthz" | "livez", *_]:
                return Response(body=b"ok", content_type=TEXT)
            case ["readyz", *_]:
                if reason := self._deps.ready_fn():
                    raise Unavailable("not ready: reason withheld" if identity.user == ANONYMOUS else reason)
                return Response(body=b"ok", content_type=TEXT)
            case [".well-known", "openid-configuration"]:
                return self._tokens.configuration()
            case ["openid", "v1", "jwks"]:
                return self._tokens.keys()
            case ["metrics"]:
                return await self.metrics.answer(request, self._watches.count)
            case ["orchestr8", "v1", "status"]:
                return json_response(await self._deps.status_fn())
            case []:
                return json_response({"paths": list(_PATHS)})
        discovery = await discover(request, self._catalog.served(self._deps.store.view()))
        if discovery is None:
            raise NotFound(NO_SUCH_RESOURCE)
        return discovery
