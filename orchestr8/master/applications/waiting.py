"""Wait until the workloads of a release have started, are healthy or have completed."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from shlex import quote

import trio

from orchestr8.api.machinery.conditions import find_condition
from orchestr8.api.operation import RESULT
from orchestr8.api.pods.pod import ContainerStatus, Pod, PodTemplateSpec
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.plan import COMPLETED, HEALTHY, STARTED, ObjectKey, PlannedWorkload
from orchestr8.applications.release_request import RELEASE_COMMAND
from orchestr8.errors import Conflict
from orchestr8.master.applications.command import describe_failure
from orchestr8.master.applications.corrections import has_data, is_in_first_start
from orchestr8.master.applications.pods import StartWatch, Workload, find_workload, newest_pods, newest_replica_set
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.controllers.workloads.deployment_status import is_complete
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.stability import StabilityWatch, has_succeeded
from orchestr8.problems import CrashLog
from orchestr8.store.view import View
from orchestr8.util.log_excerpt import EXCERPT_LINES

_REFUSED_SECONDS = 15.0


class TemplateReplaced(Conflict):
    """Another client has changed or deleted a workload while a release was waiting for it."""

    def __init__(self, name: str, kind: str = "Deployment") -> None:
        super().__init__(f"another client changed or deleted {kind.lower()} {name} during the release")


class WorkloadWaiter:
    """Waits until the session's deadline. ``planned`` are the services of a project, which may wait for each other."""

    def __init__(
        self,
        session: ReleaseSession,
        planned: Sequence[PlannedWorkload] = (),
        restarted: Collection[ObjectKey] = (),
        *,
        tolerates_crashes: bool = False,
    ) -> None:
        self._session, self._planned = session, {each.key: each for each in planned}
        self.tolerates_crashes = tolerates_crashes
        self._restarted = [key for key in restarted if key in self._planned]
        self._stability = StabilityWatch()
        self._reported: set[str] = set()

    def report(self, line: str) -> None:
        """Print a result once, although several services may have waited for it."""
        if line not in self._reported:
            self._reported.add(line)
            self._session.run.print(RESULT, line)

    async def wait_for_dependencies(self, workload: PlannedWorkload) -> None:
        for each in workload.depends_on:
            try:
                reached = await self.wait(each.workload, each.condition, each.container)
                if each.condition != STARTED and _is_complete(reached):
                    self.report(describe_rollout(reached))
            except OperationFailed as error:
                if each.is_required:
                    cause = f"it depends on {each.title}: {error.message}"
                    message = f"{workload.title} was not started or updated because {cause}"
                    raise OperationFailed(message, error.hint, error.reason) from error
                self._session.warn(f"starting {workload.title} without {each.title}: {error.message}")

    async def wait(
        self, key: ObjectKey, condition: str = HEALTHY, container: str = "", *, template: PodTemplateSpec | None = None
    ) -> Workload:
        """Wait for one container, or else until only pods of ``template``, or of the present one, receive requests."""
        session, (kind, name) = self._session, key
        await session.deps.store.read_barrier()
        first, started = find_workload(session.view, session.namespace, key), trio.current_time()
        if first is None or template not in (None, first.spec.template):
            raise TemplateReplaced(name, kind)
        title = self._planned[key].title if key in self._planned else name
        hint = (
            f"orchestr8 why {quote('deploy' if kind == 'Deployment' else kind.lower())}/{quote(name)} -n "
            f"{session.namespace}"
        )
        watch = StartWatch(
            session, title, hint, first, partial(self._is_unhealthy, key), may_migrate=self._may_migrate(first)
        )
        while True:
            workload = find_workload(session.view, session.namespace, key)
            if workload is None or workload.spec.template != first.spec.template:
                raise TemplateReplaced(name, kind)
            pods, starting = newest_pods(session.view, workload), self._observe_starts()
            if isinstance(workload, Job):
                await self._check_job(workload, pods)
            if _has_reached(workload, pods, condition, container) and (
                container or self._is_stable([each for each in pods if self._is_new(key, each)])
            ):
                return workload
            refusal = _refusal(session.view, workload)
            if refusal and trio.current_time() - started >= _REFUSED_SECONDS:
                raise OperationFailed(f"{title} did not start: {refusal}")
            if self._planned and any(map(_is_restarted_after_success, _statuses(pods))):
                hint = 'set `restart: "no"` for a service that is meant to exit'
                raise OperationFailed(f"{title} keeps exiting and being restarted", hint)
            # A Job limits its own retries, and a service may crash only because another one is still starting.
            is_patient = self.tolerates_crashes or kind == "Job" or bool(starting - {key})
            active = [each for each in pods if not each.has_finished]
            state = refusal or _describe(workload, active)
            await watch.pause(active, state, is_patient=is_patient, is_migrating=self._is_migrating(key))

    def _may_migrate(self, workload: Workload) -> bool:
        """Without a release command, an application with data may migrate when it starts."""
        others = (find_workload(self._session.view, self._session.namespace, key) for key in self._planned)
        return RELEASE_COMMAND not in workload.metadata.annotations and any(
            has_data(each.spec.template.spec) for each in (workload, *others) if each
        )

    def _is_migrating(self, awaited: ObjectKey) -> bool:
        """Return whether a Job runs, or another service with data is still starting."""
        return any(
            pod.status.phase == "Running"
            if key[0] == "Job"
            else key != awaited and has_data(pod.spec) and is_in_first_start(pod)
            for key, pod in self._new_pods()
        )

    async def _check_job(self, job: Job, pods: Sequence[Pod]) -> None:
        failed = find_condition(job, "Failed")
        if failed is not None and failed.status == "True":
            cause = failed.message
            for pod in [each for each in pods if each.status.phase == "Failed"][-1:]:
                log, cause = (
                    CrashLog(pod.metadata.name, pod.spec.containers[0].name, previous=False),
                    describe_failure(pod),
                )
                await self._session.print_log(log, f"Last log lines of {log.pod}:", EXCERPT_LINES)
            raise OperationFailed(f"job {job.metadata.name} has failed: {cause}")

    def _is_new(self, key: ObjectKey, pod: Pod) -> bool:
        """An unchanged service also gets a new pod if the release retries a failed one."""
        created, began = pod.metadata.creation_timestamp, self._session.run.operation.obj.metadata.creation_timestamp
        return key in self._restarted or bool(key in self._planned and created and began and created >= began)

    def _new_pods(self) -> Iterator[tuple[ObjectKey, Pod]]:
        view = self._session.view
        for key in self._planned:
            if (workload := find_workload(view, self._session.namespace, key)) is not None:
                yield from ((key, pod) for pod in newest_pods(view, workload) if self._is_new(key, pod))

    def _observe_starts(self) -> set[ObjectKey]:
        """Note when each container was first seen running. Return the workloads that are in their first attempt."""
        starting = set()
        for key, pod in self._new_pods():
            self._stability.observe([pod])
            for each in pod.status.container_statuses:
                has_ended = each.restart_count or any(
                    state and state.terminated for state in (each.state, each.last_state)
                )
                if not each.ready and not has_ended:
                    starting.add(key)
        return starting

    def _is_stable(self, pods: Sequence[Pod]) -> bool:
        return self.tolerates_crashes or all(self._stability.is_stable(pod) for pod in pods if not pod.has_finished)

    def _is_unhealthy(self, key: ObjectKey, pod: Pod) -> bool:
        """Return whether a new container has failed its health check for as long as Docker allows."""
        return (
            self._is_new(key, pod)
            and not self.tolerates_crashes
            and any(
                self._stability.running_seconds(pod, each)
                >= self._planned[key].unhealthy_seconds.get(each.name, math.inf)
                for each in pod.status.container_statuses
                if not each.ready
            )
        )


