"""Find out why a release's new pods do not start, and decide when to give up on them.

A release gives up on a crashing pod sooner than `apply --wait`, where a pod may crash until its dependencies are up.
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable, Sequence

import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.node import Node
from orchestr8.api.encoding import codec
from orchestr8.api.images.loaded_image import FAILED, LOADED, LoadedImage
from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.api.operation import NOTE, TIMED_OUT, WORK_FAILED, operation_command
from orchestr8.api.pods.closed_port import ClosedPort, describe_wait
from orchestr8.api.pods.container import Container
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.api.well_known import HAS_SERVED
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.stateful import ControllerRevision
from orchestr8.applications.health import has_failed_health_check
from orchestr8.applications.plan import ObjectKey
from orchestr8.master.applications import corrections
from orchestr8.master.applications.session import ReleaseSession
from orchestr8.master.controllers.workloads.revisions import REVISION_LABEL, current_replica_set
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.event_summaries import events_about
from orchestr8.master.state.object_state import pods_of
from orchestr8.master.status.problems.cluster import pod_problem
from orchestr8.problems import CrashLog, Problem
from orchestr8.store.view import View
from orchestr8.util.log_excerpt import EXCERPT_LINES

_CHECK_SECONDS = 0.5
_CRASHING_SECONDS = 12.0  # long enough for the node to have restarted the container
_PERSISTENT_SECONDS = 15.0  # long enough for the node to have retried
_WRONG_PORT_SECONDS = 10.0  # for a server that opens its ports one after the other
_MAX_DIAGNOSED_PODS = 3
_UNHEALTHY = "Unhealthy"
_PULL_REASONS = ("ErrImagePull", "ImagePullBackOff")
_COPYING = "Copying"
_SLOW_REASONS = (_UNHEALTHY, "ContainerCreating")  # a pod that is only slow has these too
_CLIENT_ERROR = re.compile(r"statuscode: 4\d\d\Z")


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


def _served_ports(view: View, namespace: str, name: str) -> set[int]:
    """Return the ports on which the Deployment's revisions have passed their probes."""
    deployment = view.get(Deployment, namespace, name)
    revisions = (
        (each for each in view.owned_by(deployment.metadata) if isinstance(each, ReplicaSet)) if deployment else ()
    )
    served = (each.spec.template.spec for each in revisions if HAS_SERVED in each.metadata.annotations)
    ports = set()
    for container in (each for spec in served for each in spec.containers):
        if (probe := container.startup_probe) and (action := probe.http_get or probe.tcp_socket):
            named = {each.name: each.container_port for each in container.ports}
            ports.add(named.get(action.port, 0) if isinstance(action.port, str) else action.port)
    return ports


