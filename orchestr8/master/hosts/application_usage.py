"""Serve /orchestr8/v1/app-usage/NAMESPACE/NAME: an application's traffic, resource usage and releases on one axis.

The master adds the figures up, because percentiles of several sites need their buckets, and because the peaks of an old
and a new pod must not be added unless they fall in the same minute. See docs/reference/monitoring.md.
"""

from __future__ import annotations

import datetime as dt
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from statistics import fmean
from typing import Any

import trio

from orchestr8 import limits
from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import PLURAL
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.machinery import selectors
from orchestr8.api.network.service import Service
from orchestr8.api.network.site_traffic import add_rows
from orchestr8.api.operation import GROUP
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.claim_usage import claim_key, is_claim_key
from orchestr8.api.workloads.pod_workload import workload_key
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.errors import LimitExceeded, NotFound, Orchestr8Error
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.apiserver.worker_queries import query_worker
from orchestr8.master.hosts.site_traffic import read_sites, traffic_series
from orchestr8.master.hosts.usage_history import parse_resolution
from orchestr8.master.ingress.traffic.gathering import sites_params
from orchestr8.master.state.application_members import ApplicationMembers, find_application
from orchestr8.master.state.node_absence import is_silent
from orchestr8.rpc.methods.sites import SitesParams
from orchestr8.rpc.methods.workers import USAGE_HISTORY, HistoryParams, UsageSeries

_TIMEOUT_SECONDS = 15.0

ReadReleases = Callable[[ApplicationMembers, dt.datetime], Awaitable[Sequence[tuple[dt.datetime, str]]]]


