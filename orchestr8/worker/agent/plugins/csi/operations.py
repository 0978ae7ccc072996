"""Makes the driver calls of one volume, and keeps its record ahead of them. Methods raise Orchestr8Error."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeVar

import trio
from msgspec.structs import replace

from orchestr8.api.storage.csi_volume import source_named
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed, volume_failures
from orchestr8.worker.agent.host.volumes.ownership import apply_fs_group
from orchestr8.worker.agent.plugins.csi import messages
from orchestr8.worker.agent.plugins.csi.drivers import CsiDrivers, call_driver
from orchestr8.worker.agent.plugins.csi.files import CsiFiles
from orchestr8.worker.agent.plugins.csi.masters import CsiMasters
from orchestr8.worker.agent.plugins.csi.mounts import CsiMount
from orchestr8.worker.agent.plugins.csi.requests import CsiRequests
from orchestr8.worker.agent.plugins.csi.steps import CsiMethod, CsiRecord, Publication
from orchestr8.worker.grpc.client import ConnectFailed
from orchestr8.worker.grpc.messages import Message
from orchestr8.worker.grpc.protocol import GrpcError

T = TypeVar("T")
# After these errors, the driver may still be working on the call.
_INCONCLUSIVE = ("Canceled", "DeadlineExceeded", "Unavailable", "ResourceExhausted", "Aborted")


@dataclass(frozen=True)
class CsiContext:
    """The dependencies that all CSI volumes of a node share."""

    agent: AgentContext
    files: CsiFiles
    drivers: CsiDrivers
    masters: CsiMasters


class CsiOperations:
    """The only writer of ``record``. The caller runs one method at a time."""

    def __init__(self, context: CsiContext, record: CsiRecord) -> None:
        self.record = record
        self.source = source_named(record.unique_name)
        self.calling: CsiMethod | None = None
        self._context = context
        self._files = context.files
        self._thread = trio.CapacityLimiter(1)  # a volume that hangs must not use up the threads of others

    async def stage(self, mount: CsiMount) -> None:
        requests = await self._acquire(mount)
        path = self.record.staging_path or mount.staging_path(self._files.root)
        await self._mount(
            CsiMethod.STAGE,
            requests.stage(path),
            mount,
            path,
            replace(self.record, staging_path=path, last_pod_uid=self.record.last_pod_uid or mount.pod.metadata.uid),
        )
        await self._save(replace(self.record, is_staged=True))

    async def publish(self, mount: CsiMount) -> None:
        requests, uid = await self._acquire(mount), mount.pod.metadata.uid
        target, driver = mount.target_path(self._files.root), requests.grant.driver
        tokens = await self._context.masters.request_tokens(mount.pod, driver.token_requests)
        request = requests.publish(self.record.staging_path, target, tokens)
        if self.record.is_published(target):  # the driver wants to refresh its files, which stay valid if that fails
            await self._call(CsiMethod.PUBLISH, request)
        else:
            await self._mount(
                CsiMethod.PUBLISH, request, mount, target, self.record.with_target(target, Publication(uid))
            )
            if (ownership := requests.ownership()) is not None:
                await self._in_thread(apply_fs_group, target, ownership)
        published = self.record.with_target(target, Publication(uid, is_certain=True))
        await self._save(replace(published, requires_republish=bool(driver.requires_republish)))

    async def expand(self, mount: CsiMount, size_bytes: int) -> None:
        requests, target = await self._acquire(mount, size_bytes), mount.target_path(self._files.root)
        if messages.CAN_EXPAND in requests.capabilities:
            await self._call(CsiMethod.EXPAND, requests.expand(self.record.staging_path, target, size_bytes))
        await self._context.masters.report_expansion(mount, size_bytes)
        await self._save(replace(self.record, size_bytes=size_bytes))

    async def unpublish(self, target: str) -> None:
        uid = self.record.targets[target].pod_uid
        await self._save_before_unmount(self.record.with_target(target, Publication(uid)))
        await self._context.agent.host.volumes.unmount(uid)  # a subPath would keep the file system mounted
        await self._unmount(CsiMethod.UNPUBLISH, target)
        await self._save_before_unmount(replace(self.record.with_target(target, None), last_pod_uid=uid))

    async def unstage(self) -> None:
        await self._save_before_unmount(replace(self.record, is_staged=False))
        await self._unmount(CsiMethod.UNSTAGE, self.record.staging_path)
        await self._save(replace(self.record, staging_path=""))

    async def _acquire(self, mount: CsiMount, new_size_bytes: int = 0) -> CsiRequests:
        driver = self._context.drivers.require(self.source.driver)
        return CsiRequests(mount, await self._context.masters.acquire(mount, new_size_bytes), driver.capabilities)

    async def _mount(self, method: CsiMethod, request: Message, mount: CsiMount, path: str, during: CsiRecord) -> None:
        before, is_staging = self.record, method is CsiMethod.STAGE
        await self._save(during)
        await self._in_thread(self._files.prepare, path, self._describe(mount), is_staging)
        try:
            await self._call(method, request)
        except GrpcError as error:
            # A first attempt that certainly failed leaves nothing to undo, so its pod can go without the driver's help.
            is_conclusive = isinstance(error, ConnectFailed) or error.status not in _INCONCLUSIVE
            if is_conclusive and before != during and not await self._in_thread(self._files.is_mounted, path):
                await self._in_thread(self._files.remove, path)
                await self._save(before)
            raise

    async def _unmount(self, method: CsiMethod, path: str) -> None:
        try:
            await self._call(method, messages.VolumePathRequest(self.source.volume_handle, path))
        except GrpcError as error:
            if error.status != "NotFound":
                raise
        await self._in_thread(self._files.remove, path)

    async def _call(self, method: CsiMethod, request: Message) -> None:
        self.calling = method
        try:
            await call_driver(self._context.drivers.require(self.source.driver).plugin, method, request, Message)
        finally:
            self.calling = None

    def _describe(self, mount: CsiMount) -> dict[str, str]:
        if mount.is_block:  # its parent directories are shared with other mounts
            return {}
        node = self._context.agent.settings.node_name
        return {
            "driverName": self.source.driver,
            "volumeHandle": self.source.volume_handle,
            "specVolID": mount.volume_name,
            "nodeName": node,
            "attachmentID": self.source.attachment_name(node),
            "volumeLifecycleMode": "Ephemeral" if self.record.is_inline else "Persistent",
        }

    async def _save(self, record: CsiRecord) -> None:
        if record != self.record:
            await self._in_thread(self._files.save, record)
            self.record = record

    async def _save_before_unmount(self, record: CsiRecord) -> None:
        """Like ``_save``, but a full disk does not stop a volume from leaving the node.

        The older record has every path of this one, and is checked against the mount table when it is loaded.
        """
        self.record = record
        with contextlib.suppress(VolumeFailed):
            await self._in_thread(self._files.save, record)

    async def _in_thread(self, function: Callable[..., T], *arguments: Any) -> T:
        with volume_failures():
            return await trio.to_thread.run_sync(function, *arguments, limiter=self._thread, abandon_on_cancel=True)
