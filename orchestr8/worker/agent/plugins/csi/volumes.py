"""Runs a task for each CSI volume on this node. This is the interface for the rest of the agent."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence

import trio

from orchestr8.error_boundary import run_with_restarts
from orchestr8.rpc.connection import RpcConnection
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.base import FileSystem
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, VolumePending
from orchestr8.worker.agent.plugins.csi import messages
from orchestr8.worker.agent.plugins.csi.drivers import CsiDrivers, call_driver
from orchestr8.worker.agent.plugins.csi.files import CsiFiles
from orchestr8.worker.agent.plugins.csi.masters import CsiMasters
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount
from orchestr8.worker.agent.plugins.csi.operations import CsiContext
from orchestr8.worker.agent.plugins.csi.steps import CsiRecord, storage_bytes
from orchestr8.worker.agent.plugins.csi.volume_task import CsiVolumeTask
from orchestr8.worker.grpc.protocol import GrpcError

_BORROW_SECONDS, _POLL_SECONDS = 150.0, 0.2


class CsiVolumes:
    def __init__(
        self, context: AgentContext, connection: Callable[[], RpcConnection | None], notify_pod: Callable[[str], None]
    ) -> None:
        self.masters = CsiMasters(connection, context.clock, lambda: self.drivers.reports())
        self.drivers: CsiDrivers = CsiDrivers(self.masters, self._retry_volumes_of)
        self._context = CsiContext(context, CsiFiles(context.settings.kubelet_dir), self.drivers, self.masters)
        self._notify_pod = notify_pod
        self._tasks: dict[str, CsiVolumeTask] = {}  # by unique name
        self._borrowers: dict[trio.CancelScope, str] = {}  # with the UID of the pod whose mount each one uses
        self._nursery: trio.Nursery

    async def load(self) -> None:
        """Take over the volumes of the worker's previous run. Raises VolumeFailed or OSError."""
        for record in await trio.to_thread.run_sync(self._context.files.load):
            self._tasks[record.unique_name] = CsiVolumeTask(self._context, record, self._notify_pod)
            if not record.is_inline:
                self.masters.held.add(record.unique_name)

    def start(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        nursery.start_soon(run_with_restarts, "the CSI report", self.masters.report_changes)
        for name in self._tasks:
            nursery.start_soon(self._run_task, name)

    def publish(self, mounts: Sequence[CsiMount]) -> dict[str, str]:
        """Request a pod's volumes and return their paths. Raises VolumePending or VolumeFailed until all are ready."""
        paths = {mount.name: mount.target_path(self._context.files.root) for mount in mounts}
        # A pod can name a claim twice, which is one target. Containers then enforce the read-only use themselves.
        for mount in sorted(mounts, key=lambda each: not each.read_only):
            self._task_for(mount).want(paths[mount.name], mount)
        for mount in mounts:
            self._task_for(mount).check(paths[mount.name])
        return paths

    @contextlib.asynccontextmanager
    async def borrow(self, pod_uid: str, volume_name: str) -> AsyncIterator[str]:
        """Wait until a pod's volume is published, and yield its path. Raises VolumeFailed.

        The block is cancelled when the pod releases the volume, so that it neither keeps the volume from moving nor
        carries on in an empty mount point.
        """
        with trio.CancelScope() as scope:
            self._borrowers[scope] = pod_uid
            try:
                yield await self._wait_published(pod_uid, volume_name)
            finally:
                del self._borrowers[scope]
        if scope.cancel_called:
            raise VolumeFailed("the pod that had mounted the volume has stopped")

    async def _wait_published(self, pod_uid: str, volume_name: str) -> str:
        why = "its pod has not requested it"
        with trio.move_on_after(_BORROW_SECONDS):
            while True:
                for task in self._tasks.values():
                    if target := task.target_of(pod_uid, volume_name):
                        try:
                            task.check(target)
                            return target
                        except (VolumePending, VolumeFailed) as error:
                            why = error.message
                await trio.sleep(_POLL_SECONDS)
        raise VolumeFailed(f"the volume was not mounted within {_BORROW_SECONDS:.0f} s: {why}")

    def release(self, pod_uid: str) -> None:
        for scope, uid in self._borrowers.items():
            if uid == pod_uid:
                scope.cancel()
        for task in self._tasks.values():
            task.release(pod_uid)

    def problems(self) -> list[str]:
        return [message for task in self._tasks.values() for message in task.problems_without_pod()]

    def pod_uids(self) -> frozenset[str]:
        return frozenset(uid for task in self._tasks.values() for uid in task.pod_uids())

    def on_assignments(self) -> None:
        """Check whether any volume must be expanded."""
        for task in self._tasks.values():
            task.woken.set()

    async def measure(self, target: str) -> FileSystem | None:
        """Return the usage of a published volume, or None if its driver does not report it."""
        for task in self._tasks.values():
            source = task.operations.source
            driver = self.drivers.find(source.driver) if task.operations.record.is_published(target) else None
            if driver is not None and messages.CAN_MEASURE in driver.capabilities:
                request = messages.VolumePathRequest(source.volume_handle, target)
                try:
                    response = await call_driver(
                        driver.plugin, "NodeGetVolumeStats", request, messages.NodeGetVolumeStatsResponse
                    )
                except GrpcError:
                    return None
                return _file_system(response)
        return None

    def _task_for(self, mount: CsiMount) -> CsiVolumeTask:
        name = mount.source.unique_name
        if name not in self._tasks:
            claim = self._context.agent.assignments().claim_of(mount.volume) if mount.volume is not None else None
            size_bytes = storage_bytes(claim.status.capacity) if claim is not None else 0
            record = CsiRecord(unique_name=name, is_inline=mount.volume is None, size_bytes=size_bytes)
            self._tasks[name] = CsiVolumeTask(self._context, record, self._notify_pod)
            self._nursery.start_soon(self._run_task, name)
        return self._tasks[name]

    async def _run_task(self, name: str) -> None:
        report = self._context.agent.outbox.node_error_reporter(self._context.agent.settings.node_name)
        await run_with_restarts(
            "a CSI volume's task", self._tasks[name].run, report=lambda why: report(f"{name}: {why}")
        )
        del self._tasks[name]
        self.masters.held.discard(name)
        self.masters.report_due.set()

    def _retry_volumes_of(self, driver: str) -> None:
        for task in self._tasks.values():
            if task.operations.source.driver == driver:
                task.retry_now()


def _file_system(response: messages.NodeGetVolumeStatsResponse) -> FileSystem:
    by_unit = {each.unit: each for each in response.usage}
    space, inodes = (by_unit.get(unit, messages.CsiVolumeUsage()) for unit in (messages.BYTES, messages.INODES))
    return FileSystem(
        total_bytes=space.total, available_bytes=space.available, inodes=inodes.total, inodes_free=inodes.available
    )
