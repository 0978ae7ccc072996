"""The steps that route the host names and check the site. A main Deployment without replicas is not checked."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from orchestr8.api.operation import RESULT
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.hosts import HostChange, ingress_hosts, removes_host
from orchestr8.applications.objects import Document
from orchestr8.master.applications import rollout
from orchestr8.master.applications.pods import find_workload, main_container_of, newest_pods
from orchestr8.master.applications.site import ReleaseSites
from orchestr8.master.applications.state import ReleaseContext, ReleaseStep
from orchestr8.master.ingress.outages import end_outage
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.problems import CrashLog
from orchestr8.util.async_programs import in_background
from orchestr8.util.log_excerpt import EXCERPT_LINES

_CRASH_POLL_SECONDS = 0.5
_CRASH_REPORT_SECONDS = 15.0


class WriteSiteEarly(ReleaseStep):
    """An Ingress that loses a name waits, because another namespace could take that name before an undo."""

    def describe(self) -> str:
        return "write the site, unless it loses a host name"

    async def run(self, release: ReleaseContext) -> None:
        state = release.state
        waits = state.previous.has_served and removes_host(state.hosts, state.previous_ingress)
        await release.writer.write(lambda plan: (each for each in plan.site if each["kind"] != "Ingress" or not waits))


class WriteSite(ReleaseStep):
    def describe(self) -> str:
        return "write the site"

    async def run(self, release: ReleaseContext) -> None:
        await release.writer.write(lambda plan: plan.site)


class WaitForServiceRules(ReleaseStep):
    def describe(self) -> str:
        return "wait until the old pods get no requests"

    async def run(self, release: ReleaseContext) -> None:
        if release.state.previous.has_served and not _is_scaled_to_zero(release):
            await rollout.wait_for_service_rules(release.session)


@dataclass(frozen=True)
class CheckSite(ReleaseStep):
    """``health_advice`` says how to declare a health check. ``other_sites`` has the name and host of more Ingresses."""

    health_advice: str
    other_sites: Sequence[tuple[str, str]] = ()

    def describe(self) -> str:
        return "check the site"

    async def run(self, release: ReleaseContext) -> None:
        session, state, sites = release.session, release.state, release.sites
        if not sites.host or _is_scaled_to_zero(release):
            return
        async with _failing_on_crash(release):
            added = await self._check_added_hosts(release)
            report, server_error = await sites.wait_until_served(session, sites.host)
        session.warn(*report["problems"][state.ingress])
        if server_error and state.restarted and not _has_health_check(release):
            message = f"{session.name} has started, but {server_error}"
            raise OperationFailed(message, f"fix the application, or {self.health_advice}")
        if server_error:
            session.warn(server_error)
        else:
            await end_outage(session.deps, session.namespace, sites.host)
        state.result = replace(state.result, site=report, added_sites=added)

    async def _check_added_hosts(self, release: ReleaseContext) -> dict[str, Document]:
        """A name that was served before must not fail the release, as its DNS record may have moved elsewhere."""
        session, state, sites = release.session, release.state, release.sites
        known = (sites.host, *ingress_hosts(state.previous_ingress))
        added = {
            host: (await sites.wait_until_served(session, host))[0] for host in state.hosts.served if host not in known
        }
        for name, host in self.other_sites:
            is_changed = ("Ingress", name) in state.created or state.previous.find_document("Ingress", name)
            if is_changed or state.result.is_new_site:
                await (other := ReleaseSites(session, name)).check(HostChange(host))
                added[host], server_error = await other.wait_until_served(session, host)
                session.warn(*filter(None, [server_error]))
        return added


class PrintAddress(ReleaseStep):
    def describe(self) -> str:
        return "print the address, unless there is a site"

    async def run(self, release: ReleaseContext) -> None:
        session, main = release.session, release.ready[release.state.main_key]
        if release.sites.host or _is_scaled_to_zero(release):
            return
        text = "It has no Service. If it listens on a port, add --port."
        if ports := main_container_of(main).ports:
            address = f"{main.metadata.name}.{session.namespace}:{ports[0].container_port}"
            text = f"Pods can reach it at {address}. To serve HTTPS, add --host."
        session.run.print(RESULT, text)


@asynccontextmanager
async def _failing_on_crash(release: ReleaseContext) -> AsyncIterator[None]:
    """The proxies hold requests while no pod is ready, so the check would notice a crash only after a minute."""
    session, state, crashes = release.session, release.state, list[tuple[str, CrashLog]]()

    def new_pods() -> Sequence[Pod]:
        view = session.view
        main = find_workload(view, session.namespace, state.main_key) if state.main_key in state.restarted else None
        return newest_pods(view, main) if main else []

    restarts = {pod.metadata.uid: _count_restarts(pod) for pod in new_pods()}

    def is_waiting() -> bool:
        """Record a crash. Return whether the new pods exist, but none is ready."""
        pods = new_pods()
        is_ready = not pods or any(each.is_ready for each in pods)
        if not is_ready and (problem := pod_problem(session.view, pods[0], session.deps.clock.now())) and problem.log:
            crashes.append((problem.cause, problem.log))
        elif pods and all(_count_restarts(each) > restarts.get(each.metadata.uid, 0) for each in pods):
            # The first restart is immediate, so the pod may be ready again between two looks.
            container = max(pods[0].status.container_statuses, key=lambda each: each.restart_count).name
            crashes.append(("it was restarted", CrashLog(pods[0].metadata.name, container, previous=True)))
        if crashes:
            scope.cancel()
        return not is_ready

    async def watch() -> None:
        while True:
            await trio.sleep(_CRASH_POLL_SECONDS)
            is_waiting()

    with trio.CancelScope() as scope:
        async with in_background(watch):
            yield
        # Without a ready pod, the proxies fall back to one that is terminating, so the old version may have answered.
        deadline = trio.current_time() + _CRASH_REPORT_SECONDS
        while is_waiting() and trio.current_time() < deadline:
            await session.pause(f"{state.main} is no longer ready", _CRASH_POLL_SECONDS)
    for cause, log in crashes:
        title = f"Last log lines of {log.pod}:"
        if not await session.print_log(log, title, EXCERPT_LINES):  # the first restart is immediate
            await session.print_log(CrashLog(log.pod, log.container, previous=True), title, EXCERPT_LINES)
        raise OperationFailed(f"{state.main} has crashed after it became ready: {cause}")


def _count_restarts(pod: Pod) -> int:
    return sum(each.restart_count for each in pod.status.container_statuses)


def _is_scaled_to_zero(release: ReleaseContext) -> bool:
    main = release.ready.get(release.state.main_key)
    return isinstance(main, Deployment) and not main.spec.replicas


def _has_health_check(release: ReleaseContext) -> bool:
    """An open port says nothing about the application's health."""
    main = release.ready.get(release.state.main_key)
    probe = main_container_of(main).readiness_probe if main is not None else None
    return probe is not None and probe.tcp_socket is None
