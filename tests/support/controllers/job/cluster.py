"""A Job in a small cluster whose pods start, finish and are deleted under the test's control."""

from __future__ import annotations

from typing import Any

from orchestr8.api.encoding import codec
from orchestr8.api.machinery import deletion
from orchestr8.api.meta import DeleteOptions
from orchestr8.api.pods.pod import ContainerState, ContainerStateTerminated, ContainerStatus, Pod, PodCondition
from orchestr8.api.workloads.jobs import Job
from orchestr8.master.controllers.workloads.job import decide
from orchestr8.master.controllers.workloads.job_pods import index_of
from orchestr8.master.state.object_state import is_active
from orchestr8.store.command import Key
from orchestr8.store.plan import Plan
from tests.support.controllers.cluster import World, key

SUM = Key("Job", "default", "sum")
ON_FAILURE = {"spec": {"restartPolicy": "OnFailure", "containers": [{"name": "main", "image": "sum:1"}]}}
NEVER = {"spec": {**ON_FAILURE["spec"], "restartPolicy": "Never"}}


class Cluster(World):
    """A cluster with one Job. ``spec`` holds the JSON fields of the Job's spec."""

    def __init__(self, seed: int = 0, **spec: Any) -> None:
        super().__init__(seed)
        self.reported: list[str] = []
        metadata = {"name": "sum", "namespace": "default", "uid": "u1"}
        self.put(codec.from_builtins("Job", {"metadata": metadata, "spec": {"template": NEVER, **spec}}))

    @property
    def job(self) -> Job:
        job: Job = self.get(Job, "sum")
        return job

    @property
    def numbers(self) -> tuple[int, int, int]:
        """Return the numbers of active, succeeded and failed pods."""
        status = self.job.status
        return status.active or 0, status.succeeded or 0, status.failed or 0

    @property
    def conditions(self) -> list[tuple[str, str]]:
        return [(each.type, each.reason or "") for each in self.job.status.conditions if each.status == "True"]

    def pods(self) -> list[Pod]:
        return [pod for pod in self.list(Pod) if is_active(pod)]

    def indexes(self) -> list[int]:
        return sorted(index_of(pod) or 0 for pod in self.pods())

    def pod(self, index: int) -> Pod:
        return next(pod for pod in self.pods() if index_of(pod) == index)

    def look(self) -> Plan:
        """Reconcile the Job until nothing changes, and return the last plan."""
        for _ in range(50):
            before = self.state.revision
            plan = self.step(decide, SUM, self.names)
            self.reported += [note.reason for note in plan.events]
            if self.state.revision == before:
                return plan
        raise AssertionError("the Job does not come to rest")

    def start(self, *pods: Pod) -> None:
        for pod in pods or self.pods():
            self.set_ready(self.change(pod, spec={"node_name": "n1"}))
        self.look()

    def end(self, *pods: Pod, code: int = 0, conditions: tuple[PodCondition, ...] = ()) -> None:
        """Let the containers of the pods exit with ``code``, then reconcile."""
        for pod in pods or self.pods():
            ended = ContainerStateTerminated(exit_code=code, finished_at=self.now.wall)
            status = ContainerStatus(name="main", state=ContainerState(terminated=ended))
            phase = "Failed" if code else "Succeeded"
            self.change(pod, status={"phase": phase, "container_statuses": (status,), "conditions": conditions})
        self.look()

    def delete(self, *pods: Pod, grace_seconds: int | None = None) -> None:
        """Delete the pods as a user or another controller does. A grace period of 0 skips the wait for the node."""
        for pod in pods:
            outcome = deletion.delete(
                self.get(Pod, pod.metadata.name), DeleteOptions(grace_period_seconds=grace_seconds), self.now.wall
            )
            if isinstance(outcome, deletion.RemoveNow):
                self.remove(pod)
            else:
                self.put(outcome.obj)

    def change_spec(self, **changes: Any) -> None:
        self.change(self.job, spec=changes)
        self.look()


def is_there(world: World, pod: Pod) -> bool:
    return world.state.view().stored(*key(pod)) is not None