async def answer(read_releases: ReadReleases, deps: FeatureDeps, call: Call) -> Response:
    """Raises BadRequest, Forbidden, LimitExceeded and NotFound."""
    if call.request.method != "GET" or len(call.rest) != 2:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, name = call.rest
    call.require(Attributes("get", GROUP, PLURAL, namespace=namespace, name=name))
    call.require(Attributes("list", "metrics.k8s.io", "pods", namespace=namespace))
    points, step = parse_resolution(call.request.query)
    view, now = deps.store.view(), deps.clock.now()
    if find_application(view, namespace, name) is None:
        raise NotFound(f'application "{name[:253]}" not found in namespace "{namespace[:63]}"')
    members = ApplicationMembers(view, namespace, name)
    period = sites_params(view, namespace, now.timestamp(), points, step)
    start, services, usage = 60 * period.start_minute, _services(members), _UsageTotals(period)
    may_read = call.may(Attributes("list", "apps", "replicasets", namespace=namespace))  # as for the revisions
    releases = await read_releases(members, now) if may_read else ()
    keys, expected = _usage_keys(members)
    sites, missing = await read_sites(deps, period, lambda site: not services.isdisjoint(site.service_names))
    async with trio.open_nursery() as nursery:
        for node, own in keys.items():
            nursery.start_soon(usage.fetch, deps, node, own)
    missing += [usage.missing[node] for node in sorted(expected & usage.missing.keys())]
    rows = {point: add_rows(each[point] for each in sites.values() if point in each) for point in range(points)}
    return json_response(
        {
            "start": start,
            "stepSeconds": 60 * step,
            **traffic_series(rows, points),
            **usage.figures(int(now.timestamp() // 60)),
            "releases": [{"time": time, "version": version} for time, version in releases if time.timestamp() >= start],
            "missing": list(dict.fromkeys(missing)),
        }
    )


def _services(members: ApplicationMembers) -> set[str]:
    """Return the Services that lead to the application's pods, including those of other users."""
    pods = [each.spec.template.metadata.labels for each in members.workloads]
    return {
        each.metadata.name
        for each in members.view.list(Service, members.namespace)
        if each.spec.selector and any(map(selectors.from_labels(each.spec.selector).matches, pods))
    }


def _usage_keys(members: ApplicationMembers) -> tuple[dict[str, list[str]], set[str]]:
    """Return the histories to read from each node, and the nodes that run pods. Raises LimitExceeded.

    As in `top apps`, the databases count towards the disk, but not towards CPU and memory.
    """
    view, namespace = members.view, members.view.get(Namespace, "", members.namespace)
    uid, workloads = namespace.metadata.uid if namespace else "", [*members.workloads, *members.followers]
    databases = {each.metadata.name for each in members.databases}
    claims = view.list(PersistentVolumeClaim, members.namespace)
    claims = [*members.claims, *(each for each in claims if each.metadata.labels.get(DATABASE_LABEL) in databases)]
    # Only the nodes know where deleted pods and earlier volumes were.
    anywhere = {claim_key(uid, each.metadata.name) for each in claims}
    anywhere |= {workload_key(uid, f"{each.kind}/{each.metadata.name}") for each in workloads}
    keys = {each.metadata.name: sorted(anywhere) for each in view.list(Node) if not is_silent(each)}
    owned = [each for workload in workloads for each in view.owned_by(workload.metadata)]
    owned += [each for owner in owned for each in view.owned_by(owner.metadata)]
    pods = [(each.spec.node_name, each.metadata.uid) for each in owned if isinstance(each, Pod) and each.spec.node_name]
    if len(pods) > limits.LOG_PODS:
        raise LimitExceeded(f"the application has {len(pods)} pods, but at most {limits.LOG_PODS} can be added up")
    for node, pod in pods:
        keys.setdefault(node, []).append(pod)
    return keys, {node for node, _ in pods}


class _UsageTotals:
    """Adds up histories minute by minute as they arrive, so its size does not depend on the number of pods."""

    def __init__(self, period: SitesParams) -> None:
        self._first, self._step = period.start_minute, period.step_minutes
        self._minutes = range(self._first, self._first + period.points * self._step)
        self._cores, self._memory, self._disk = (defaultdict[int, float](int) for _ in range(3))
        self.missing: dict[str, str] = {}

    async def fetch(self, deps: FeatureDeps, node: str, keys: Sequence[str]) -> None:
        params = HistoryParams(tuple(keys), min(len(self._minutes), limits.USAGE_HISTORY_MINUTES), 1)
        self.missing[node] = f"node {node} did not respond in time"
        with trio.move_on_after(_TIMEOUT_SECONDS):
            try:
                async with query_worker(deps.sessions, node, USAGE_HISTORY, params) as histories:
                    async for history in histories:
                        self._add(history)
                del self.missing[node]
            except Orchestr8Error as error:
                self.missing[node] = error.message

    def _add(self, history: UsageSeries) -> None:
        columns = (None, self._disk) if is_claim_key(history.uid) else (self._cores, self._memory)
        for totals, values in zip(columns, history.series, strict=False):
            for minute, value in enumerate(values, history.start // 60):
                if totals is not None and value is not None and minute in self._minutes:
                    totals[minute] += value

    def figures(self, current_minute: int) -> dict[str, Any]:
        """Return the mean CPU and the peak memory and disk of each step, and the latest values. None means unknown."""
        series: dict[str, list[float | None]] = {}
        latest: dict[str, float | None] = {}
        columns: dict[str, tuple[dict[int, float], Callable[[list[float]], float]]] = {
            "cpuCores": (self._cores, fmean),
            "memoryBytes": (self._memory, max),
            "diskBytes": (self._disk, max),
        }
        for name, (totals, combine) in columns.items():
            # Some nodes may have no sample of the current minute yet, which would look like a drop.
            last = current_minute - 1 if current_minute - 1 in totals else current_minute
            steps = (range(first, min(first + self._step, last + 1)) for first in self._minutes[:: self._step])
            known = ([totals[minute] for minute in step if minute in totals] for step in steps)
            series[name] = [round(combine(each), 5) if each else None for each in known]
            latest[name] = round(totals[last], 5) if last in totals else None
        return {**series, "latest": latest}
