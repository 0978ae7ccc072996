"""The immutable observed state of one pod on this node: runtime, network, files, images and probes.

sync.py and status.py depend only on this state, the desired pod and the time. Times are monotonic seconds unless they
are ``datetime``. Containers are keyed by their name in the pod spec, and their attempts are ordered oldest first.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from orchestr8.api.pods.pod import Container, ContainerStateTerminated, Pod, ResourceRequirements
from orchestr8.util.workqueue import Generation
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeContainer, Sandbox

EXIT_CODE_INTERRUPTED = 143  # as after SIGTERM: the container was stopped before completing its work
EXIT_CODE_START_ERROR = 128  # the runtime could not execute the process; same code as in Kubernetes


class PodProblem(msgspec.Struct, frozen=True, kw_only=True):
    """An error that keeps a pod or container from starting, to be retried at ``retry_at``.

    ``reason`` is shown by ``kubectl get pods``, and ``tries`` counts consecutive failures. ``image`` is the unavailable
    image, if any.
    """

    reason: str
    message: str
    since: float
    retry_at: float
    tries: int = 1
    image: str = ""


class ProbeState(msgspec.Struct, frozen=True, kw_only=True):
    """The probe results of one attempt. ``unhealthy`` is why the container must be stopped, or ""."""

    container_id: str
    started: bool = False
    ready: bool = False
    unhealthy: str = ""


EVICTED = "Evicted"  # status reason of an evicted pod, which leaves nothing behind on the node


class PodEnding(msgspec.Struct, frozen=True, kw_only=True):
    """The reason why this node is ending a pod: its active deadline, an eviction, or a phase that someone else has set.

    ``deadline`` is the monotonic time of SIGKILL.
    """

    reason: str
    message: str
    deadline: float
    phase: str = "Failed"


class ObservedPod(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that the agent knows about one pod on this node.

    For the pod:

    - ``removed``: nothing of the pod is left on this node.
    - ``paths``: the host path of each volume and pod-level file.
    - ``files``: pending until the files are written, and again after a source of files or variables changes.
    - ``attached_netns``: the path of the network namespace that has the pod's address.
    - ``resize_pending``: the reason and message if the desired resources are not allocated.
    - ``build``: in a build pod, the reason and message of its build's wait. Both are empty while the build runs.
    - ``halting``: the time of SIGKILL, set when the host shuts down.
    - ``sandbox_since``: when the sandbox was created or restarted.

    By container name:

    - ``images``: the containers whose images are present.
    - ``pulls``: the progress of the image pull.
    - ``reports``: the image report, in an inspection pod.
    - ``backoff_seconds``: the delay before the next restart.
    - ``resize_problems``: why a resize failed.

    By container ID:

    - ``start_errors``: why the start failed.
    - ``exits``: when the exit was observed.
    - ``messages``: the termination message, which may be empty.
    - ``lost``: the final state of an attempt that is gone from the runtime (lost_containers.py).
    - ``applied``, ``applied_to_pod``: the container-level and pod-level resources last applied to it.
    - ``pre_stop_begun``: the containers whose preStop hook has started.
    - ``stopped_to_start``: the containers that were stopped in order to be restarted.
    - ``interrupted``: the containers that an earlier host shutdown stopped.
    """

    ips: tuple[str, ...] = ()
    sandbox: Sandbox | None = None
    removed: bool = False
    attached_netns: str = ""
    files: Generation = Generation()
    paths: Mapping[str, str] = {}
    pod_problem: PodProblem | None = None
    containers: Mapping[str, tuple[RuntimeContainer, ...]] = {}
    images: frozenset[str] = frozenset()
    pulls: Mapping[str, str] = {}
    reports: Mapping[str, str] = {}
    problems: Mapping[str, PodProblem] = {}
    probes: Mapping[str, ProbeState] = {}
    start_errors: Mapping[str, str] = {}
    exits: Mapping[str, float] = {}
    backoff_seconds: Mapping[str, float] = {}
    messages: Mapping[str, str] = {}
    lost: Mapping[str, ContainerStateTerminated] = {}
    applied: Mapping[str, ResourceRequirements] = {}
    applied_to_pod: Mapping[str, ResourceRequirements] = {}
    resize_problems: Mapping[str, PodProblem] = {}
    resize_pending: tuple[str, str] | None = None
    build: tuple[str, str] | None = None
    pre_stop_begun: frozenset[str] = frozenset()
    stopped_to_start: frozenset[str] = frozenset()
    sandbox_since: float = 0.0
    ending: PodEnding | None = None
    halting: float | None = None
    interrupted: frozenset[str] = frozenset()

    @property
    def files_ready(self) -> bool:
        return not self.files.is_pending

    @property
    def ip(self) -> str:
        """Return the pod's primary IP address, or "" if it has none yet."""
        return self.ips[0] if self.ips else ""

    def latest(self, name: str) -> RuntimeContainer | None:
        attempts = self.containers.get(name, ())
        return attempts[-1] if attempts else None

    def current(self, name: str) -> RuntimeContainer | None:
        """Return the latest attempt, unless it exited before the sandbox was restarted."""
        state = self.latest(name)
        stale = (
            state is not None
            and state.phase is ContainerPhase.EXITED
            and self.exits.get(state.id, self.sandbox_since) < self.sandbox_since
        )
        return None if stale else state

    def probe_state(self, state: RuntimeContainer) -> ProbeState:
        probes = self.probes.get(state.name)
        return probes if probes is not None and probes.container_id == state.id else ProbeState(container_id=state.id)

    def running(self) -> list[RuntimeContainer]:
        return [
            state
            for attempts in self.containers.values()
            for state in attempts
            if state.phase is ContainerPhase.RUNNING
        ]

    def logged_attempts(self, name: str) -> list[RuntimeContainer]:
        """Return the container's attempts that have started and that the runtime still has."""
        attempts = self.containers.get(name, ())
        return [state for state in attempts if state.phase is not ContainerPhase.CREATED and state.id not in self.lost]

    def with_state(self, state: RuntimeContainer) -> ObservedPod:
        """Add or replace an attempt. An observation from an earlier lifecycle phase never replaces a later one."""
        earlier = next((earlier for earlier in self.containers.get(state.name, ()) if earlier.id == state.id), state)
        if _PHASE_ORDER.index(earlier.phase) > _PHASE_ORDER.index(state.phase):
            return self
        others = [earlier for earlier in self.containers.get(state.name, ()) if earlier.id != state.id]
        if state.id in self.start_errors and state.phase is ContainerPhase.CREATED:
            state = msgspec.structs.replace(state, phase=ContainerPhase.EXITED, exit_code=EXIT_CODE_START_ERROR)
        if state.id in self.interrupted and state.exit_code == 0:
            state = msgspec.structs.replace(state, exit_code=EXIT_CODE_INTERRUPTED)
        attempts = tuple(sorted([*others, state], key=lambda earlier: earlier.attempt))
        return msgspec.structs.replace(self, containers={**self.containers, state.name: attempts})

    def without_container(self, container_id: str) -> ObservedPod:
        left = {
            name: tuple(state for state in attempts if state.id != container_id)
            for name, attempts in self.containers.items()
        }
        exits = {key: value for key, value in self.exits.items() if key != container_id}
        errors = {key: value for key, value in self.start_errors.items() if key != container_id}
        messages = {key: value for key, value in self.messages.items() if key != container_id}
        applied = {key: value for key, value in self.applied.items() if key != container_id}
        bounds = {key: value for key, value in self.applied_to_pod.items() if key != container_id}
        return msgspec.structs.replace(
            self,
            containers=left,
            exits=exits,
            start_errors=errors,
            messages=messages,
            lost={key: value for key, value in self.lost.items() if key != container_id},
            applied=applied,
            applied_to_pod=bounds,
        )

    def without_image(self, name: str) -> ObservedPod:
        return msgspec.structs.replace(self, images=self.images - {name})

    def with_resources(self, container_id: str, container: Container, pod: Pod) -> ObservedPod:
        """Record that the desired container-level and pod-level resources have been applied to a container."""
        applied = {**self.applied, container_id: container.resources or ResourceRequirements()}
        bounds = {**self.applied_to_pod, container_id: pod.spec.resources or ResourceRequirements()}
        return msgspec.structs.replace(self, applied=applied, applied_to_pod=bounds)

    def with_configuration(self, *, follows: bool) -> ObservedPod:
        """Record a change to a ConfigMap, Secret or similar. ``follows`` is whether the pod's files depend on it."""
        files = self.files.next()
        if self.files_ready and not follows:
            files = files.done(files)
        return msgspec.structs.replace(self, files=files).with_immediate_retry()

    def with_immediate_retry(self) -> ObservedPod:
        """Cancel the backoff of problems that were caused by missing configuration or a volume."""
        problems = {
            name: msgspec.structs.replace(problem, retry_at=0.0)
            if problem.reason in ("CreateContainerConfigError", "VolumeNotReady")
            else problem
            for name, problem in self.problems.items()
        }
        problem = self.pod_problem
        if problem is not None and problem.reason in ("FailedMount", "VolumeNotReady"):
            problem = msgspec.structs.replace(problem, retry_at=0.0)
        return msgspec.structs.replace(self, problems=problems, pod_problem=problem)

    def with_problem(self, name: str, problem: PodProblem | None) -> ObservedPod:
        problems = {key: value for key, value in self.problems.items() if key != name}
        if problem is not None:
            problems[name] = problem
        return msgspec.structs.replace(self, problems=problems)

    def without_sandbox(self, sandbox_id: str) -> ObservedPod:
        """Drop a sandbox that is gone from the runtime, unless it has already been replaced."""
        if self.sandbox is None or self.sandbox.id != sandbox_id:
            return self
        return msgspec.structs.replace(self, sandbox=None, attached_netns="", containers={}, lost={})

    def with_sandbox(self, sandbox: Sandbox, now: float) -> ObservedPod:
        """Apply a runtime listing of the sandbox. Attempts that it does not include are dropped."""
        attached = self.attached_netns if sandbox.netns else ""  # the next namespace may get the same path
        changed = msgspec.structs.replace(self, sandbox=sandbox, attached_netns=attached, containers={}, lost={})
        for state in sandbox.containers:
            changed = changed.with_state(state)
        exits = {
            state.id: self.exits.get(state.id, now)
            for attempts in changed.containers.values()
            for state in attempts
            if state.phase is ContainerPhase.EXITED
        }
        return msgspec.structs.replace(changed, exits=exits)


# The phases of an attempt in order. An attempt never returns to an earlier phase.
_PHASE_ORDER = (ContainerPhase.CREATED, ContainerPhase.RUNNING, ContainerPhase.EXITED)

# The result of a step, applied to the observed state when the step finishes.
ObservedChange = Callable[[ObservedPod], ObservedPod]