class StartWatch:
    """Follows pods that should start. ``subject`` names them in messages, and ``hint`` is the default next step.

    The wait for a ``workload`` gives way to a correction (corrections.py). With ``may_migrate``, its pods may change
    data while they start.
    """

    def __init__(
        self,
        session: ReleaseSession,
        subject: str,
        hint: str,
        workload: Workload | None = None,
        is_unhealthy: Callable[[Pod], bool] = lambda pod: False,
        *,
        may_migrate: bool = False,
    ) -> None:
        self._workload, self._may_migrate = workload, may_migrate
        self._is_unhealthy = is_unhealthy
        self._session, self._subject, self._hint = session, subject, hint
        self._deployment = codec.to_builtins(workload) if isinstance(workload, Deployment) else None
        self._may_read = session.may(Attributes("list", "", "pods", namespace=session.namespace))
        self._checked_at = self._since = self._closed_since = trio.current_time()
        self._crashed_at: float | None = None
        self._problem: Problem | None = None
        self._failing_since: float | None = None
        self._closed: ClosedPort | None = None
        self._has_explained_wait = False
        self._loaded_at: dict[str, float] = {}
        # A rehearsal's copy has no earlier revisions.
        self._served = (
            _served_ports(session.view, session.run.operation.namespace, workload.metadata.name) if workload else set()
        )
        self._silent_seconds = corrections.silent_start_seconds(pods_of(session.view, workload) if workload else ())

    async def pause(
        self, pods: Sequence[Pod], state: str, *, is_patient: bool = False, is_migrating: bool = False
    ) -> None:
        """Wait a moment, or raise OperationFailed. ``state`` describes the wait if no pod has a problem.

        With ``is_patient``, a crash does not count against the pod. ``is_migrating`` means that an undo could interrupt
        the migration of another workload.
        """
        session, now = self._session, trio.current_time()
        if is_diagnosed := now - self._checked_at >= _CHECK_SECONDS or session.is_overdue:
            self._diagnose(pods, now)
        problem, self._crashed_at = self._problem, None if is_patient else self._crashed_at
        is_protected = is_migrating or self._is_possibly_migrating(pods)
        is_failing = self._has_failed_for(corrections.FAILING_SECONDS, now)
        correction = self._find_correction(pods, now, is_protected=is_protected) if is_diagnosed else ""
        closed = self._closed if now - self._closed_since >= _WRONG_PORT_SECONDS else None
        is_wrong_port = closed is not None and closed.is_wrong(self._served) and not is_migrating
        if session.is_overdue or self._is_hopeless(now) or correction or is_wrong_port:
            if problem is not None and (log := problem.log or self._unhealthy_log(problem, pods)) is not None:
                await session.print_log(log, f"Last log lines of {log.pod}:", EXCERPT_LINES)
            # A remedy that names the pod is useless once the release has removed it.
            is_about_pod = problem is None or any(each.metadata.name in problem.remedy for each in pods)
            message = f"{self._subject} did not start: {self._closed or (problem.cause if problem else state)}"
            hint = self._advise(self._closed) or (self._hint if problem is None or is_about_pod else problem.remedy)
            if correction:
                raise corrections.replaced(message, correction)
            raise OperationFailed(message, hint, TIMED_OUT if session.is_overdue else WORK_FAILED)
        if problem is None:
            await session.pause(f"starting {self._subject}")
            return
        if advice := self._advise(closed):
            session.warn(f"{closed}. Unless it is still starting, {advice}")
        is_broken = problem.lasting or problem.log is not None
        step = f"{self._subject} cannot start" if is_broken else f"starting {self._subject}"
        cause = describe_wait(problem.reason, problem.cause)
        await session.pause(f"{step}: {cause}", is_failing=is_failing and not is_protected)

    def _advise(self, closed: ClosedPort | None) -> str:
        return closed.advice(self._served) if closed else ""

    def _has_failed_for(self, seconds: float, now: float) -> bool:
        is_rollout = self._workload is not None and self._session.run.is_committed
        return is_rollout and self._failing_since is not None and now - self._failing_since >= seconds

    def _is_silent(self, pods: Sequence[Pod]) -> bool:
        """Return whether nothing shows that the pods are more than slow."""
        if (problem := self._problem) is None or problem.reason not in _SLOW_REASONS:
            return False
        if (closed := self._closed) is None:
            return not _CLIENT_ERROR.search(problem.cause)
        # The temporary server of an init script fills a volume.
        is_local = closed.port in closed.loopback and not any(map(claims_of, pods))
        return not (is_local or closed.likely_ports(self._served))

    def _is_possibly_migrating(self, pods: Sequence[Pod]) -> bool:
        return self._may_migrate and self._is_silent(pods) and any(map(corrections.is_in_first_start, pods))

    def _find_correction(self, pods: Sequence[Pod], now: float, *, is_protected: bool) -> str:
        """Return the request that replaces this release now, or ""."""
        session = self._session
        patience = self._silent_seconds if self._is_silent(pods) else corrections.REPLACE_SECONDS
        correction = corrections.find_correction(session) if self._has_failed_for(patience, now) else ""
        if correction and is_protected and not self._has_explained_wait:
            self._has_explained_wait = True
            cancel = operation_command("cancel", session.run.operation.name, session.namespace)
            reason = "a new pod may be migrating its data"
            session.run.print(NOTE, f"This release delays {correction}, because {reason}. To stop it: {cancel}")
        return "" if is_protected else correction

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
        if problem is None or problem.reason == _COPYING:
            self._failing_since = None if self._crashed_at is None else self._failing_since
        elif self._failing_since is None:
            self._failing_since = now
        closed = ClosedPort.parse(problem.cause) if problem and problem.reason == _UNHEALTHY else None
        if closed != self._closed:
            self._closed, self._closed_since = closed, now
        self._problem, self._checked_at = problem, now

    def _find_problem(self, pod: Pod) -> Problem | None:
        view, node = self._session.view, pod.spec.node_name or ""
        problem = self._failed_health_check(pod) or pod_problem(view, pod, self._session.deps.clock.now())
        for container in pod.spec.containers if node else ():
            if (image := find_loaded_image(view, container.image or "")) is None:
                continue
            if node in loaded_on(image):
                if problem and problem.reason in _PULL_REASONS and self._is_just_loaded(node):
                    return None
                continue
            if cause := load_failures(image).get(node):
                return Problem(reason=FAILED, cause=cause, hurts=node, remedy="orchestr8 image list", lasting=True)
            if loaded_on(image) & ready_nodes(view):  # the node may report a failed pull while the copy is slow
                cause = f"{node} is copying the image"
                return Problem(reason=_COPYING, cause=cause, hurts=node, remedy="orchestr8 image list")
        return problem

    def _is_just_loaded(self, node: str) -> bool:
        """A pod that has arrived before its image shows the failed pull until its next attempt."""
        return trio.current_time() - self._loaded_at.setdefault(node, trio.current_time()) < _PERSISTENT_SECONDS

    def _failed_health_check(self, pod: Pod) -> Problem | None:
        """Report a container that has used up its HEALTHCHECK's retries, or that was killed for a probe."""
        events, now = events_about(self._session.view, pod), self._session.deps.clock.now()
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
