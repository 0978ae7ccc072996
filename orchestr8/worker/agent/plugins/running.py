"""Assembles the components that serve plugins. manager.py imports this module on first use."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import trio

from orchestr8.rpc.connection import RpcConnection
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.host.volumes.base import volume_failures
from orchestr8.worker.agent.plugins import directory
from orchestr8.worker.agent.plugins.csi.volumes import CsiVolumes
from orchestr8.worker.agent.plugins.registry import PluginRegistry


class RunningPlugins:
    """The node's plugin support."""

    def __init__(
        self, context: AgentContext, connection: Callable[[], RpcConnection | None], notify_pod: Callable[[str], None]
    ) -> None:
        self._root = Path(context.settings.kubelet_dir)
        self.csi = CsiVolumes(context, connection, notify_pod)
        self._registry = PluginRegistry(
            self._root / directory.REGISTRY,
            {"CSIPlugin": self.csi.drivers},
            lambda why: context.outbox.node_warning(context.settings.node_name, "PluginRegistrationFailed", why),
        )

    async def run(self, *, task_status: trio.TaskStatus[None]) -> None:
        """Serve plugins until cancelled. Raises VolumeFailed before it has started, but not afterwards."""
        with ExitStack() as stack:
            with volume_failures():
                await trio.to_thread.run_sync(lambda: stack.enter_context(directory.claimed(self._root)))
                await self.csi.load()
            async with trio.open_nursery() as nursery:
                self.csi.start(nursery)
                nursery.start_soon(self._registry.run)
                task_status.started()
