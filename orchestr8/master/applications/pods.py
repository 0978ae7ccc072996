"""Find out why a release's new pods do not start, and decide when to give up on them.

A release gives up on a crashing pod sooner than `apply --wait`, where a pod may crash until its dependencies are up.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Sequence

import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.images.loaded_image import FAILED, LOADED, LoadedImage
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.api.operation import TIMED_OUT, WORK_FAILED
from orchestr8.api.pods.container import Container
from orchestr8.api.pods.pod import Pod
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.stateful import ControllerRevision
from orchestr8.applications.health import has_failed_health_check
from orchestr8.applications.plan import ObjectKey
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.controllers.workloads.revisions import REVISION_LABEL, current_replica_set
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.event_summaries import events_about
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.problems import CrashLog, Problem
from orchestr8.store.view import View
from orchestr8.util.log_excerpt import EXCERPT_LINES

_CHECK_SECONDS = 0.5
_CRASHING_SECONDS = 12.0  # long enough for the node to have restarted the container
_PERSISTENT_SECONDS = 15.0  # long enough for the node to have retried
_MAX_DIAGNOSED_PODS = 3
_UNHEALTHY = "Unhealthy"
_PULL_REASONS = ("ErrImagePull", "ImagePullBackOff")
_CLOSED_PORT = (
    "the port is still closed. Check --port, and that the application listens on 0.0.0.0 and not on localhost"
)


Workload = Deployment | DaemonSet | Job


def find_workload(view: View, namespace: str, key: ObjectKey) -> Workload | None:
    stored = view.stored(key[0], namespace, key[1])
    return stored.obj if stored is not None and isinstance(stored.obj, Workload) else None


def main_container_of(workload: Workload) -> Container:
    containers = workload.spec.template.spec.containers
    return next((each for each in containers if each.name == workload.metadata.name), containers[0])


def newest_replica_set(view: View, deployment: Deployment) -> ReplicaSet | None:
    return current_replica_set(
        deployment, [each for each in view.owned_by(deployment.metadata) if isinstance(each, ReplicaSet)]
    )


def newest_pods(view: View, workload: Workload) -> list[Pod]:
    """Return the pods of the workload's present template that are not terminating, including finished ones."""
    owner = newest_replica_set(view, workload) if isinstance(workload, Deployment) else workload
    owned = view.owned_by(owner.metadata) if owner is not None else []
    pods = [each for each in owned if isinstance(each, Pod) and not each.metadata.deletion_timestamp]
    if not isinstance(workload, DaemonSet):
        return pods
    last = max(
        (each for each in owned if isinstance(each, ControllerRevision)),
        key=lambda each: each.revision or 0,
        default=None,
    )
    if last is None or workload.status.observed_generation != workload.metadata.generation:
        return []
    return [
        each for each in pods if each.metadata.labels.get(REVISION_LABEL) == last.metadata.labels.get(REVISION_LABEL)
    ]


def find_loaded_image(view: View, name: str) -> LoadedImage | None:
    try:
        exact = complete(name)
    except InvalidImageName:
        return None
    return next((each for each in view.list(LoadedImage) if exact in each.spec.normalized_names), None)


def loaded_on(image: LoadedImage) -> set[str]:
    return {each.node for each in image.status.nodes if each.state == LOADED}


def load_failures(image: LoadedImage) -> dict[str, str]:
    failed = (each for each in image.status.nodes if each.state == FAILED)
    return {each.node: f"{each.node} cannot load the image: {each.message}" for each in failed}


def ready_nodes(view: View) -> set[str]:
    return {each.metadata.name for each in view.list(Node) if each.is_ready}


def is_backing_off(view: View, pod: Pod, now: dt.datetime) -> bool:
    """Return whether the pod has failed to pull or to run, and may wait for minutes before it tries again."""
    problem = None if pod.is_ready else pod_problem(view, pod, now)
    return problem is not None and (problem.reason in _PULL_REASONS or problem.log is not None)


