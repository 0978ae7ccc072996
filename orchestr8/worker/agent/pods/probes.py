"""Runs container probes and lifecycle hooks: exec, HTTP, TCP, gRPC and sleep.

Liveness and readiness probes wait for the startup probe. A container without a startup probe counts as started, and one
without a readiness probe is ready once started. Success is an HTTP status from 200 to 399, exit code 0, or an accepted
connection. An exec timeout counts only the time that the process runs, so a slow runtime never fails a probe. Source:
Kubernetes, "Configure Liveness, Readiness and Startup Probes".
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.pods.closed_port import without_ports
from orchestr8.api.pods.pod import Container, HTTPGetAction, LifecycleHandler, Pod, PodStatus, Probe
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.errors import DeadlineExceeded, Orchestr8Error
from orchestr8.util.digits import is_whole_number
from orchestr8.util.exposition import Histogram
from orchestr8.util.running_time import move_on_after_running
from orchestr8.util.wakeup import Poll
from orchestr8.worker.agent.environment import ConfigMissing, Lookup, with_hidden_words
from orchestr8.worker.agent.host.base import Host, HttpRequest, ProbeFailed
from orchestr8.worker.agent.host.volumes.freezer import until_paused
from orchestr8.worker.agent.pods.observed import ProbeState
from orchestr8.worker.agent.pods.probe_schedule import NORMAL_START_SECONDS, ProbeSchedule
from orchestr8.worker.agent.pods.status import CONTAINER_ID_PREFIX
from orchestr8.worker.runtime.base import ExecSession, ExecSpec, Runtime, RuntimeUnavailable

Attempt = Callable[[Probe], Awaitable[None]]
ReportProbeState = Callable[[ProbeState], None]
RecordProbeFailure = Callable[[str, str], None]
STARTING = "Startup probe has not passed yet"  # the start of a message that is no cause for a warning
_START_MESSAGES_MAX = 12
_STALL_SECONDS = 0.5
_ACCEPT_SECONDS, _ACCEPT_POLL_SECONDS = 0.9, 0.1  # within the shortest timeout of a probe
_OUTPUT_LINES_MAX = 5
OUTPUT_BYTES_MAX = 1024  # how much of a command's output the event shows
_AGE_RESOLUTION_SECONDS = 0.01  # the kernel records the start of a process in clock ticks
_DURATION_BOUNDS_SECONDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)  # the kubelet's buckets


class ProbeErrored(ProbeFailed):
    """Raised when a probe could not be run, so that the container's health is unknown."""


class _ProbeSkipped(ProbeFailed):
    """Raised while a backup has paused the container, which could not answer."""


class ProbeTotals:
    """The results and durations of one probe, across restarts of its container. The names are the kubelet's."""

    def __init__(self) -> None:
        self.results = Counter[str]()
        self.durations = Histogram(_DURATION_BOUNDS_SECONDS)

    def record(self, result: str, seconds: float) -> None:
        self.results[result] += 1
        if result != "failed":  # as in the kubelet, so that timeouts do not hide the usual duration
            self.durations.observe(seconds)


class ContainerProbes:
    """Runs the probes of a pod's running containers.

    ``run(probe, container, container_id)`` raises ProbeFailed. ``report(container, state)`` is called when the results
    change, and ``record_failure(container, message)`` for failures. ``may_be_serving(container)`` is false while its
    ports are closed. ``totals`` is keyed by the container's name, and then by Startup, Readiness or Liveness.
    """

    def __init__(
        self,
        run: Callable[[Probe, Container, str], Awaitable[None]],
        report: Callable[[Container, ProbeState], None],
        record_failure: Callable[[Container, str], None],
        may_be_serving: Callable[[Container], Awaitable[bool]],
    ) -> None:
        self._may_be_serving = may_be_serving
        self._run = run
        self._report = report
        self._record_failure = record_failure
        self._scopes: dict[str, trio.CancelScope] = {}  # by container id
        self.totals = defaultdict[str, defaultdict[str, ProbeTotals]](partial(defaultdict, ProbeTotals))

    def follow(self, running: Mapping[str, Container], status: PodStatus, nursery: trio.Nursery) -> None:
        """Start probing new containers, and stop probing those that are no longer running.

        ``running`` is keyed by container ID. ``status`` is the pod's last published status.
        """
        for container_id in self._scopes.keys() - running.keys():
            self._scopes.pop(container_id).cancel()
        for container_id in running.keys() - self._scopes.keys():
            container = running[container_id]
            scope = self._scopes[container_id] = trio.CancelScope()
            state = _initial_state(container, container_id, status)
            self._report(container, state)
            if _has_probes(container):
                nursery.start_soon(self._probe, scope, container, state)

    async def _probe(self, scope: trio.CancelScope, container: Container, state: ProbeState) -> None:
        async def attempt(probe: Probe) -> None:
            with until_paused(state.container_id) as pause:
                await self._run(probe, container, state.container_id)
            if pause.cancelled_caught:
                raise _ProbeSkipped("the container is paused")

        with scope:
            await run_probes(
                container,
                state,
                attempt,
                lambda changed: self._report(container, changed),
                lambda kind, message: self._record_failure(container, message),
                self.totals[container.name],
                partial(self._may_be_serving, container),
            )


