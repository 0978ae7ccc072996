"""Forward requests for aggregated groups to their servers, and add those groups to the discovery documents.

A request is authorized here before it is forwarded, and the server checks it again with a SubjectAccessReview.
Discovery documents are fetched on demand and cached briefly.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from shlex import quote

import trio

from orchestr8.api.cluster.api_services import AVAILABLE, APIService
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.aggregation.client import AGGREGATOR, ExtensionClient
from orchestr8.master.apiserver.aggregation.documents import RemoteVersion, by_preference, remote_version
from orchestr8.master.apiserver.aggregation.requests import attributes, remote_services
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.discovery import discover
from orchestr8.master.apiserver.messages import RelayedResponse, Request, Response
from orchestr8.master.apiserver.verbs.proxy.headers import is_upgrade_request
from orchestr8.master.apiserver.verbs.proxy.targets import unavailable
from orchestr8.master.apiserver.versions.catalog import KindCatalog
from orchestr8.master.controllers.cluster.api_services import group_version

_DISCOVERY_SECONDS = 3.0  # the longest that an unresponsive server can delay a client's discovery
_CURRENT_SECONDS = 60.0
_STALE_SECONDS = 10.0


@dataclass(slots=True)
class _Discovered:
    """Cached discovery data from the server of ``api_service``, valid until ``expires_at``."""

    api_service: APIService
    version: RemoteVersion
    expires_at: float = float("-inf")
    refresh_lock: trio.Lock = field(default_factory=trio.Lock)


class Aggregator:
    """One master's handler for requests that involve aggregated API servers."""

    def __init__(self, deps: ApiDeps, catalog: KindCatalog) -> None:
        self._deps = deps
        self._catalog = catalog
        self._client = ExtensionClient(deps)
        self._discovered: dict[str, _Discovered] = {}  # keyed by APIService name

    def concerns(self, request: Request) -> bool:
        """Return whether the request is for an aggregated server, or for a document that lists its group."""
        # A request against a copy of the state (what-if) must not reach a server that would execute it.
        if not request.path.startswith(("/apis", "/openapi/v3")) or self._deps.real is not None:
            return False
        remote = remote_services(self._deps.store.view())
        return bool(remote) and (_find_server(request, remote) is not None or _is_listing(request, remote))

    async def answer(self, request: Request) -> Response | RelayedResponse:
        """Handle an authenticated request for which ``concerns`` returned True.

        Raises Forbidden, BadRequest, NotFound, or HttpError 503 if the server is unavailable.
        """
        view, needed = self._deps.store.view(), attributes(request)
        authorization.check(request.identity, needed, view)
        api_service = _find_server(request, remote_services(view))
        if api_service is None:
            versions = await self._remote_versions()
            listing = await discover(request, self._catalog.served(self._deps.store.view()), versions)
            if listing is None:  # the APIService was deleted while the request was waiting
                raise unavailable("service unavailable")
            return listing
        if not has_condition(api_service, AVAILABLE):
            raise unavailable(
                f"service unavailable: run `kubectl describe apiservice {quote(api_service.metadata.name)}` for details"
            )
        is_long_running = is_upgrade_request(request) or needed.verb == "watch" or request.query.flag("follow")
        return RelayedResponse(partial(self._client.forward, api_service, request, watch=is_long_running))

    async def _remote_versions(self) -> tuple[RemoteVersion, ...]:
        known, self._discovered = self._discovered, {}
        for each in by_preference(remote_services(self._deps.store.view()).values()):
            before = known.get(each.metadata.name)
            if before is None or before.api_service != each:
                before = _Discovered(each, remote_version(*group_version(each), b"", b""))
            self._discovered[each.metadata.name] = before
        discovered = list(self._discovered.values())
        async with trio.open_nursery() as nursery:
            for entry in discovered:
                if has_condition(entry.api_service, AVAILABLE) and entry.expires_at <= trio.current_time():
                    nursery.start_soon(self._refresh, entry)
        return tuple(entry.version for entry in discovered)

    async def _refresh(self, entry: _Discovered) -> None:
        name, (group, version) = entry.api_service.metadata.name, group_version(entry.api_service)
        async with entry.refresh_lock:
            if entry.expires_at > trio.current_time():
                return
            resources = openapi_index = b""
            with trio.move_on_after(_DISCOVERY_SECONDS), suppress(Orchestr8Error):
                resources = await self._client.get(name, f"/apis/{group}/{version}", AGGREGATOR)
                openapi_index = await self._client.get(name, "/openapi/v3", AGGREGATOR)
            entry.version = remote_version(group, version, resources, openapi_index)
            entry.expires_at = trio.current_time() + (_CURRENT_SECONDS if entry.version.is_current else _STALE_SECONDS)


def _find_server(request: Request, remote: Mapping[tuple[str, str], APIService]) -> APIService | None:
    match request.path.split("/"):
        case ["", "apis", group, version, *rest] | ["", "openapi", "v3", "apis", group, version, *rest]:
            # A server that normalises paths would serve a different resource from the one that was authorized.
            return None if ".." in rest or "." in rest or "" in rest[:-1] else remote.get((group, version))
    return None


def _is_listing(request: Request, remote: Mapping[tuple[str, str], APIService]) -> bool:
    match request.method, request.path.rstrip("/").split("/"):
        case "GET" | "HEAD", ["", "apis"] | ["", "openapi", "v3"]:
            return True
        case "GET" | "HEAD", ["", "apis", group]:
            return any(group == each for each, _ in remote)
    return False
