"""Serve /metrics: this master's own series and, on the leader, the series of the cluster's objects.

Prometheus scrapes every master, and queries sum the results. Only the leader therefore exports object series, and no
master does without a quorum. A scraper that reaches only one master can pass ``?objects=true``.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path

import trio

from orchestr8.api import application, kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.api.application import Application
from orchestr8.api.operation import GROUP
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.discovery import version_info
from orchestr8.master.apiserver.messages import TEXT, Request, Response
from orchestr8.master.apiserver.request_metrics import RequestMetrics
from orchestr8.master.metrics import objects as object_metrics
from orchestr8.master.state.application_members import all_applications
from orchestr8.problems import FAILURE, WARNING, Problem, shown
from orchestr8.util.exposition import Exposition

_OBJECTS_PER_CHECKPOINT = 50  # a few milliseconds of work


class MetricsEndpoint:
    """Renders the metrics. The API server records every response in ``requests``."""

    def __init__(self, deps: ApiDeps) -> None:
        self.requests = RequestMetrics()
        self._deps = deps
        self._writing_objects = trio.Lock()  # rendering the series of 5,000 pods takes about 60 MB

    async def answer(self, request: Request, watches: int) -> Response:
        deps, recent = self._deps, await self._deps.recent_status_fn()
        leads = "leader" in recent.status and recent.status["leader"] == recent.status["answeredBy"]
        series = Exposition("kube-apiserver")
        self.requests.write(series)
        write_problems(series, list(recent.problems.values()))
        self._write_master(series, watches, leads=leads, has_quorum=bool(recent.status.get("quorum")))
        parts = [series.text(), deps.store_metrics_fn().encode()]
        if request.query.flag("objects", leads):
            async with self._writing_objects:
                parts += await self._object_series(request.identity)
                parts.append(self._application_series(request.identity))
                parts.append(await self._volume_series(request.identity, recent.problems.values()))
        else:
            parts.append(b"# The series kube_* come from the leader, and from any master with ?objects=true.\n")
        return Response(body=b"".join(parts), content_type=TEXT)

    def _write_master(self, series: Exposition, watches: int, *, leads: bool, has_quorum: bool) -> None:
        view, version, times = self._deps.store.view(), version_info(), os.times()
        series.add(
            {},
            orchestr8_api_watches=watches,
            orchestr8_has_quorum=int(has_quorum),
            orchestr8_is_leader=int(leads),
            orchestr8_store_revision=view.revision,
            process_cpu_seconds_total=times.user + times.system,
            process_resident_memory_bytes=_resident_bytes(),
        )
        series.describe(
            orchestr8_api_watches="Number of open watches.",
            orchestr8_has_quorum="1 if this master is in contact with a leader, or leads a majority.",
            orchestr8_is_leader="1 if this master is the leader.",
            orchestr8_store_revision="Newest revision that this master has applied.",
        )
        series.add({"component": "apiserver", "verb": "WATCH"}, apiserver_longrunning_requests=watches)
        build = {"major": version["major"], "minor": version["minor"], "platform": version["platform"]}
        build |= {"git_version": version["gitVersion"], "git_commit": version["gitCommit"]}
        series.add(build, kubernetes_build_info=1)
        for kind in kinds.KINDS:
            if kind.stored:
                resource = f"{kind.plural}.{kind.group}".rstrip(".")
                series.add({"resource": resource}, apiserver_storage_objects=view.count(kind.name))

    async def _object_series(self, identity: Identity) -> list[bytes]:
        """Return the series of the kinds that the caller may list cluster-wide. They reveal as much as a list."""
        parts = []
        for kind in map(kinds.by_name, object_metrics.WRITERS):
            view = self._deps.store.view()
            if not authorization.is_allowed(identity, Attributes("list", kind.group, kind.plural), view):
                parts.append(f"# No series of {kind.plural}: this account may not list them.\n".encode())
                continue
            series = Exposition("kube-state-metrics")
            for number, stored in enumerate(view.stored_list(kind.name), 1):
                object_metrics.write_object(series, stored.obj)
                if number % _OBJECTS_PER_CHECKPOINT == 0:
                    await trio.lowlevel.checkpoint()
            for family in series.families():
                parts.append(family)
                await trio.lowlevel.checkpoint()
        return parts

    def _application_series(self, identity: Identity) -> bytes:
        view, series = self._deps.store.view(), Exposition("orchestr8")
        if authorization.is_allowed(identity, Attributes("list", GROUP, application.PLURAL), view):
            write_applications(series, all_applications(view))
        return series.text()

    async def _volume_series(self, identity: Identity, problems: Iterable[Problem]) -> bytes:
        listing = Attributes("list", "", "persistentvolumeclaims")
        is_allowed = authorization.is_allowed(identity, listing, self._deps.store.view())
        return await self._deps.volume_series_fn(self._deps, problems) if is_allowed else b""


def write_problems(series: Exposition, problems: Sequence[Problem]) -> None:
    """Export the problem counts, and one series for each problem that `orchestr8 status` shows."""
    for severity in (FAILURE, WARNING):
        series.add({"severity": severity}, orchestr8_problems=sum(each.severity == severity for each in problems))
    named = Counter((each.reason, each.severity, each.hurts, each.subject.namespace) for each in shown(problems))
    for values, count in named.items():
        series.add(
            dict(zip(("reason", "severity", "hurts", "namespace"), values, strict=True)), orchestr8_problem=count
        )
    series.describe(
        orchestr8_problems="Number of problems that `orchestr8 status` lists.",
        orchestr8_problem="Problems by reason and affected object.",
    )


def write_applications(series: Exposition, applications: Iterable[Application]) -> None:
    for each in applications:
        labels, status = {"namespace": each.obj.metadata.namespace, "application": each.obj.metadata.name}, each.status
        series.add(labels, orchestr8_application_ready=int(status.ready is not None and status.ready.status == "True"))
        series.add(labels | {"health": status.health, "reason": status.reason}, orchestr8_application_health=1)
    series.describe(
        orchestr8_application_health="The health that `orchestr8 get apps` shows, with its reason.",
        orchestr8_application_ready="1 if the application's Ready condition is true.",
    )


def _resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
