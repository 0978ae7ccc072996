"""Serve non-resource paths: health, metrics, discovery and OpenID documents."""

from __future__ import annotations

from orchestr8.errors import NotFound, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.authentication import ANONYMOUS
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.discovery import discover
from orchestr8.master.apiserver.messages import TEXT, AnyResponse, Request, Response, json_response
from orchestr8.master.apiserver.metrics_endpoint import MetricsEndpoint
from orchestr8.master.apiserver.own_routes import path_attributes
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
        attributes = path_attributes(request)
        authorization.check(identity, attributes, self._deps.store.view())
        if attributes.verb != "get":
            raise NotFound(NO_SUCH_RESOURCE)
        match [part for part in request.path.split("/") if part]:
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
            case []:
                return json_response({"paths": list(_PATHS)})
        discovery = await discover(request, self._catalog.served(self._deps.store.view()))
        if discovery is None:
            raise NotFound(NO_SUCH_RESOURCE)
        return discovery
