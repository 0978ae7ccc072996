"""Waits until a Compose project's services have started, are healthy or have completed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from orchestr8.cli.cluster import ResourceRef
from orchestr8.cli.display import output
from orchestr8.cli.failures import FAILED, TIMED_OUT, Failure
from orchestr8.cli.objects.compose_project import ProjectObjects, key_of
from orchestr8.cli.objects.rollouts import PodProblemFinder, rollout_progress
from orchestr8.cli.verbs.rollout import wait_rolled_out
from orchestr8.compose.convert import ConvertedProject
from orchestr8.compose.live import LiveContainer, containers_of
from orchestr8.compose.objects import Object, label_value

_POLL_SECONDS = 0.3
_COMPLETED, _HEALTHY, _STARTED = "service_completed_successfully", "service_healthy", "service_started"
_GOALS = {_COMPLETED: "has completed", _HEALTHY: "is ready", _STARTED: "is running"}


class ServiceWaiter:
    """Waits for services until the deadline. Every method raises Failure, as does ``check`` to end a wait early."""

    def __init__(
        self,
        objects: ProjectObjects,
        conversion: ConvertedProject,
        deadline: float,
        check: Callable[[Sequence[str]], None],
    ) -> None:
        self._objects, self._cluster = objects, objects.cluster
        self._conversion, self._deadline, self._check = conversion, deadline, check
        self._groups = {name: group for group in conversion.pods.values() for name in group.members}
        self._rolled_out: set[str] = set()

    def wait_for_dependencies(self, owner: str) -> None:
        for other, dependency in self._groups[owner].depends_on:
            try:
                self._wait(other, dependency["condition"])
            except Failure as failure:
                if dependency["required"]:
                    message = f"{owner} was not started or updated because it depends on {other}: {failure.message}"
                    raise Failure(message, failure.hint, failure.exit_code) from failure
                output.print_warnings([f"starting {owner} without {other}: {failure.message}"])

    def wait_until_up(self, owner: str) -> None:
        """Wait for all services of a pod. A Job may be a server with restarts disabled, so it need not complete."""
        self._wait_for_a_container(owner, _HEALTHY)
        if self._workload(owner).resource.kind != "Job":
            self._wait_rolled_out(owner)

    def _wait(self, name: str, condition: str) -> None:
        if condition == _STARTED or len(self._groups[name].members) > 1:
            self._wait_for_a_container(name, condition)
        elif condition == _HEALTHY:
            self.wait_until_up(name)
        else:
            self._wait_rolled_out(name)

    def _workload(self, name: str) -> ResourceRef:
        return self._objects.ref(*key_of(self._conversion.services[self._groups[name].owner][-1]))

    def _wait_rolled_out(self, owner: str) -> None:
        if owner not in self._rolled_out:
            item, check = self._workload(owner), partial(self._check, self._groups[owner].members)
            wait_rolled_out(
                self._cluster, item, item.namespace, self._deadline - self._cluster.clock.monotonic_seconds(), check
            )
            self._rolled_out.add(owner)

    def _wait_for_a_container(self, name: str, condition: str) -> None:
        item, finder = self._workload(name), PodProblemFinder(self._cluster)
        is_shared = len(self._groups[name].members) > 1
        with output.ProgressLine() as progress:
            while True:
                workload = self._cluster.get(item)
                pods = containers_of(self._objects.of_kinds("Pod"))
                containers = [each for each in pods if each.service == label_value(name) and not each.is_terminating]
                if any(_has_reached(each, condition) for each in containers) and not (
                    is_shared and _has_old_pods(workload)
                ):
                    return
                if rollout_progress(workload)[0] and not (condition == _COMPLETED and containers):
                    return
                self._check([name])
                timed_out = self._cluster.clock.monotonic_seconds() >= self._deadline
                finder.check(workload, force=timed_out)
                if finder.problem and any(map(_is_restarted_after_success, containers)):
                    hint = 'set `restart: "no"` for a service that is meant to exit'
                    raise Failure(f"{name} keeps exiting and being restarted", hint)
                problem = finder.problem or {
                    "cause": f"no pod {_GOALS[condition]} yet",
                    "remedy": "orchestr8 compose ps; orchestr8 status",
                }
                text = f"{item.text}: {problem['cause']}"
                if timed_out or finder.is_persistent:
                    raise Failure(text, problem["remedy"], TIMED_OUT if timed_out else FAILED)
                progress.update(text)
                self._cluster.clock.sleep(_POLL_SECONDS)


def _has_reached(container: LiveContainer, condition: str) -> bool:
    if condition == _COMPLETED:
        return container.has_succeeded
    if condition == _HEALTHY:
        return bool(container.status.get("ready"))
    return bool(container.state.keys() & {"running", "terminated"} or container.status.get("lastState"))


def _has_old_pods(workload: Object) -> bool:
    status = workload.get("status") or {}
    if workload["kind"] == "Job":
        return False
    total, updated = (
        ("replicas", "updatedReplicas")
        if workload["kind"] == "Deployment"
        else ("currentNumberScheduled", "updatedNumberScheduled")
    )
    is_observed = status.get("observedGeneration", 0) >= workload["metadata"]["generation"]
    return not is_observed or not 0 < status.get(updated, 0) == status.get(total, 0)


def _is_restarted_after_success(container: LiveContainer) -> bool:
    return (
        "waiting" in container.state
        and container.status.get("lastState", {}).get("terminated", {}).get("exitCode") == 0
    )
