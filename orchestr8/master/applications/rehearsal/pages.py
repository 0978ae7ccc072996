"""Choose the pages of a rehearsal, and request them from the copy's pods. The copy has no Ingress."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import cycle, islice

import h11
import trio

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.network.ingress import Ingress, IngressServiceBackend, ServiceBackendPort
from orchestr8.api.network.service import Service
from orchestr8.applications.plan import ReleasePlan
from orchestr8.applications.rehearsed_pages import NO_RESPONSE, PageResults, SitePage, find_links, is_failure
from orchestr8.compose.objects import ingress_name
from orchestr8.errors import NotFound, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.pod_connections import PodStream
from orchestr8.master.apiserver.worker_queries import query_worker
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.controllers.network.endpoints import find_target_port
from orchestr8.master.controllers.network.request_holds import unfinished_pods
from orchestr8.master.ingress.traffic.gathering import proxy_nodes
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.outbound.async_http import HttpClientConnection
from orchestr8.rpc.methods.sites import USAGE_PAGES, PagesParams
from orchestr8.rpc.methods.workers import POD_PORT_FORWARD, ForwardParams

_SAMPLED_MAX = 100
_ASSETS_MAX = 50
_NODES_MAX = 10
_BODY_BYTES = 256 * 1024
_HEADERS = {"User-Agent": "orchestr8-rehearsal", "Accept": "*/*", "X-Forwarded-Proto": "https", "Connection": "close"}


class PageClient:
    """Routes each page as production's Ingresses do. A plan without a main workload may affect every copied site."""

    def __init__(self, production: ReleaseSession, copy: ReleaseSession, plan: ReleasePlan) -> None:
        self._production, self._copy = production, copy
        self._routes = {
            SitePage(rule.host, path.path or "/"): path.backend.service
            for ingress in production.view.list(Ingress, production.namespace)
            for rule in ingress.spec.rules
            for path in (rule.http.paths if rule.http else ())
            if rule.host and "*" not in rule.host and path.backend.service
        }
        own: tuple[str, ...] = (plan.main, ingress_name(production.name))
        if not plan.main:
            own = tuple(each.metadata.name for each in copy.view.list(Service, copy.namespace))
        self.hosts = [*{page.host: None for page, to in self._routes.items() if to.name in own}]
        if not self.hosts:
            self.hosts = ["localhost"]
            self._routes[SitePage("localhost", "/")] = IngressServiceBackend(name=plan.main)

    async def read_sample(self) -> list[SitePage]:
        session, pages = self._production, dict[SitePage, None]()
        namespace = session.view.get(Namespace, "", session.namespace)
        params = PagesParams(namespace.metadata.uid if namespace else "", self.hosts)
        for node in sorted(proxy_nodes(session.view))[:_NODES_MAX]:
            try:
                async with query_worker(session.deps.sessions, node, USAGE_PAGES, params) as messages:
                    pages |= dict.fromkeys(map(SitePage._make, await anext(messages, ())))
            except Orchestr8Error as error:
                session.warn(f"the rehearsal lacks the pages that were visited through {node}: {error.message}")
        return list(pages)[:_SAMPLED_MAX]

    async def visit(self, pages: Iterable[SitePage], seconds: float, requests: int = 0) -> PageResults:
        """Request the pages and their assets. Repeat those that work for ``seconds``, up to ``requests`` times."""
        results = PageResults()
        queue = deque(dict.fromkeys(pages))
        assets = 0
        self._copy.start_timeout()
        while queue:
            status, body = await self._request(page := queue.popleft(), seconds)
            if requests and is_failure(status):  # a single failure is no verdict
                status, body = await self._request(page, seconds)
            results.statuses[page] = status
            for link in find_links(page, body):
                results.referrers.setdefault(link, page)
                if link.is_asset and link not in results.statuses and link not in queue and assets < _ASSETS_MAX:
                    queue.append(link)
                    assets += 1
        with trio.move_on_after(seconds):
            await self._repeat(results, [*islice(cycle(results.working), requests)], seconds / 3)
        return results

    async def _repeat(self, results: PageResults, pages: Sequence[SitePage], seconds: float) -> None:
        failures = Counter[SitePage]()
        for page in pages:
            status, _ = await self._request(page, seconds)
            failures[page] += is_failure(status)
            if is_failure(status) and failures[page] == 2:
                results.statuses[page] = status

    async def _request(self, page: SitePage, seconds: float) -> tuple[int, bytes]:
        """Return the status, and the body if it may have links. Raises Unavailable if the node is at fault."""
        await self._copy.pause("requesting the pages", 0)
        if self._copy.is_overdue:
            raise OperationFailed("the pages did not respond in time", "raise --timeout")
        if (server := self._find_server(page)) is None:
            return NO_RESPONSE, b""
        request = h11.Request(method="GET", target=page.path, headers=[("Host", page.host), *_HEADERS.items()])
        try:
            with trio.move_on_after(seconds), suppress(h11.ProtocolError, trio.BrokenResourceError, NotFound):
                async with POD_PORT_FORWARD.open_on(self._copy.deps.sessions, *server) as tunnel:
                    stream = PodStream(tunnel)
                    connection = HttpClientConnection(stream.send_all, stream.receive_some)
                    await connection.send_request(request)
                    response = await connection.read_response()
                    is_text = dict(response.headers).get(b"content-type", b"").startswith((b"text/html", b"text/css"))
                    has_links = is_text and response.status_code == 200
                    return response.status_code, await connection.read_untrusted_body(_BODY_BYTES * has_links)
        except Unavailable as error:
            if "the pod" not in error.message:  # it has refused or reset the connection
                raise
        return NO_RESPONSE, b""

    def _find_server(self, page: SitePage) -> tuple[str, ForwardParams] | None:
        """Always choose the same pod, so that it gets enough requests to crash."""
        matching = [each for each in self._routes if each.host == page.host and page.path.startswith(each.path)]
        view = self._copy.view
        backend = self._routes[max(matching)] if matching else IngressServiceBackend()
        if (service := view.get(Service, self._copy.namespace, backend.name)) is None or not service.spec.ports:
            return None
        wanted = backend.port or ServiceBackendPort()
        port = max(service.spec.ports, key=lambda each: each.name == wanted.name or each.port == wanted.number)
        for pod in sorted(unfinished_pods(view, service), key=lambda each: each.metadata.name):
            if pod.is_ready and not pod.metadata.deletion_timestamp and (number := find_target_port(port, pod)):
                return pod.spec.node_name or "", ForwardParams(pod.metadata.uid, number, pod.status.pod_ip)
        return None