def _initial_state(container: Container, container_id: str, status: PodStatus) -> ProbeState:
    """Return the container's last known probe state, so that readiness does not flap when the agent restarts."""
    if not _has_probes(container):
        return ProbeState(container_id=container_id, started=True, ready=True)
    for earlier in (*status.init_container_statuses, *status.container_statuses):
        if earlier.name == container.name and earlier.container_id == f"{CONTAINER_ID_PREFIX}{container_id}":
            return ProbeState(container_id=container_id, started=bool(earlier.started), ready=earlier.ready)
    return ProbeState(container_id=container_id)


def _has_probes(container: Container) -> bool:
    return any((container.startup_probe, container.liveness_probe, container.readiness_probe))


class ProbeCounts(msgspec.Struct, frozen=True):
    """Counts of consecutive probe results.

    ``outcome`` is None until a threshold is first reached. ``errored`` means that the probe cannot be run and that this
    has been reported.
    """

    successes: int = 0
    failures: int = 0
    outcome: bool | None = None
    errored: bool = False


def count_result(counts: ProbeCounts, probe: Probe, success: bool) -> ProbeCounts:
    """Return the counts after one more result."""
    successes = counts.successes + 1 if success else 0
    failures = 0 if success else counts.failures + 1
    outcome = counts.outcome
    if successes >= (probe.success_threshold or 1):
        outcome = True
    elif failures >= (probe.failure_threshold or 3):
        outcome = False
    return ProbeCounts(successes, failures, outcome)


async def run_probes(
    container: Container,
    verdict: ProbeState,
    attempt: Attempt,
    report: ReportProbeState,
    record_failure: RecordProbeFailure,
    totals: Mapping[str, ProbeTotals],
    may_be_serving: Callable[[], Awaitable[bool]],
) -> None:
    """Run a container's probes until cancelled.

    ``verdict`` is the previous state; a container that has already started skips its startup probe. ``attempt`` raises
    ProbeFailed. ``record_failure(kind, message)`` records an event. ``ProbeSchedule`` explains ``may_be_serving``.
    """

    def update(**changes: bool | str) -> None:
        nonlocal verdict
        changed = msgspec.structs.replace(verdict, **changes)
        if changed != verdict:
            verdict = changed
            report(verdict)

    def prober(kind: str, probe: Probe, *, is_starting: bool) -> _Prober:
        schedule = ProbeSchedule(probe, may_be_serving, is_starting=is_starting)
        return _Prober(kind, probe, schedule, attempt, partial(record_failure, kind), totals[kind])

    startup, readiness = container.startup_probe if not verdict.started else None, container.readiness_probe
    if startup is not None and not await prober("Startup", startup, is_starting=True).wait_for_startup():
        update(unhealthy="failed startup probe")
        return
    if startup is not None and readiness is not None and proves_readiness(startup, readiness):
        readiness = msgspec.structs.replace(readiness, initial_delay_seconds=readiness.period_seconds or 10)
        update(started=True, ready=True)
    update(started=True, ready=verdict.ready or readiness is None)
    async with trio.open_nursery() as nursery:
        if readiness is not None:
            run = prober("Readiness", readiness, is_starting=not verdict.ready).run_periodically
            nursery.start_soon(run, lambda ok: update(ready=ok))
        if container.liveness_probe is not None:
            run = prober("Liveness", container.liveness_probe, is_starting=False).run_periodically
            nursery.start_soon(run, lambda ok: update(unhealthy="" if ok else "failed liveness probe"))


def proves_readiness(startup: Probe, readiness: Probe) -> bool:
    """Return whether the readiness probe would only repeat the check that the startup probe has just passed."""
    timing = dict.fromkeys(("period_seconds", "failure_threshold", "initial_delay_seconds"))
    is_same_check = msgspec.structs.replace(startup, **timing) == msgspec.structs.replace(readiness, **timing)
    return is_same_check and not readiness.initial_delay_seconds


