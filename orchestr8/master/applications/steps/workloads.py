"""The steps that write the plan's objects and wait for its workloads."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from shlex import quote

from orchestr8.api.well_known import RESTART_POLICY
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.boundary import Ref
from orchestr8.applications.plan import ObjectKey, PlannedWorkload, Removal
from orchestr8.master.applications import rollout
from orchestr8.master.applications.state import ReleaseContext, ReleaseStep
from orchestr8.master.applications.steps.migration import with_replicas_of
from orchestr8.master.applications.typed import as_type
from orchestr8.master.applications.waiting import describe_rollout
from orchestr8.master.applications.writing import remove_objects
from orchestr8.master.state.object_state import pods_of


@dataclass(frozen=True)
class RemoveObjects(ReleaseStep):
    removals: Sequence[Removal]

    def describe(self) -> str:
        return f"delete {', '.join(str(Ref(each.kind, each.name)) for each in self.removals)}"

    async def run(self, release: ReleaseContext) -> None:
        await remove_objects(release.session, self.removals)


class WriteShared(ReleaseStep):
    def describe(self) -> str:
        return "write the shared objects"

    async def run(self, release: ReleaseContext) -> None:
        await release.writer.write(lambda plan: plan.shared)


@dataclass(frozen=True)
class WaitForDependencies(ReleaseStep):
    workload: PlannedWorkload

    def describe(self) -> str:
        return f"wait for the dependencies of {self.workload.title}"

    async def run(self, release: ReleaseContext) -> None:
        await release.waiter.wait_for_dependencies(self.workload)


@dataclass(frozen=True)
class WaitForWorkload(ReleaseStep):
    key: ObjectKey

    def describe(self) -> str:
        return f"wait for {Ref(*self.key)}"

    async def run(self, release: ReleaseContext) -> None:
        template = release.state.template if self.key == release.state.main_key else None
        release.ready[self.key] = await release.waiter.wait(self.key, template=template)


@dataclass(frozen=True)
class RetryFailedPods(ReleaseStep):
    key: ObjectKey

    def describe(self) -> str:
        return f"retry the failed pods of {Ref(*self.key)}"

    async def run(self, release: ReleaseContext) -> None:
        await rollout.retry_failed_pods(release.session, self.key)


@dataclass(frozen=True)
class WriteWorkload(ReleaseStep):
    key: ObjectKey

    def describe(self) -> str:
        return f"write {Ref(*self.key)}"

    async def run(self, release: ReleaseContext) -> None:
        await release.writer.write(lambda plan: plan.workload(self.key).objects)
        if self.key == release.state.main_key:
            release.state.template = as_type(Deployment, release.writer.written[self.key]).spec.template


class StartStopped(ReleaseStep):
    """Applying an autoscaled Deployment keeps its replicas, and an autoscaler stays at zero."""

    def describe(self) -> str:
        return "start the stopped Deployment"

    async def run(self, release: ReleaseContext) -> None:
        if before := release.state.previous_main:
            await release.session.edit(Deployment, release.state.main, partial(with_replicas_of, before))


@dataclass(frozen=True)
class ReportRollout(ReleaseStep):
    """``titles`` has the name that the user knows for each workload."""

    titles: Mapping[ObjectKey, str]

    def describe(self) -> str:
        return "report the rollout"

    async def run(self, release: ReleaseContext) -> None:
        for key in self.titles:
            release.waiter.report(self._describe_workload(release, key))

    def _describe_workload(self, release: ReleaseContext, key: ObjectKey) -> str:
        session, workload, title = release.session, release.ready[key], self.titles[key]
        if isinstance(workload, Deployment):
            if not workload.spec.replicas:
                start = f"orchestr8 scale deploy/{quote(workload.metadata.name)} -n {session.namespace} --replicas 1"
                return f"{title} has no replicas. To start it: {start}"
            may_finish = RESTART_POLICY in workload.spec.template.metadata.annotations
            if may_finish and key not in release.state.restarted and not pods_of(session.view, workload):
                up = f"orchestr8 compose up --force-recreate {quote(title)} -n {session.namespace}"
                return f"{title} has finished; to run it again: {up}"
        return describe_rollout(workload)