def describe_rollout(workload: Workload) -> str:
    name = workload.metadata.name
    if isinstance(workload, Deployment):
        return f"deployment {name} rolled out: {workload.spec.replicas} of {workload.spec.replicas} available"
    if isinstance(workload, DaemonSet):
        count = workload.status.desired_number_scheduled
        return f"daemonset {name} rolled out: available on {count} of {count} nodes"
    return (
        f"job {name} is complete: {workload.status.succeeded or 0} succeeded"
        if _is_complete(workload)
        else f"job {name} is running"
    )


def _has_reached(workload: Workload, pods: Sequence[Pod], condition: str, container: str) -> bool:
    statuses = [each for each in _statuses(pods) if container in ("", each.name)]
    if condition == COMPLETED:
        is_alone = len(workload.spec.template.spec.containers) == 1
        return _is_complete(workload) if is_alone or not statuses else any(map(has_succeeded, statuses))
    if condition == STARTED:
        states = (state for each in statuses for state in (each.state, each.last_state) if state)
        return _is_complete(workload) or any(each.running or each.terminated for each in states)
    # A Job may be a server with restarts disabled, so it need not complete.
    needs_one = isinstance(workload, Job) or bool(container and workload.spec.template.spec.containers[1:])
    return _is_complete(workload) or (needs_one and any(each.ready for each in statuses))


def _is_complete(workload: Workload) -> bool:
    if isinstance(workload, Job):
        return any(
            each.type in ("Complete", "Suspended") and each.status == "True" for each in workload.status.conditions
        )
    if (workload.status.observed_generation or 0) < (workload.metadata.generation or 0):
        return False
    if isinstance(workload, Deployment):
        return is_complete(workload, workload.status)
    status = workload.status
    return min(status.updated_number_scheduled or 0, status.number_available or 0) >= (
        status.desired_number_scheduled or 0
    )


def _describe(workload: Workload, pods: Sequence[Pod]) -> str:
    if isinstance(workload, Job):
        return "it has not completed"
    wanted = workload.spec.replicas if isinstance(workload, Deployment) else workload.status.desired_number_scheduled
    state = f"{sum(each.is_ready for each in pods)} of {wanted} new pods are ready"
    if not any(each.status.phase == "Running" for each in pods):
        state += ", and none is running yet, so there is no result of a health check"
    return state


def _refusal(view: View, workload: Workload) -> str:
    """Return why the newest pods cannot be created, such as a quota."""
    newest = newest_replica_set(view, workload) if isinstance(workload, Deployment) else None
    condition = find_condition(newest, "ReplicaFailure") if newest is not None else None
    return condition.message or "" if condition is not None else ""


def _statuses(pods: Iterable[Pod]) -> Iterator[ContainerStatus]:
    return (each for pod in pods for each in pod.status.container_statuses)


def _is_restarted_after_success(status: ContainerStatus) -> bool:
    waiting, last = status.state and status.state.waiting, status.last_state and status.last_state.terminated
    return bool(waiting and waiting.reason == "CrashLoopBackOff" and last and last.exit_code == 0)
