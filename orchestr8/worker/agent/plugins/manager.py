"""Starts the node's plugin support when it is first needed.

Until then the worker has no kubelet directory, runs no task for plugins, and has not imported gRPC. Plugin support
starts when a pod mounts part of the kubelet directory or needs a plugin, or if the directory exists at startup.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import trio

from orchestr8.api.pods import host_paths
from orchestr8.logs import get_logger
from orchestr8.rpc.connection import RpcConnection
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from orchestr8.worker.agent.plugins.volume_links import VolumeLinks

if TYPE_CHECKING:
    from orchestr8.worker.agent.plugins.running import RunningPlugins


class PluginManager:
    """``running`` is None until plugin support has started. ``notify_pod(uid)`` makes a pod retry its setup."""

    def __init__(
        self,
        context: AgentContext,
        connection: Callable[[], RpcConnection | None],
        notify_pod: Callable[[str], None],
        on_status_change: Callable[[], None],
    ) -> None:
        self.running: RunningPlugins | None = None
        self.links = VolumeLinks(context.settings.kubelet_dir)
        self._context = context
        self._connection = connection
        self._notify_pod = notify_pod
        self._on_status_change = on_status_change
        self._nursery: trio.Nursery | None = None
        self._starting = trio.Lock()

    async def resume(self, nursery: trio.Nursery) -> None:
        """Start plugin support if it was used before. Call this before adopting pods, which may have volumes."""
        self._nursery, directory = nursery, self._context.settings.kubelet_dir
        if directory and await trio.Path(directory).exists():
            try:
                await self.start()
            except VolumeFailed as error:
                get_logger().warning("node plugins are unavailable", why=error.message)

    async def start_for_host_path(self, path: str) -> None:
        """Start plugin support if the path is in the kubelet directory. Raises VolumeFailed."""
        directory = self._context.settings.kubelet_dir
        if not directory or not host_paths.covering_prefix(path, (directory,)):
            return
        try:
            await self.start()
        except VolumeFailed:
            if "plugins" in path.removeprefix(directory):  # other pods, such as log collectors, do not depend on it
                raise

    async def start(self) -> RunningPlugins:
        """Start plugin support unless it is running. Raises VolumeFailed."""
        if not self._context.settings.kubelet_dir:
            raise VolumeFailed("node plugins are disabled on this node, because worker.kubelet_dir is empty")
        async with self._starting:
            if self.running is None:
                from orchestr8.worker.agent.plugins.running import RunningPlugins

                assert self._nursery is not None  # resume() runs before any pod
                plugins = RunningPlugins(self._context, self._connection, self._notify_pod, self._on_status_change)
                await self._nursery.start(plugins.run)
                self.running = plugins
            await self.links.enable(self._context.assignments().pods().keys())
            return self.running

    def on_assignments(self) -> None:
        if self.running is not None:
            self.running.csi.on_assignments()

    def on_session(self) -> None:
        if self.running is not None:
            self.running.csi.masters.report_due.set()

    def device_counts(self) -> dict[str, tuple[int, int]]:
        """Return the capacity and the allocatable amount of each resource of a device plugin."""
        endpoints = self.running.devices.endpoints.by_resource if self.running is not None else {}
        return {resource: (each.capacity, len(each.healthy)) for resource, each in endpoints.items()}

    def problems(self) -> list[str]:
        """Return the problems that no pod reports."""
        return self.running.problems() if self.running is not None else []

    def pod_uids(self) -> frozenset[str]:
        """Return the pods for which a plugin has set up something that it has not undone yet."""
        return self.running.pod_uids() if self.running is not None else frozenset()

    def release(self, pod_uid: str, *, only_volumes: bool = False) -> None:
        """Begin to undo what plugins have set up for a pod. None of its containers may be running."""
        if self.running is not None:
            self.running.csi.release(pod_uid)
            if not only_volumes:
                self.running.devices.release(pod_uid)
                self.running.dra.release(pod_uid)

    async def wait_released(self, pod_uid: str, *, only_volumes: bool = False) -> None:
        """Wait until ``release`` has finished, which takes as long as a plugin keeps failing."""
        while self.running is not None and pod_uid in (self.running.csi if only_volumes else self.running).pod_uids():
            await self.running.changed.wait()
