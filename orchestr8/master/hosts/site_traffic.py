"""Serve /orchestr8/v1/traffic[/NAMESPACE]: the requests, errors and latency of sites over the last 24 hours.

It needs the same permission as the usage of the namespace's pods. docs/reference/monitoring.md describes the response.
"""

from __future__ import annotations

import datetime as dt
import functools
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.machinery import selectors
from orchestr8.api.network.service import Service
from orchestr8.api.network.site_traffic import ERRORS, REQUESTS, CountedSite, add_rows, percentile_seconds
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import LimitExceeded, NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import HttpError, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.hosts.usage_history import parse_resolution
from orchestr8.master.ingress.traffic.gathering import gather_traffic, proxy_nodes, sites_params
from orchestr8.master.state.node_absence import is_silent
from orchestr8.rpc.methods.sites import SitesParams
from orchestr8.store.view import View

_TIMEOUT_SECONDS = 15.0
_PERCENTILES = {"p50Seconds": 0.5, "p95Seconds": 0.95, "p99Seconds": 0.99}
_NO_REQUESTS = add_rows([])

Workload = Deployment | StatefulSet | DaemonSet
RolloutTimes = Callable[[Workload, dt.datetime], Awaitable[list[dt.datetime]]]


async def answer(rollout_times: RolloutTimes, deps: FeatureDeps, call: Call) -> Response:
    if call.request.method != "GET":
        raise HttpError(405, "MethodNotAllowed", "traffic is read-only: use GET")
    if len(call.rest) > 1:
        raise NotFound("unknown path: use /orchestr8/v1/traffic or /orchestr8/v1/traffic/NAMESPACE")
    namespace, wanted = "".join(call.rest), call.request.query.text("workload")
    call.require(Attributes("list", "metrics.k8s.io", "pods", namespace=namespace))
    points, step = parse_resolution(call.request.query)
    view, now = deps.store.view(), deps.clock.now()
    params = sites_params(view, namespace, now.timestamp(), points, step)

    @functools.cache
    def workloads(site: CountedSite) -> list[Workload]:
        return [each for each in _workloads(view, site) if _may_read(call, each)]

    def is_wanted(site: CountedSite) -> bool:
        return not wanted or any(f"{each.kind}/{each.metadata.name}" == wanted for each in workloads(site))

    sites, missing = await read_sites(deps, params, is_wanted)
    items, period = [], {"start": 60 * params.start_minute, "stepSeconds": 60 * step}
    for site, rows in sorted(sites.items()):
        await trio.lowlevel.checkpoint()
        deploys = sorted([time for each in workloads(site) for time in await rollout_times(each, now)])
        shown = [time for time in deploys if time.timestamp() >= period["start"]]
        items.append({**site_item(site, rows, points), **period, "deploys": shown})
    return json_response({"items": items, "missing": missing})


async def read_sites(
    deps: FeatureDeps, params: SitesParams, is_wanted: Callable[[CountedSite], bool]
) -> tuple[dict[CountedSite, dict[int, list[int]]], list[str]]:
    """Return each site's rows of counts, and why the share of any proxy is missing. Raises LimitExceeded."""
    view = deps.store.view()
    # A node that no longer runs a proxy may still have history.
    nodes, proxies = {each.metadata.name for each in view.list(Node) if not is_silent(each)}, proxy_nodes(view)
    gathered = await gather_traffic(deps.sessions, nodes, params, _TIMEOUT_SECONDS, is_wanted)
    if gathered.is_too_large:
        problem = f"the sites with {params.points} points each exceed the limit of {limits.USAGE_HISTORY_POINTS}"
        raise LimitExceeded(f"{problem}: use a longer step, fewer minutes or one namespace")
    missing = {node: f"node {node} is not responding" for node in proxies - nodes} | gathered.missing
    return gathered.sites, [missing[node] for node in sorted(missing) if node in proxies]


def site_item(site: CountedSite, rows: Mapping[int, list[int]], points: int) -> dict[str, Any]:
    names = {"namespace": site.namespace, "host": site.host, "services": site.service_names}
    return names | traffic_series(rows, points)


def traffic_series(rows: Mapping[int, list[int]], points: int) -> dict[str, Any]:
    """Return a series of each figure, and its value for the whole period."""
    idle = _figures(_NO_REQUESTS)
    figures = [_figures(rows[point]) if point in rows else idle for point in range(points)]
    return {
        "total": _figures(add_rows(rows.values())),
        **{name: [each[name] for each in figures] for name in idle},
    }


def _figures(row: list[int]) -> dict[str, float | None]:
    latency = {name: percentile_seconds(row, share) for name, share in _PERCENTILES.items()}
    return {"requests": row[REQUESTS], "errors": row[ERRORS], **latency}


def _workloads(view: View, site: CountedSite) -> Iterator[Workload]:
    """Yield the workloads whose pods the site's Services select."""
    services = filter(None, (view.get(Service, site.namespace, name) for name in site.service_names))
    selected = [selectors.from_labels(each.spec.selector) for each in services if each.spec.selector]
    kinds: tuple[type[Workload], ...] = (Deployment, StatefulSet, DaemonSet)
    for kind in kinds:
        for workload in view.list(kind, site.namespace):
            if any(each.matches(workload.spec.template.metadata.labels) for each in selected):
                yield workload


def _may_read(call: Call, workload: Workload) -> bool:
    meta = workload.metadata
    return call.may(Attributes("get", "apps", f"{workload.kind.lower()}s", namespace=meta.namespace, name=meta.name))
