"""Fetch the request figures of sites from the nodes, and add them up."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio

from orchestr8 import limits
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.network.site_traffic import CountedSite, add_rows, parse_site
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.errors import LimitExceeded, Orchestr8Error
from orchestr8.master.apiserver.worker_queries import query_worker
from orchestr8.rpc.methods import StreamOpener
from orchestr8.rpc.methods.sites import USAGE_SITES, SiteRows, SitesParams
from orchestr8.store.view import View


def sites_params(view: View, namespace: str, now_seconds: float, points: int, step_minutes: int) -> SitesParams:
    """Return the request for one namespace, or for all. The last point includes the current minute."""
    wanted = [each.metadata for each in view.list(Namespace) if namespace in ("", each.metadata.name)]
    # The minute of its creation may also have the requests of a predecessor.
    first_minutes = {each.name: int(each.created_seconds // 60) + 1 for each in wanted}
    start_minute = (int(now_seconds // 60) // step_minutes + 1 - points) * step_minutes
    return SitesParams(first_minutes, start_minute, points, step_minutes, {each.name: each.uid for each in wanted})


class GatheredTraffic:
    """``sites`` holds each site's rows of counts by the number of the point. ``missing`` holds a reason by node."""

    def __init__(self, params: SitesParams, is_wanted: Callable[[CountedSite], bool]) -> None:
        self.params = params
        self._is_wanted = is_wanted
        self.sites: dict[CountedSite, dict[int, list[int]]] = {}
        self.missing: dict[str, str] = {}
        self.is_too_large = False

    def add(self, message: SiteRows) -> None:
        """Add one node's rows. Raises LimitExceeded."""
        site = parse_site(message.site)
        if site is None or site.namespace not in self.params.namespaces or not self._is_wanted(site):
            return
        if site not in self.sites and (len(self.sites) + 1) * self.params.points > limits.USAGE_HISTORY_POINTS:
            self.is_too_large = True
            raise LimitExceeded(f"the sites exceed the limit of {limits.USAGE_HISTORY_POINTS} points")
        rows = self.sites.setdefault(site, {})
        for point, counts in message.points:
            if 0 <= point < self.params.points:
                rows[point] = add_rows([rows[point], counts]) if point in rows else counts


async def gather_traffic(
    sessions: StreamOpener,
    nodes: Iterable[str],
    params: SitesParams,
    timeout_seconds: float,
    is_wanted: Callable[[CountedSite], bool] = lambda _: True,
) -> GatheredTraffic:
    gathered = GatheredTraffic(params, is_wanted)

    async def fetch(node: str) -> None:
        gathered.missing[node] = f"node {node} did not respond in time"
        try:
            async with query_worker(sessions, node, USAGE_SITES, params) as messages:
                async for message in messages:
                    gathered.add(message)
            del gathered.missing[node]
        except Orchestr8Error as error:
            gathered.missing[node] = error.message

    with trio.move_on_after(timeout_seconds):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(fetch, node)
    return gathered


def proxy_nodes(view: View) -> set[str]:
    pods = view.list(Pod, "kube-system")
    return {pod.spec.node_name for pod in pods if pod.spec.node_name and PROXY_LABEL in pod.metadata.labels}
