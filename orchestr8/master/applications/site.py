"""Prepare the cluster for a release's host name, and check that every proxy serves the site."""

from __future__ import annotations

from shlex import quote

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.operation import NOTE, TIMED_OUT, WORK_FAILED
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.pods.pod import Pod
from orchestr8.applications import site_check
from orchestr8.applications.hosts import HostChange, main_host, opened_hosts
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL, Document
from orchestr8.applications.site_check import ProxyResult, SiteObstacle
from orchestr8.master.apiserver import authorization
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications import corrections
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.typed import as_type
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.ingress.classic import NAMESPACE, controller
from orchestr8.master.ingress.host_route import host_report
from orchestr8.master.ingress.proxy.pods import node_proxies, proxies
from orchestr8.master.ingress.site_probe import request_site
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.service_ports import backend_mismatches
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.util.async_programs import in_background
from orchestr8.util.retries import poll_pause

_POLL_SECONDS = 0.1
_SERVER_ERROR_SECONDS = 3.0  # an old pod may still receive a request, and an application may be warming up


async def enable_ingress(api: RequesterApi, **query: str) -> None:
    target = api.target("ClusterSettings", "cluster")
    try:
        await api.client.request("PATCH", target, site_check.ENABLE_INGRESS, MERGE_PATCH, **query)
    except RequestRejected as error:
        raise (site_check.ingress_is_disabled() if error.status == 403 else error) from None


async def read_host_report(api: RequesterApi, host: str) -> Document:
    permission = Attributes("list", "networking.k8s.io", "ingresses", namespace=api.namespace)
    authorization.check(api.identity, permission, api.view)
    await warm_up(controller.warm_caches, api.view, api.deps.clock)
    return dict(msgspec.to_builtins(host_report(api.view, api.namespace, host, api.deps.clock.now(), api.identity)))


