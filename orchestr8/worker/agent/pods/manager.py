"""Starts a task for each pod that is assigned to this node, and ends those of pods that no longer are.

It is level-triggered: the assignments are compared with the tasks there are. A pod that is no longer assigned is
stopped, and no *new* pod starts before that is done, so that a node that was away never runs old and new side by side.
One that comes back as a pod to be run, because a backup was restored, say, is started anew when nothing of its former
containers is left. What carries our label but belongs to no assigned pod is removed once a master has confirmed the
assignments; those from the disk alone never condemn anything.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.logs import get_logger
from orchestr8.wakeup import next_tick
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

OLD_PODS_SECONDS = 30.0  # new pods wait at most so long for the end of pods that are no longer assigned
_FOLLOWED = ("ClusterTrustBundle", "ConfigMap", "Secret", "PersistentVolumeClaim", "PersistentVolume", "ResourceClaim")
LOOK_SECONDS = 5.0  # how often resizes and waiting pods are tried again
_RETRY_SECONDS = 1.0


class PodManager:
    """Starts and ends the tasks of pods.

    ``tasks``: uid -> task, written here alone and read by others. ``refusal(pod)``: why a new pod is not admitted now;
    empty: it is. ``interrupted``, ``remember``: see PodTask.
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
        self._done: set[str] = set()  # deleted and finished here, but still assigned
        self._leaving: set[str] = set()
        self._waiting: dict[str, float] = {}  # new pods -> since when they wait for the end of old ones
        self._sandboxes_at_start: dict[str, Sandbox] = {}  # what the runtime had when the agent started
        self.adopted = trio.Event()  # set when that is known; no pod is started or ended before
        self._confirmed = False
        self._held = False
        self._swept = False

    async def adopt_running_pods(self, listed: Callable[[RuntimeUnavailable | RuntimeFailed | None], None]) -> None:
        """Find what the runtime has of ours at the start, however long that takes; only then pods are looked after.

        ``listed`` gets the error of each failed attempt, and None after the successful one.
        """
        why = ""
        while not self.adopted.is_set():
            try:
                self._adopt(await self._context.runtime.list_sandboxes())
                self.adopted.set()
            except (RuntimeUnavailable, RuntimeFailed) as error:
                if error.message != why:
                    get_logger().warning("pods wait for the runtime to tell what runs", why=error.message)
                why = error.message
                listed(error)
                await trio.sleep(_RETRY_SECONDS)
        listed(None)
        self.reconcile(before=self._context.assignments(), confirmed=False)

    def _adopt(self, sandboxes: list[Sandbox]) -> None:
        for sandbox in sandboxes:
            self._sandboxes_at_start[sandbox.pod_uid] = sandbox
            if ips := from_label(sandbox.labels.get(LABEL_POD_IP, "")):
                self._node.addresses.adopt(sandbox.pod_uid, ips)
            for state in sandbox.containers:
                self._node.devices.adopt(sandbox.pod_uid, state.name, state.labels)

    def reconcile(self, *, before: Assignments, confirmed: bool) -> None:
        """Compare the tasks with the assignments, which have changed since ``before``. ``confirmed``: a master has sent
        them whole."""
        now, assignments = self._context.clock.monotonic_seconds(), self._context.assignments()
        self._confirmed = self._confirmed or confirmed
        if not self.adopted.is_set():
            return
        assigned = assignments.pods()
        self._done &= {uid for uid, pod in assigned.items() if pod.metadata.deletion_timestamp is not None}
        self._waiting = {uid: since for uid, since in self._waiting.items() if uid in assigned}
        changed = _changed_namespaces(before, assignments)
        for uid, task in self.tasks.items():
            if uid in assigned:
                task.update(assigned[uid])
            elif uid not in self._leaving:
                self._leaving.add(uid)
                task.stop_orphan()
            if task.name.namespace in changed:
                task.configuration_changed()
        if self._confirmed:
            for uid in self._sandboxes_at_start.keys() - assigned.keys() - self.tasks.keys():
                self._remove_stray(self._sandboxes_at_start[uid])
            if not self._swept:
                self._swept = True
                self._nursery.start_soon(self._sweep)
        for uid, pod in assigned.items():
            if uid in self._done:
                self._context.outbox.finished(PodName.of(pod))
            elif uid not in self.tasks:
                self._waiting.setdefault(uid, now)
        self._admit()
        self._resize()

    async def admit_periodically(self) -> None:
        """Admit waiting pods and resizes for ever: pods that have ended leave capacity without any event, and so does
        time that passes."""
        while True:
            await trio.sleep_until(next_tick(LOOK_SECONDS))
            self._admit()
            self._resize()

    def handle_unknown_sandbox(self, sandbox: Sandbox) -> None:
        """Remove a sandbox that a listing shows and no pod owns."""
        if self.adopted.is_set() and self._confirmed and sandbox.pod_uid not in self._context.assignments().pods():
            self._remove_stray(sandbox)

    def stop_starting_pods(self) -> None:
        """Start no pod any more, since the host shuts down."""
        self._held = True

    def _admit(self) -> None:
        """Start the pods that wait: those that run already at once, new ones when no old one is left."""
        if self._held:
            return
        now, assigned = self._context.clock.monotonic_seconds(), self._context.assignments().pods()
        for uid, since in list(self._waiting.items()):
            if uid in self._leaving:  # its former containers are still being removed
                continue
            sandbox = self._sandboxes_at_start.pop(uid, None)
            if sandbox is None and self._leaving and now - since < OLD_PODS_SECONDS:
                continue
            del self._waiting[uid]
            task = self._new_task(assigned[uid], sandbox)
            if sandbox is None:
                self._reject_if_unfit(task)
            self.tasks[uid] = task
            self._nursery.start_soon(self._run, task)

    def _new_task(self, pod: Pod, sandbox: Sandbox | None) -> PodTask:
        return PodTask(self._context, self._node, pod, sandbox, interrupted=self._interrupted, remember=self._remember)

    def _reject_if_unfit(self, task: PodTask) -> None:
        """Fail a new pod that the node cannot take, at once, so that its owner makes another one."""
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

    async def _run(self, task: PodTask) -> None:
        await task.run()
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
        """Give pods the resources that they ask for, where there is capacity: the oldest request first."""
        wishful = [uid for uid, task in self.tasks.items() if task.wants_resize]
        for uid in wishful:
            others = [
                task.allocated_amounts() for other, task in self.tasks.items() if other != uid and task.holds_resources
            ]
            self.tasks[uid].request_resize(others, self._node.allocatable())

    def _remove_stray(self, sandbox: Sandbox) -> None:
        uid = sandbox.pod_uid
        self._sandboxes_at_start.pop(uid, None)
        if uid not in self._leaving:
            self._leaving.add(uid)
            self._nursery.start_soon(self._end_stray, sandbox)

    async def _sweep(self) -> None:
        """Remove, once, files and mounts of pods that ended while the agent was away and left nothing in the
        runtime."""
        for uid in sorted(await self._context.host.pods_with_files()):
            if (
                uid in self._context.assignments().pods()
                or uid in self.tasks
                or uid in self._sandboxes_at_start
                or uid in self._leaving
            ):
                continue
            try:
                await self._context.host.remove_pod(uid)
                get_logger().info("removed what a pod had left", uid=uid)
            except VolumeFailed as error:
                get_logger().warning("what a pod has left cannot be removed", uid=uid, why=error.message)

    async def _end_stray(self, sandbox: Sandbox) -> None:
        get_logger().info("removing a pod that is in no set", uid=sandbox.pod_uid, sandbox=sandbox.id[:12])
        while True:
            try:
                await self._node.network.detach(sandbox.pod_uid)
                await self._context.runtime.remove_sandbox(sandbox.id)
                await self._context.host.remove_pod(sandbox.pod_uid)
                break
            except (RuntimeUnavailable, RuntimeFailed, NetworkFailed, VolumeFailed) as error:
                get_logger().warning("a stray pod cannot be removed yet", uid=sandbox.pod_uid, why=error.message)
                await trio.sleep(_RETRY_SECONDS)
        self._node.addresses.release(sandbox.pod_uid)
        self._node.devices.release(sandbox.pod_uid)
        self._leaving.discard(sandbox.pod_uid)
        self._admit()


def _changed_namespaces(before: Assignments, after: Assignments) -> set[str]:
    """Return the namespaces in which an object came, went or changed that pods' files, volumes or devices come from."""
    if before is after:
        return set()
    names = {name for name in (*before.objects, *after.objects) if name[0] in _FOLLOWED}
    changed = [name for name in names if before.objects.get(name) != after.objects.get(name)]
    if any(name[0] == "ClusterTrustBundle" for name in changed):  # pods of any namespace can mount it
        return {pod.metadata.namespace for pod in after.pods().values()}
    claimed = [volume.spec.claim_ref for name in changed if (volume := after.volume(name[2])) and not name[1]]
    return {name[1] for name in changed} | {claim.namespace or "" for claim in claimed if claim is not None}