@dataclass
class _Prober:
    """Runs one probe of a container."""

    kind: str
    probe: Probe
    schedule: ProbeSchedule
    attempt: Attempt
    record_failure: Callable[[str], None]
    totals: ProbeTotals
    counts: ProbeCounts = field(default_factory=ProbeCounts)

    async def wait_for_startup(self) -> bool:
        """Return whether the container has started. Failures are expected at first, so only lasting ones warn."""
        reported, warn_at = [""], trio.current_time() + NORMAL_START_SECONDS
        while self.counts.outcome is None:
            problem = await self._probe_next()
            if problem and (self.counts.outcome is False or trio.current_time() >= warn_at):
                self.record_failure(f"Startup probe failed: {problem}")
                warn_at = math.inf
            elif problem and problem != reported[-1] and len(reported) <= _START_MESSAGES_MAX:
                reported.append(problem)
                # `why` and releases judge a slow start by the newest message, so the last one omits the open ports.
                text = problem if len(reported) <= _START_MESSAGES_MAX else without_ports(problem)
                self.record_failure(f"{STARTING if warn_at < math.inf else 'Startup probe failed'}: {text}")
        return self.counts.outcome

    async def run_periodically(self, report: Callable[[bool], None]) -> None:
        while True:
            problem = await self._probe_next()
            # Report only the first consecutive failure and the one that reaches the threshold.
            if problem and self.counts.failures in (1, self.probe.failure_threshold or 3):
                self.record_failure(f"{self.kind} probe failed: {problem}")
            if self.counts.outcome is not None:
                report(self.counts.outcome)

    async def _probe_next(self) -> str:
        """Run the next attempt when it is due, and return why it failed, if that counts."""
        is_counted = await self.schedule.wait()
        probe, problem, started_at = self.probe, "", trio.current_time()
        try:
            # An exec probe enforces its own timeout, which must exclude the runtime's delays.
            await (self.attempt(probe) if probe.exec is not None else _attempt_with_timeout(probe, self.attempt))
        except ProbeFailed as error:
            self.schedule.is_starting &= not isinstance(error, ProbeErrored)  # haste does not help a broken probe
            if isinstance(error, _ProbeSkipped) or not is_counted:
                return ""
            if isinstance(error, ProbeErrored):
                self._record_error(error, trio.current_time() - started_at)
                return ""
            problem = error.message or "failed"
        self.totals.record("failed" if problem else "successful", trio.current_time() - started_at)
        self.counts = count_result(self.counts, probe, not problem)
        if not problem:
            self.schedule.record_success()
        return problem

    def _record_error(self, error: ProbeErrored, seconds: float) -> None:
        self.totals.record("unknown", seconds)
        if not self.counts.errored:
            self.record_failure(f"{self.kind} probe errored and resulted in unknown state: {error.message}")
        self.counts = msgspec.structs.replace(self.counts, errored=True)


async def _attempt_with_timeout(probe: Probe, attempt: Attempt) -> None:
    seconds = probe.timeout_seconds or 1
    deadline = trio.current_time() + seconds
    with move_on_after_running(seconds) as timeout:
        await attempt(probe)
    if timeout.cancelled_caught:
        raise _timeout_error(seconds, deadline)


def _timeout_error(seconds: float, deadline: float) -> ProbeFailed:
    """A worker that notices the timeout late was stalled, and may have missed the answer."""
    if trio.current_time() - deadline > _STALL_SECONDS:
        return ProbeErrored("it timed out while the worker itself was stalled: check the node's load")
    return ProbeFailed(f"timed out after {seconds} s")


async def run_handler(
    action: Probe | LifecycleHandler,
    pod: Pod,
    container: Container,
    container_id: str,
    *,
    ip: str,
    host: Host,
    runtime: Runtime,
    lookup: Lookup,
) -> None:
    """Run a probe or hook, and raise ProbeFailed if it fails.

    The caller's cancel scope sets the timeout, except for an exec probe.
    """
    if action.exec is not None:
        timeout_seconds = (action.timeout_seconds or 1) if isinstance(action, Probe) else math.inf
        try:
            command = with_hidden_words(action.exec.command, pod, container, lookup)
        except ConfigMissing as error:
            raise ProbeErrored(error.message) from error
        await _exec(command, container_id, runtime, timeout_seconds)
    elif action.http_get is not None:
        await _http_get(action.http_get, container, ip, host)
    elif action.tcp_socket is not None:
        await host.tcp_connect(action.tcp_socket.host or ip, port_number(container, action.tcp_socket.port))
    elif isinstance(action, Probe) and action.grpc is not None:
        await host.grpc_health(ip, action.grpc.port, action.grpc.service or "")
    elif isinstance(action, LifecycleHandler) and action.sleep is not None:
        await trio.sleep(action.sleep.seconds)
    else:
        raise ProbeFailed("this kind of probe is not supported: use exec, httpGet, tcpSocket or grpc")