class ReleaseSites:
    """The host names of the application's Ingress. ``check`` sets ``host`` to the main one, if there is any."""

    def __init__(self, api: RequesterApi, ingress: str) -> None:
        self._api, self._ingress = api, ingress
        self._old_failures: dict[str, list[Document]] = {}
        self.host, self.is_new, self.needs_ingress = "", False, False

    async def check(self, change: HostChange) -> None:
        """Raise Conflict unless the names are free, and as restricted as the present one."""
        ingress = await self._api.find("Ingress", self._ingress)
        labels = as_type(Ingress, ingress).metadata.labels if ingress is not None else {}
        ingress = ingress if labels.get(APPLICATION_LABEL) == self._ingress or PROJECT_LABEL in labels else None
        self.host, opened = main_host(change, ingress), opened_hosts(change, ingress)
        present = await read_host_report(self._api, main_host(HostChange(), ingress)) if opened else {}
        for host in dict.fromkeys(filter(None, (*change.served, self.host))):
            report = await read_host_report(self._api, host)
            site_check.check_host_is_free(report, host, self._ingress, present["restricted"] if host in opened else ())
            self._old_failures[host] = await self._certificate_failures(host)
            if host == self.host:
                self.is_new, self.needs_ingress = not report["issuer"], not report["enabled"]

    async def open(self, session: ReleaseSession, change: HostChange) -> None:
        await self.check(change)
        if self.needs_ingress:
            await enable_ingress(session)
            session.run.print(NOTE, site_check.INGRESS_ENABLED)

    async def wait_until_served(self, session: ReleaseSession, host: str) -> tuple[Document, str]:
        """Return the host's report, and the server error with which the application responds, or ""."""
        previous: SiteObstacle | None = None
        since, started = 0.0, trio.current_time()

        async def pause(obstacle: SiteObstacle, seconds: float) -> None:
            is_failing = trio.current_time() - started >= corrections.SITE_SECONDS
            if is_failing and (correction := corrections.find_correction(session)):
                raise corrections.replaced(f"{report['url']} is not served: {obstacle.text}", correction)
            await session.pause(f"waiting for the site: {obstacle.text}", seconds, is_failing=is_failing)

        async def request_slow_site(known: SiteObstacle) -> SiteObstacle | None:
            """The long wait must not delay the timeout, a cancellation, or the release that corrects this one."""
            found: list[SiteObstacle | None] = []

            async def request() -> None:
                found.append(await self._request(report, results, site_check.SLOW_RESPONSE_SECONDS))

            async with in_background(request):
                while not (found or session.is_overdue):
                    await pause(known, _POLL_SECONDS)
            return found[0] if found else known

        while True:
            report, results = await read_host_report(session, host), dict[str, ProxyResult]()
            obstacle = await self._find_obstacle(host, report)
            if obstacle is None and previous is not None and previous.is_slow:
                obstacle = await request_slow_site(previous)
            elif obstacle is None:
                obstacle = await self._request(report, results, site_check.RESPONSE_SECONDS)
            error = "" if obstacle else site_check.server_error(report, results)
            if error:
                obstacle = SiteObstacle(error, "", _SERVER_ERROR_SECONDS)
            if obstacle != previous:
                previous, since = obstacle, trio.current_time()
            if obstacle is None or session.is_overdue or trio.current_time() >= since + obstacle.patience_seconds:
                break
            await pause(obstacle, 1.0 if error else poll_pause(trio.current_time() - started, _POLL_SECONDS))
        if obstacle is not None and not error:
            ingress = session.view.get(Ingress, session.namespace, self._ingress) if results else None
            if ingress and not obstacle.hint and (wrong := next(backend_mismatches(session.view, ingress), None)):
                obstacle = SiteObstacle(wrong.cause, wrong.remedy)
            hint = obstacle.hint or f"orchestr8 why ingress/{quote(self._ingress)} -n {session.namespace}"
            reason = TIMED_OUT if session.is_overdue else WORK_FAILED
            raise OperationFailed(f"{report['url']} is not served: {obstacle.text}", hint, reason)
        if unreachable := sorted(node for node, result in results.items() if result == site_check.UNREACHABLE):
            session.warn(f"the leader cannot reach {', '.join(unreachable)}, so the site was not tested there")
        return report, error

    async def _find_obstacle(self, host: str, report: Document) -> SiteObstacle | None:
        """Return what is still missing before the site can be requested."""
        api = self._api
        if obstacle := site_check.acceptance_obstacle(report, self._ingress):
            return obstacle
        if not report["addresses"]:
            pods = proxies(api.view, node_proxies(cluster_settings(api.view).spec.ingress))
            visible = pods if api.may(Attributes("list", "", "pods", namespace=NAMESPACE)) else []
            problems = ((each, pod_problem(api.view, each, api.deps.clock.now())) for each in visible)
            return site_check.proxy_obstacle((pod.metadata.name, each.cause) for pod, each in problems if each)
        if not report["issuer"]:
            failures = await self._certificate_failures(host)
            return site_check.certificate_obstacle(report, host, self._ingress, failures, self._old_failures[host])
        return None

    async def _request(self, report: Document, results: dict[str, ProxyResult], seconds: float) -> SiteObstacle | None:
        """Request the site through every proxy. ``results`` receives the result from each node."""
        api = self._api
        pods = proxies(api.view, node_proxies(cluster_settings(api.view).spec.ingress))

        async def request(proxy: Pod) -> None:
            results[proxy.spec.node_name or ""] = await request_site(
                api.deps, proxy, report["url"], report["certificate"], seconds
            )

        async with trio.open_nursery() as nursery:
            for proxy in (each for each in pods if each.is_ready and not each.metadata.deletion_timestamp):
                nursery.start_soon(request, proxy)
        return site_check.response_obstacle(report, self._ingress, dict(sorted(results.items())))

    async def _certificate_failures(self, host: str) -> list[Document]:
        api = self._api
        if not api.may(Attributes("list", "", "events", namespace=api.namespace)):
            return []
        about = f"involvedObject.kind=Ingress,involvedObject.name={self._ingress}"
        selector = f"{about},reason={site_check.CERTIFICATE_FAILED}"
        return site_check.certificate_failures(await api.list_objects("Event", fieldSelector=selector), host)
