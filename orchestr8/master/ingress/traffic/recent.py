"""Read how many requests each site has had since the previous reading."""

from __future__ import annotations

from orchestr8.api.network.site_traffic import ERRORS, REQUESTS, CountedSite
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.ingress.site_probe import serving_proxies
from orchestr8.master.ingress.traffic.gathering import gather_traffic, sites_params

_READ_SECONDS = 3.0
_MINUTES = 2  # the previous minute may have grown since


class RecentRequests:
    """The nodes keep totals for each minute. Their growth reveals a repair within seconds."""

    def __init__(self, deps: FeatureDeps) -> None:
        self._deps = deps
        self._nodes: set[str] | None = None
        self._totals: dict[tuple[CountedSite, int], tuple[int, int]] = {}

    async def read(self) -> dict[tuple[str, str], tuple[int, int]] | None:
        """Return the new requests and failures by namespace and host, or None if they are unknown.

        Totals are comparable only if they come from the same nodes.
        """
        view = self._deps.store.view()
        nodes = {each.spec.node_name or "" for each in serving_proxies(view)}
        params = sites_params(view, "", self._deps.clock.now().timestamp(), _MINUTES, 1)
        traffic = await gather_traffic(self._deps.sessions, sorted(nodes), params, _READ_SECONDS)
        nodes -= traffic.missing.keys()
        earlier, is_comparable = self._totals, nodes == self._nodes
        self._nodes = nodes
        self._totals = {
            (site, params.start_minute + point): (row[REQUESTS], row[ERRORS])
            for site, rows in traffic.sites.items()
            for point, row in rows.items()
        }
        if not (nodes and is_comparable):
            return None
        counts: dict[tuple[str, str], tuple[int, int]] = {}
        for (site, minute), (requests, failed) in self._totals.items():
            old_requests, old_failed = earlier.get((site, minute), (0, 0))
            sums = counts.get(key := (site.namespace, site.host), (0, 0))
            counts[key] = sums[0] + max(requests - old_requests, 0), sums[1] + max(failed - old_failed, 0)
        return counts
