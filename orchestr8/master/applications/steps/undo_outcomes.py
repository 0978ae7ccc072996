"""The undo steps that find out which version runs, and report it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from shlex import quote

from msgspec.structs import replace

from orchestr8.api.encoding import codec
from orchestr8.api.operation import NOTE
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.api.workloads.sleep import REASONS_WITHOUT_PODS, WAKING
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.plan import PlannedWorkload
from orchestr8.master.applications.last_served import has_served
from orchestr8.master.applications.pods import newest_pods
from orchestr8.master.applications.rollout import wait_for_service_rules
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.applications.state import UndoStep
from orchestr8.master.applications.waiting import WorkloadWaiter
from orchestr8.master.state.sleep import sleep_reason

RUNNING_AGAIN = "The previous release is running again"
STILL_RUNNING = "The previous release is still running"
_Server = Deployment | DaemonSet


@dataclass(frozen=True)
class Conclude(UndoStep):
    outcome: str

    def describe(self) -> str:
        return f'say "{self.outcome}"'

    async def run(self, session: ReleaseSession) -> str:
        return self.outcome


@dataclass(frozen=True)
class StopIfReplaced(UndoStep):
    """``written`` is the release's pod template, if it has been stored."""

    previous: Deployment
    written: PodTemplateSpec | None

    def describe(self) -> str:
        return f"stop if another client has changed deployment/{self.previous.metadata.name}"

    async def run(self, session: ReleaseSession) -> str | None:
        live = await session.get(Deployment, self.previous.metadata.name)
        if live is None or (self.written and live.spec.template not in (self.written, self.previous.spec.template)):
            return "Nothing was undone, because another client has changed the Deployment"
        return None


class AnnounceUndo(UndoStep):
    def describe(self) -> str:
        return "announce the undo"

    async def run(self, session: ReleaseSession) -> None:
        session.run.progress.step("restoring the previous release")


@dataclass(frozen=True)
class PrintHosts(UndoStep):
    """Correct the release's announcement that it removes a host name."""

    ingress: str

    def describe(self) -> str:
        return "print the host names"

    async def run(self, session: ReleaseSession) -> None:
        hosts = ingress_hosts(await session.find("Ingress", self.ingress))
        session.run.print(NOTE, f"After the undo, the host names are {', '.join(hosts)}.")


@dataclass(frozen=True)
class ReportUntouched(UndoStep):
    main: str

    def describe(self) -> str:
        return "say whether the untouched version runs"

    async def run(self, session: ReleaseSession) -> str:
        live = await session.get(Deployment, self.main)
        if live is None or sleep_reason(live) in (*REASONS_WITHOUT_PODS, WAKING):
            return "What ran before is unchanged"
        if live.status.available_replicas:
            return STILL_RUNNING
        return (
            "The previous release is unchanged, but has no ready pod: see "
            f"`orchestr8 why deploy/{quote(self.main)} -n {session.namespace}`"
        )


@dataclass(frozen=True, kw_only=True)
class WaitForPrevious(UndoStep):
    """Wait for the previous ``workloads``. Once they are ``restored``, any other pod template is another client's.

    ``others`` names the Deployments that must have a ready pod too, if they want one.
    """

    workloads: Sequence[_Server]
    main: str
    others: Sequence[str] = ()
    restored: bool
    was_stopped: bool

    def describe(self) -> str:
        return "wait for the previous version"

    async def run(self, session: ReleaseSession) -> str:
        return await self._wait(session, WorkloadWaiter(session), self.workloads)

    async def _wait(self, session: ReleaseSession, waiter: WorkloadWaiter, awaited: Sequence[_Server]) -> str:
        for each in awaited:
            await waiter.wait((each.kind, each.metadata.name), template=each.spec.template if self.restored else None)
        await wait_for_service_rules(session)
        if (main := await session.get(Deployment, self.main)) and not main.spec.replicas:
            return f"The previous release is in place, but {self.main} is scaled to zero"
        deployments = [each for each in awaited if isinstance(each, Deployment)]
        for name in sorted({*self.others} - {each.metadata.name for each in deployments}):
            other = await session.get(Deployment, name)
            if other and other.spec.replicas and not other.status.available_replicas:
                return f"The previous release is in place, but {name} has no ready pod"
        recreates = any(each.spec.strategy and each.spec.strategy.type == "Recreate" for each in deployments)
        has_returned = self.restored and (recreates or any(_has_only_new_pods(session, each) for each in deployments))
        return RUNNING_AGAIN if self.was_stopped or has_returned else STILL_RUNNING


class WaitForPreviousServices(WaitForPrevious):
    """Services may crash while they wait for each other. One that has never worked is not awaited."""

    def describe(self) -> str:
        return "wait for the previous services"

    async def run(self, session: ReleaseSession) -> str:
        awaited = [each for each in self.workloads if await _should_serve(session, each)]
        services = [PlannedWorkload(title=each.metadata.name, objects=[codec.to_builtins(each)]) for each in awaited]
        return await self._wait(session, WorkloadWaiter(session, services, [each.key for each in services]), awaited)


def _has_only_new_pods(session: ReleaseSession, previous: Deployment) -> bool:
    """The old pods stop once the new ones are ready, even if those fail a moment later."""
    live = session.view.get(Deployment, session.namespace, previous.metadata.name)
    pods, began = newest_pods(session.view, live) if live else [], session.run.operation.obj.metadata.created_seconds
    return bool(pods) and all(each.metadata.created_seconds > began for each in pods)


async def _should_serve(session: ReleaseSession, previous: _Server) -> bool:
    """The release may have started a service that was stopped."""
    if isinstance(previous, Deployment) and (live := await session.get(Deployment, previous.metadata.name)):
        previous = replace(previous, spec=live.spec)
    return has_served(session.view, previous)
