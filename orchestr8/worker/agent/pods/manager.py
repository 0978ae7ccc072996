"""Runs a task for each pod that is assigned to this node, and stops pods that are no longer assigned.

Reconciliation is level-triggered: it compares the assignments with the existing tasks. *New* pods wait until unassigned
pods have stopped, so that a node that was disconnected never runs old and new pods concurrently. If a pod is assigned
again, for example after a backup is restored, it starts afresh once its old containers are gone.

Sandboxes with our label that belong to no assigned pod are removed only after a master has confirmed the assignments.
Assignments loaded from disk never cause a removal. They start a stopped pod only once the masters have had time to
answer, because a host that was lost would otherwise run its old pods beside their replacements.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.error_boundary import ErrorBoundary, RetryBackoff, raising, run_with_restarts
from orchestr8.errors import Unavailable
from orchestr8.logs import get_logger
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.outbox import PodName
from orchestr8.worker.agent.pods import allocation
from orchestr8.worker.agent.pods.addresses import from_label
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.observed import EVICTED
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.network.base import NetworkFailed
from orchestr8.worker.runtime.base import LABEL_POD_IP, RuntimeFailed, RuntimeUnavailable, Sandbox

OLD_PODS_SECONDS = 30.0  # the longest that new pods wait for unassigned pods to stop
_SOURCE_KINDS = (
    "ClusterTrustBundle",
    "ConfigMap",
    "Secret",
    "PersistentVolumeClaim",
    "PersistentVolume",
    "ResourceClaim",
)
UNCONFIRMED_SECONDS = 10.0  # the longest that stopped pods wait for a master after the worker's start
ADMIT_SECONDS = 5.0  # retry interval for resizes and waiting pods
_RETRY_SECONDS = 1.0
_REJECTIONS_KEPT = 256
_ADOPTION_SECONDS = 10.0


class PodManager:
    """Starts and stops the pod tasks.

    ``tasks`` maps pod UIDs to tasks; only this class modifies it. ``refusal(pod)`` returns why a new pod cannot be
    admitted now, or "". For ``interrupted`` and ``remember``, see PodTask.
    """

    def __init__(
        self,
        context: AgentContext,
        node: NodeResources,
        tasks: dict[str, PodTask],
        nursery: trio.Nursery,
        *,
        refusal: Callable[[Pod], str],
        interrupted: frozenset[str],
        remember: Callable[[PodName, PodStatus], None],
    ) -> None:
        self.tasks = tasks
        self._refusal = refusal
        self._interrupted = interrupted
        self._remember = remember
        self._context = context
        self._node = node
        self._nursery = nursery
        self._done: set[str] = set()  # deleted and cleaned up, but still assigned
        self._leaving: set[str] = set()
        self._waiting: dict[str, float] = {}  # new pod uid -> when it started waiting for old pods
        self._sandboxes_at_start: dict[str, Sandbox] = {}  # found in the runtime at startup
        # Pods whose files an earlier agent left. It has not removed them, so they continue instead of starting afresh.
        self._resumable: set[str] = set()
        self.adopted = trio.Event()  # set once those are known; no pod starts or stops earlier
        self._confirmed = False
        self._trusts_disk_at = context.clock.monotonic_seconds() + UNCONFIRMED_SECONDS
        self._shutting_down = False
        self._swept = False
        self._backoff = RetryBackoff()  # of pods whose admission failed unexpectedly

    async def adopt_running_pods(self, listed: Callable[[RuntimeUnavailable | RuntimeFailed | None], None]) -> None:
        """List our sandboxes in the runtime, retrying indefinitely, and only then start managing pods.

        ``listed`` receives the error of each failed attempt, and None after the successful one.
        """
        why = ""
        with ErrorBoundary("the search for pod files"):
            self._resumable = set(await self._context.host.pods_with_files())
        while not self.adopted.is_set():
            try:
                self._adopt(await self._context.runtime.list_sandboxes())
                self.adopted.set()
            except (RuntimeUnavailable, RuntimeFailed) as error:
                if error.message != why:
                    get_logger().warning(
                        "cannot list running pods; pod management is waiting for the runtime", why=error.message
                    )
                why = error.message
                listed(error)
                await trio.sleep(_RETRY_SECONDS)
        listed(None)
        self.reconcile(before=self._context.assignments(), confirmed=False)

    async def wait_for_adoption(self) -> None:
        """Wait until ``tasks`` has the running pods, which a restarted worker lists while it connects to a master.

        Raises Unavailable.
        """
        if not self.adopted.is_set():
            with trio.move_on_after(_ADOPTION_SECONDS):
                await self.adopted.wait()
        if not self.adopted.is_set():
            raise Unavailable("the node's worker has restarted, and Podman has not listed its pods yet: try again")

    def _adopt(self, sandboxes: list[Sandbox]) -> None:
        for sandbox in sandboxes:
            with ErrorBoundary("the adoption of a pod", uid=sandbox.pod_uid):
                self._sandboxes_at_start[sandbox.pod_uid] = sandbox
                if ips := from_label(sandbox.labels.get(LABEL_POD_IP, "")):
                    self._node.addresses.adopt(sandbox.pod_uid, ips)
                for state in sandbox.containers:
                    self._node.devices.adopt(sandbox.pod_uid, state.name, state.labels)

    def reconcile(self, *, before: Assignments, confirmed: bool) -> None:
        """Reconcile the tasks with the assignments, which have changed since ``before``.

        ``confirmed`` means that a master has sent the complete set.
        """
        now, assignments = self._context.clock.monotonic_seconds(), self._context.assignments()
        self._confirmed = self._confirmed or confirmed
        if not self.adopted.is_set():
            return
        assigned = assignments.pods()
        self._done &= {uid for uid, pod in assigned.items() if pod.metadata.deletion_timestamp is not None}
        self._waiting = {uid: since for uid, since in self._waiting.items() if uid in assigned}
        changed = _changed_namespaces(before, assignments)
        for uid, task in self.tasks.items():
            with task.error_boundary("a pod update"):
                if uid in assigned:
                    task.update(assigned[uid])
                elif uid not in self._leaving:
                    self._leaving.add(uid)
                    task.stop_orphan()
                if task.name.namespace in changed:
                    task.configuration_changed()
        if self._confirmed:
            self._resumable &= assigned.keys()
            for uid in self._sandboxes_at_start.keys() - assigned.keys() - self.tasks.keys():
                self._remove_orphan(self._sandboxes_at_start[uid])
            if not self._swept:
                self._swept = True
                self._nursery.start_soon(run_with_restarts, "the cleanup of pod files", self._remove_leftover_files)
        for uid, pod in assigned.items():
            if uid in self._done:
                self._context.outbox.finished(PodName.of(pod))
            elif uid not in self.tasks:
                self._waiting.setdefault(uid, now)
        self._admit()
        self._resize()

    async def admit_periodically(self) -> None:
        """Periodically retry waiting pods and resizes. No event fires when a pod finishes or a wait times out."""
        while True:
            await trio.sleep_until(next_tick(ADMIT_SECONDS))
            self._admit()
            self._resize()

    def handle_unknown_sandbox(self, sandbox: Sandbox) -> None:
        """Remove a sandbox from a runtime listing if no pod owns it."""
        if self.adopted.is_set() and self._confirmed and sandbox.pod_uid not in self._context.assignments().pods():
            self._remove_orphan(sandbox)

    def stop_starting_pods(self) -> None:
        """Start no more pods, because the host is shutting down."""
        self._shutting_down = True

    def _admit(self) -> None:
        """Start tasks for waiting pods: immediately if they are already running, otherwise after old pods stop."""
        if self._shutting_down or not self._waiting:
            return
        old_pods_run = any(uid not in self.tasks or not self.tasks[uid].has_stopped for uid in self._leaving)
        now, assigned = self._context.clock.monotonic_seconds(), self._context.assignments().pods()
        for uid, since in list(self._waiting.items()):
            if uid in self._leaving:  # its old containers are still being removed
                continue
            sandbox = self._sandboxes_at_start.get(uid)
            if not (sandbox and sandbox.netns) and not self._confirmed and now < self._trusts_disk_at:
                continue
            if sandbox is None and old_pods_run and now - since < OLD_PODS_SECONDS:
                continue
            if self._backoff.is_due(uid):
                report = self._context.outbox.pod_error_reporter(assigned[uid])
                with self._backoff.attempt(uid, "the admission of a pod", report, uid=uid):
                    self._start_task(assigned[uid], sandbox)

    def _start_task(self, pod: Pod, sandbox: Sandbox | None) -> None:
        task = self._new_task(pod, sandbox)
        if task.name.uid in self._resumable:
            task.recover_lost_containers()
        if sandbox is None:
            self._reject_if_unfit(task)
        self._resumable.discard(task.name.uid)
        del self._waiting[task.name.uid]
        self._sandboxes_at_start.pop(task.name.uid, None)
        self.tasks[task.name.uid] = task
        self._nursery.start_soon(self._run, task)

    def _new_task(self, pod: Pod, sandbox: Sandbox | None) -> PodTask:
        return PodTask(
            self._context,
            self._node,
            pod,
            sandbox,
            interrupted=self._interrupted,
            remember=self._remember,
            on_stopped=self._admit,
        )

    def _reject_if_unfit(self, task: PodTask) -> None:
        """Immediately fail a new pod that the node cannot admit, so that its controller creates a replacement."""
        reason, why = EVICTED, self._refusal(task.pod)
        if not why:
            others = [
                each.allocated_pod
                for uid, each in self.tasks.items()
                if each.holds_resources and uid not in self._leaving
            ]
            devices = {name: str(count) for name, count in self._node.devices.capacity().items()}
            this_node = self._context.assignments().node(self._context.settings.node_name)
            reason, why = allocation.refusal(task.pod, others, {**self._node.allocatable(), **devices}, this_node)
            why = why and f"Pod was rejected: {why}"
        if why:
            task.fail(reason, why, 0.0)
            rejected = self._context.rejected_pods
            rejected[task.name.uid] = why
            if len(rejected) > _REJECTIONS_KEPT:
                del rejected[next(iter(rejected))]

    async def _run(self, task: PodTask) -> None:
        await run_with_restarts("a pod's task", task.run, report=task.report_error)
        uid = task.name.uid
        del self.tasks[uid]
        self._leaving.discard(uid)
        pod = self._context.assignments().pods().get(uid)
        if pod is not None and pod.metadata.deletion_timestamp is not None:
            self._done.add(uid)
        elif pod is not None:
            self._waiting[uid] = self._context.clock.monotonic_seconds()
        self._admit()
        self._resize()

    def _resize(self) -> None:
        """Grant pending resizes where capacity allows, oldest first."""
        for task in self.tasks.values():
            with task.error_boundary("a pod resize"):
                if task.wants_resize:
                    others = [each for each in self.tasks.values() if each is not task and each.holds_resources]
                    task.request_resize([each.allocated_amounts() for each in others], self._node.allocatable())

    def _remove_orphan(self, sandbox: Sandbox) -> None:
        uid = sandbox.pod_uid
        self._sandboxes_at_start.pop(uid, None)
        if uid not in self._leaving:
            self._leaving.add(uid)
            self._nursery.start_soon(
                run_with_restarts, "the removal of an orphaned pod", self._tear_down_orphan, sandbox
            )

    async def _remove_leftover_files(self) -> None:
        """Remove leftover files and mounts of pods that are gone from the runtime. Runs once per agent start."""
        for uid in sorted(await self._context.host.pods_with_files() | self._node.plugins.pod_uids()):
            if (
                uid in self._context.assignments().pods()
                or uid in self.tasks
                or uid in self._sandboxes_at_start
                or uid in self._leaving
            ):
                continue
            self._node.plugins.release(uid)
            try:
                with raising(VolumeFailed, "the cleanup of pod files", VolumeFailed, uid=uid):
                    await self._context.host.remove_pod(uid)
                get_logger().info("removed the leftover files of a pod", uid=uid)
            except VolumeFailed as error:
                get_logger().warning("failed to remove the leftover files of a pod", uid=uid, why=error.message)

    async def _tear_down_orphan(self, sandbox: Sandbox) -> None:
        get_logger().info("removing an orphaned pod", uid=sandbox.pod_uid, sandbox=sandbox.id[:12])
        while True:
            try:
                await self._node.network.detach(sandbox.pod_uid)
                await self._context.runtime.remove_sandbox(sandbox.id)
                await self._context.host.remove_pod(sandbox.pod_uid)
                break
            except (RuntimeUnavailable, RuntimeFailed, NetworkFailed, VolumeFailed) as error:
                get_logger().warning(
                    "failed to remove an orphaned pod; will retry", uid=sandbox.pod_uid, why=error.message
                )
                await trio.sleep(_RETRY_SECONDS)
        self._node.addresses.release(sandbox.pod_uid)
        self._node.plugins.release(sandbox.pod_uid)
        self._node.devices.release(sandbox.pod_uid)
        self._leaving.discard(sandbox.pod_uid)
        self._admit()


def _changed_namespaces(before: Assignments, after: Assignments) -> set[str]:
    """Return the namespaces in which a source of pod files, volumes or devices was added, changed or removed."""
    if before is after:
        return set()
    names = {name for name in (*before.objects, *after.objects) if name[0] in _SOURCE_KINDS}
    changed = [name for name in names if before.objects.get(name) != after.objects.get(name)]
    if any(name[0] == "ClusterTrustBundle" for name in changed):  # pods in any namespace can mount it
        return {pod.metadata.namespace for pod in after.pods().values()}
    claimed = [volume.spec.claim_ref for name in changed if (volume := after.volume(name[2])) and not name[1]]
    return {name[1] for name in changed} | {claim.namespace or "" for claim in claimed if claim is not None}