def refused_startup_port(probe: Probe, container: Container, error: ProbeFailed) -> int | None:
    """Return the pod's own port if it has refused the startup probe."""
    action = probe.http_get or probe.tcp_socket
    if probe != container.startup_probe or action is None or action.host:
        return None
    return port_number(container, action.port) if error.message.lower().endswith("connection refused") else None


def own_startup_port(probe: Probe, pod: Pod, container: Container) -> int | None:
    """Return the port of an application's TCP startup probe. In other workloads, it works as in Kubernetes."""
    action, is_application = probe.tcp_socket, not {APPLICATION_LABEL, PROJECT_LABEL}.isdisjoint(pod.metadata.labels)
    if not is_application or probe != container.startup_probe or action is None or action.host:
        return None
    return port_number(container, action.port)


async def wait_until_accepted(host: Host, pid: int, ip: str, port: int) -> None:
    """Raise ProbeFailed unless the server takes the probe's connection from the kernel.

    gunicorn and uWSGI open their port before they load the application, which may then crash.
    """
    poll, was_open = Poll(_ACCEPT_POLL_SECONDS), False
    with trio.move_on_after(_ACCEPT_SECONDS):
        while sockets := [each for each in await host.listening_sockets(pid) if each.port == port]:
            if not any(each.has_backlog for each in sockets):
                return
            was_open = True
            await poll.pause()
        if not was_open:  # the server has just exited, or a runtime with a kernel of its own hides the sockets
            await host.tcp_connect(ip, port)
            return
    raise ProbeFailed(f"the server has opened port {port}, but does not accept connections yet")


def port_number(container: Container, port: int | str) -> int:
    """Resolve a port number or name. Raises ProbeErrored if the container has no port with that name."""
    if isinstance(port, int):
        return port
    if is_whole_number(port):
        return int(port)
    named = next((declared.container_port for declared in container.ports if declared.name == port), None)
    if named is None:
        raise ProbeErrored(f"container {container.name!r} has no port named {port!r}")
    return named


async def _exec(command: tuple[str, ...], container_id: str, runtime: Runtime, timeout_seconds: float) -> None:
    output = bytearray()
    try:
        with trio.fail_after(timeout_seconds + limits.PODMAN_CALL_SECONDS):
            async with runtime.exec(container_id, ExecSpec(command=command)) as session:
                timeout = await _read_output(session, output, timeout_seconds)
                code = await session.exit_code() if timeout is None else None
    except (trio.TooSlowError, DeadlineExceeded) as error:
        raise ProbeErrored(f"the runtime did not run the command within {limits.PODMAN_CALL_SECONDS} s") from error
    except RuntimeUnavailable as error:
        raise ProbeErrored(error.message) from error
    except Orchestr8Error as error:
        raise ProbeFailed(error.message) from error
    if timeout is not None:
        raise timeout
    if code != 0:
        raise ProbeFailed(_shorten_output(output.decode(errors="replace")) or f"command exited with code {code}")


def _shorten_output(text: str) -> str:
    """A stack trace has its cause in the first or the last line, and would be cut off before that one."""
    lines = text.strip().splitlines()
    return f"{lines[0]} ... {lines[-1]}" if len(lines) > _OUTPUT_LINES_MAX else text.strip()


async def _read_output(session: ExecSession, output: bytearray, timeout_seconds: float) -> ProbeFailed | None:
    """Read all of the output. Return an error as soon as the process has run for longer than the timeout."""
    left_seconds = timeout_seconds
    while True:
        with trio.move_on_after(left_seconds) as scope:
            while (chunk := await session.receive()) is not None:
                output += chunk[1]
                del output[OUTPUT_BYTES_MAX // 2 : -OUTPUT_BYTES_MAX // 2]
            return None
        error = _timeout_error(timeout_seconds, scope.deadline)
        left_seconds = timeout_seconds - await session.running_seconds()
        if left_seconds <= _AGE_RESOLUTION_SECONDS:
            return error


async def _http_get(action: HTTPGetAction, container: Container, ip: str, host: Host) -> None:
    request = HttpRequest(
        scheme=(action.scheme or "HTTP").lower(),
        host=action.host or ip,
        port=port_number(container, action.port),
        path=action.path or "/",
        headers=tuple((header.name, header.value) for header in action.http_headers),
    )
    status, _ = await host.http_get(request)
    if not 200 <= status < 400:
        raise ProbeFailed(f"HTTP probe failed with statuscode: {status}")
