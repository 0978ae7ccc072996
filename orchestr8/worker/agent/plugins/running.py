"""Assembles the components that serve plugins. manager.py imports this module on first use."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import trio

from orchestr8.api.machinery import quantity
from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import run_with_restarts
from orchestr8.rpc.connection import RpcConnection
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import volume_failures
from orchestr8.worker.agent.plugins import directory
from orchestr8.worker.agent.plugins.csi.volumes import CsiVolumes
from orchestr8.worker.agent.plugins.devices.device_plugins import DevicePlugins
from orchestr8.worker.agent.plugins.devices.dra_plugins import DraPlugins
from orchestr8.worker.agent.plugins.registry import PluginRegistry


class RunningPlugins:
    """The node's plugin support. ``changed`` is set and replaced whenever a pod may have been released."""

    def __init__(
        self,
        context: AgentContext,
        connection: Callable[[], RpcConnection | None],
        notify_pod: Callable[[str], None],
        on_status_change: Callable[[], None],
    ) -> None:
        self._context = context
        self._notify_pod = notify_pod
        self._on_status_change = on_status_change
        self._root = Path(context.settings.kubelet_dir)
        self.changed = trio.Event()
        self.csi = CsiVolumes(context, connection, self._notify)
        self.devices = DevicePlugins(context, self._on_device_change)
        self.dra = DraPlugins(context, self._on_device_change)
        self._registry = PluginRegistry(
            self._root / directory.REGISTRY, {"CSIPlugin": self.csi.drivers, "DRAPlugin": self.dra}
        )

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Serve plugins until cancelled. Raises VolumeFailed before it has started, but not afterwards."""
        with ExitStack() as stack:
            with volume_failures():
                await trio.to_thread.run_sync(lambda: stack.enter_context(directory.claimed(self._root)))
                for each in (self.csi, self.devices, self.dra):
                    await each.load()
                listening = stack.enter_context(await trio.to_thread.run_sync(self.devices.endpoints.listen))
            async with trio.open_nursery() as nursery:
                self.csi.start(nursery)
                self.dra.start(nursery)
                nursery.start_soon(self.devices.endpoints.run, listening)
                nursery.start_soon(run_with_restarts, "saving the device assignments", self.devices.save_changes)
                nursery.start_soon(run_with_restarts, "the plugin registry", self._registry.run)
                task_status.started()

    def pod_uids(self) -> frozenset[str]:
        return self.csi.pod_uids() | self.devices.pod_uids() | self.dra.pod_uids()

    def problems(self) -> list[str]:
        return [why for each in (self._registry, self.csi, self.devices, self.dra) for why in each.problems()]

    def _notify(self, *pod_uids: str) -> None:
        self.changed.set()
        self.changed = trio.Event()
        for uid in pod_uids:
            self._notify_pod(uid)

    def _on_device_change(self) -> None:
        self._on_status_change()
        self._notify(*(uid for uid, pod in self._context.assignments().pods().items() if _uses_devices(pod)))


def _uses_devices(pod: Pod) -> bool:
    limits = (name for each in pod.spec.init_and_main_containers if each.resources for name in each.resources.limits)
    return bool(pod.spec.resource_claims) or any(map(quantity.is_extended, limits))
