"""Runs a task for each replicated volume that has a copy on this node, or should have one."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import trio

from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.replication import read_replication
from orchestr8.error_boundary import run_with_restarts
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import ObjectKey
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.storage.replication.task import ComparisonPace, CopyTask

_UNMOUNT_SECONDS = 10.0


class ReplicationManager:
    """``notify_pod`` receives the UID of a pod whose volume has become ready."""

    def __init__(
        self, context: AgentContext, connection: Callable[[], RpcConnection | None], notify_pod: Callable[[str], None]
    ) -> None:
        self._context = context
        self._host = context.host.volumes.replicas
        self._connection = connection
        self._notify_pod = notify_pod
        self._tasks: dict[str, CopyTask] = {}
        self._pace = ComparisonPace()
        self._is_confirmed = False
        self._seen: dict[ObjectKey, object] = {}
        self._changed = Wakeup()
        self._scope, self._stopped = trio.CancelScope(), trio.Event()

    def changed(self, *, confirmed: bool) -> None:
        """Wake the tasks that a change of the assignments can affect. A busy volume changes every few seconds."""
        is_first_confirmation = confirmed and not self._is_confirmed
        self._is_confirmed = self._is_confirmed or confirmed
        assignments = self._context.assignments()
        kinds = ("PersistentVolume", "Secret", "Node") if self._tasks else ("PersistentVolume",)
        seen: dict[ObjectKey, object] = {key: obj for key, obj in assignments.objects.items() if key[0] in kinds}
        keys = [key for key in seen.keys() | self._seen.keys() if seen.get(key) != self._seen.get(key)]
        self._seen = seen
        if keys or is_first_confirmation:
            self._changed.set()
        wakes_all = is_first_confirmation or any(key[0] != "PersistentVolume" for key in keys)
        for name in self._tasks.keys() if wakes_all else self._tasks.keys() & {key[-1] for key in keys}:
            self._tasks[name].woken.set()

    async def run(self) -> None:
        """Reconcile the copies until cancelled. The devices keep replicating while no worker runs."""
        report = self._context.outbox.node_error_reporter(self._context.settings.node_name)
        with self._scope:
            await run_with_restarts("volume replication", self._run_tasks, report=report)
        self._stopped.set()

    async def _run_tasks(self) -> None:
        async with trio.open_nursery() as nursery:
            names = await self._host.names()
            self._tasks.clear()  # a restart has cancelled them
            while True:
                for name in sorted((names | self._assigned_names()) - self._tasks.keys()):
                    task = CopyTask(
                        self._context, name, self._connection, lambda: self._is_confirmed, self._mounted, self._pace
                    )
                    self._tasks[name] = task
                    nursery.start_soon(self._run_task, name, task)
                names = frozenset()
                await self._wait_for_change()

    @property
    def shutdown_seconds(self) -> float:
        return 2 * _UNMOUNT_SECONDS if self._tasks else 0.0

    async def shut_down(self) -> None:
        """Take the devices down while the network is still up. A later unmount would freeze, and hang the shutdown."""
        names = list(self._tasks)
        with trio.move_on_after(self.shutdown_seconds):
            self._scope.cancel()
            await self._stopped.wait()
            async with trio.open_nursery() as nursery:
                for name in names:
                    nursery.start_soon(self._release, name)

    async def _release(self, name: str) -> None:
        with trio.move_on_after(_UNMOUNT_SECONDS), contextlib.suppress(VolumeFailed):
            await self._host.demote(name)
        try:
            await self._host.take_down(name)
        except VolumeFailed as error:
            get_logger().warning("failed to take a replicated volume down", volume=name, why=error.message)

    def _assigned_names(self) -> set[str]:
        node = self._context.settings.node_name
        records = ((each.metadata.name, read_replication(each)) for each in self._context.assignments().volumes())
        return {name for name, record in records if record is not None and node in record.nodes}

    async def _wait_for_change(self) -> None:
        async def watch_devices() -> None:
            await self._host.wait_for_change()
            for task in self._tasks.values():
                task.woken.set()
            self._changed.set()

        async with trio.open_nursery() as nursery:
            if self._tasks:
                nursery.start_soon(watch_devices)
            await self._changed.wait()
            nursery.cancel_scope.cancel()

    async def _run_task(self, name: str, task: CopyTask) -> None:
        report = self._context.outbox.node_error_reporter(self._context.settings.node_name)
        await run_with_restarts("a replicated volume's task", task.run, report=lambda why: report(f"{name}: {why}"))
        del self._tasks[name]
        self._changed.set()  # the volume may have been assigned again while the task was finishing

    def _mounted(self, name: str) -> None:
        assignments = self._context.assignments()
        volume = assignments.volume(name)
        claim = volume.spec.claim_ref if volume is not None else None
        for uid, pod in assignments.pods().items():
            if claim is not None and pod.metadata.namespace == claim.namespace and uses_claim(pod, claim.name or ""):
                self._notify_pod(uid)
