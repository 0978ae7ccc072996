"""Prepare the cluster for a release's host name, and check that every proxy serves the site."""

from __future__ import annotations

from collections.abc import Collection

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import NOTE, TIMED_OUT, WORK_FAILED
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.pods.pod import Pod
from orchestr8.applications import site_check
from orchestr8.applications.objects import Document
from orchestr8.applications.site_check import ProxyResult, SiteObstacle
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.ingress.classic import NAMESPACE, controller
from orchestr8.master.ingress.host_route import host_report
from orchestr8.master.ingress.proxy.pods import node_proxies, proxies
from orchestr8.master.ingress.site_probe import request_site
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.status.problems.cluster import pod_problem

_POLL_SECONDS = 0.1
_SERVER_ERROR_SECONDS = 3.0  # an old pod may still receive a request, and an application may be warming up


async def enable_ingress(session: ReleaseSession) -> None:
    target = session.target("ClusterSettings", "cluster")
    try:
        await session.client.request("PATCH", target, site_check.ENABLE_INGRESS, MERGE_PATCH)
    except RequestRejected as error:
        raise (site_check.ingress_is_disabled() if error.status == 403 else error) from None
    session.run.print(NOTE, site_check.INGRESS_ENABLED)


class ReleaseSite:
    """A host name of the application, whose Ingress has the application's name."""

    def __init__(self, session: ReleaseSession, host: str) -> None:
        self._session, self._host, self._ingress = session, host, session.name
        self._old_failures: list[Document] = []

    async def check(self, guards: Collection[str]) -> Document:
        """Check that the host name is free, and return its report."""
        report = await self.report()
        site_check.check_host_is_free(report, self._host, self._ingress, guards)
        self._old_failures = await self._certificate_failures()
        return report

    async def wait_until_served(self) -> tuple[Document, str]:
        """Return the host's report, and the server error with which the application responds, or ""."""
        session, previous, since = self._session, None, 0.0
        while True:
            report, results = await self.report(), dict[str, ProxyResult]()
            obstacle = await self._find_obstacle(report, results)
            error = "" if obstacle else site_check.server_error(report, results)
            if error:
                obstacle = SiteObstacle(error, "", _SERVER_ERROR_SECONDS)
            if obstacle != previous:
                previous, since = obstacle, trio.current_time()
            if obstacle is None or session.is_overdue or trio.current_time() >= since + obstacle.patience_seconds:
                break
            await session.pause(obstacle.text, 1.0 if error else _POLL_SECONDS)
        if obstacle is not None and not error:
            hint = obstacle.hint or f"orchestr8 why ingress/{self._ingress} -n {session.namespace}"
            reason = TIMED_OUT if session.is_overdue else WORK_FAILED
            raise OperationFailed(f"{report['url']} is not served: {obstacle.text}", hint, reason)
        if unreachable := sorted(node for node, result in results.items() if result == site_check.UNREACHABLE):
            session.warn(f"the leader cannot reach {', '.join(unreachable)}, so the site was not tested there")
        return report, error

    async def report(self) -> Document:
        session, deps = self._session, self._session.deps
        permission = Attributes("list", "networking.k8s.io", "ingresses", namespace=session.namespace)
        authorization.check(session.run.requester, permission, session.view)
        await warm_up(controller.warm_caches, session.view, deps.clock)
        report = host_report(session.view, session.namespace, self._host, deps.clock.now(), session.run.requester)
        return dict(msgspec.to_builtins(report))

    async def _find_obstacle(self, report: Document, results: dict[str, ProxyResult]) -> SiteObstacle | None:
        """Return what is still missing. If the site is requested, ``results`` receives the result from each node."""
        session = self._session
        if obstacle := site_check.acceptance_obstacle(report, self._ingress):
            return obstacle
        pods = proxies(session.view, node_proxies(cluster_settings(session.view).spec.ingress))
        if not report["addresses"]:
            visible = pods if session.may(Attributes("list", "", "pods", namespace=NAMESPACE)) else []
            problems = ((each, pod_problem(session.view, each, session.deps.clock.now())) for each in visible)
            return site_check.proxy_obstacle((pod.metadata.name, each.cause) for pod, each in problems if each)
        if not report["issuer"]:
            failures = await self._certificate_failures()
            return site_check.certificate_obstacle(report, self._host, self._ingress, failures, self._old_failures)

        async def request(proxy: Pod) -> None:
            results[proxy.spec.node_name or ""] = await request_site(
                session.deps, proxy, report["url"], report["certificate"]
            )

        async with trio.open_nursery() as nursery:
            for proxy in (each for each in pods if each.is_ready and not each.metadata.deletion_timestamp):
                nursery.start_soon(request, proxy)
        return site_check.response_obstacle(report, self._ingress, dict(sorted(results.items())))

    async def _certificate_failures(self) -> list[Document]:
        session = self._session
        if not session.may(Attributes("list", "", "events", namespace=session.namespace)):
            return []
        about = f"involvedObject.kind=Ingress,involvedObject.name={self._ingress}"
        selector = f"{about},reason={site_check.CERTIFICATE_FAILED}"
        return site_check.certificate_failures(await session.list_objects("Event", fieldSelector=selector), self._host)