class StartWatch:
    """Follows pods that should start. ``subject`` names them in messages, and ``hint`` is the default next step."""

    def __init__(
        self,
        session: ReleaseSession,
        subject: str,
        hint: str,
        workload: Workload | None = None,
        is_unhealthy: Callable[[Pod], bool] = lambda pod: False,
    ) -> None:
        self._is_unhealthy = is_unhealthy
        self._session, self._subject, self._hint = session, subject, hint
        self._deployment = codec.to_builtins(workload) if isinstance(workload, Deployment) else None
        self._may_read = session.may(Attributes("list", "", "pods", namespace=session.namespace))
        self._started = self._checked_at = self._since = trio.current_time()
        self._crashed_at: float | None = None
        self._problem: Problem | None = None
        self._has_warned = False

    async def pause(self, pods: Sequence[Pod], state: str, *, is_patient: bool = False) -> None:
        """Wait a moment, or raise OperationFailed. ``state`` describes the wait if no pod has a problem.

        With ``is_patient``, a crash does not count against the pod.
        """
        session, now = self._session, trio.current_time()
        if now - self._checked_at >= _CHECK_SECONDS or session.is_overdue:
            self._diagnose(pods, now)
        problem, self._crashed_at = self._problem, None if is_patient else self._crashed_at
        if session.is_overdue or self._is_hopeless(now):
            if problem is not None and (log := problem.log or self._unhealthy_log(problem, pods)) is not None:
                await session.print_log(log, f"Last log lines of {log.pod}:", EXCERPT_LINES)
            # A remedy that names the pod is useless once the release has removed it.
            is_about_pod = problem is None or any(each.metadata.name in problem.remedy for each in pods)
            raise OperationFailed(
                f"{self._subject} did not start: {problem.cause if problem else state}",
                self._hint if problem is None or is_about_pod else problem.remedy,
                TIMED_OUT if session.is_overdue else WORK_FAILED,
            )
        if problem is None:
            await session.pause(f"starting {self._subject}")
            return
        is_closed = problem.reason == _UNHEALTHY and "refused" in problem.cause and self._crashed_at is None
        if is_closed and not self._has_warned and now - self._started >= _PERSISTENT_SECONDS:
            session.warn(_CLOSED_PORT)
            self._has_warned = True
        is_failing = problem.lasting or problem.log is not None
        step = f"{self._subject} cannot start" if is_failing else f"starting {self._subject}"
        await session.pause(f"{step}: {problem.cause}")

    def _is_hopeless(self, now: float) -> bool:
        if (problem := self._problem) is None:
            return False
        if problem.reason == _UNHEALTHY and problem.lasting:
            return True
        if problem.log is not None and self._crashed_at is not None and now - self._crashed_at >= _CRASHING_SECONDS:
            return True
        return problem.lasting and now - self._since >= _PERSISTENT_SECONDS

    def _diagnose(self, pods: Sequence[Pod], now: float) -> None:
        unready = [each for each in pods if self._may_read and not each.is_ready][:_MAX_DIAGNOSED_PODS]
        problem = next(filter(None, map(self._find_problem, unready)), None)
        if problem is None or self._problem is None or problem.id != self._problem.id:
            self._since = now
        if problem is not None and problem.log is not None and self._crashed_at is None:
            self._crashed_at = now
        self._problem, self._checked_at = problem, now

    def _find_problem(self, pod: Pod) -> Problem | None:
        view, node = self._session.view, pod.spec.node_name or ""
        for container in pod.spec.containers if node else ():
            image = find_loaded_image(view, container.image or "")
            if image is None or node in loaded_on(image):
                continue
            if cause := load_failures(image).get(node):
                return Problem(reason=FAILED, cause=cause, hurts=node, remedy="orchestr8 image list", lasting=True)
            if loaded_on(image) & ready_nodes(view):  # the node may report a failed pull while the copy is slow
                cause = f"{node} is copying the image"
                return Problem(reason="Copying", cause=cause, hurts=node, remedy="orchestr8 image list")
        return self._failed_health_check(pod) or pod_problem(view, pod, self._session.deps.clock.now())

    def _failed_health_check(self, pod: Pod) -> Problem | None:
        """Report a container that has used up its HEALTHCHECK's retries, or that was killed for a probe."""
        events, now = events_about(self._session.view, pod.metadata.uid), self._session.deps.clock.now()
        is_unhealthy = self._deployment and has_failed_health_check(self._deployment, [codec.to_builtins(pod)], now)
        if (
            not is_unhealthy
            and not self._is_unhealthy(pod)
            and not any(each.reason == "Killing" and "probe" in (each.message or "") for each in events)
        ):
            return None
        failures = [each for each in events if each.reason == _UNHEALTHY]
        last = max(failures, key=lambda each: int(each.metadata.resource_version or 0), default=None)
        cause = f"it failed its health check: {last.message}" if last else "it failed its health check"
        return Problem(reason=_UNHEALTHY, cause=cause, hurts=pod.metadata.name, remedy=self._hint, lasting=True)

    @staticmethod
    def _unhealthy_log(problem: Problem, pods: Sequence[Pod]) -> CrashLog | None:
        pod = next((each for each in pods if not each.is_ready), None)
        if pod is None or problem.reason != _UNHEALTHY or not pod.status.container_statuses:
            return None
        status = pod.status.container_statuses[0]
        return CrashLog(pod.metadata.name, status.name, previous=status.restart_count > 0)
