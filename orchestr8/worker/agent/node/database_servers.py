"""Finds the container in which a database's server can copy its data. See storage/server_copy.py."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path

import trio

from orchestr8.backup.restic.messages import BackupMode
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.eviction.local_storage import is_limited
from orchestr8.worker.agent.node.space_policy import kept_bytes
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.agent.storage.server_copy import ModeUnusable, ServerContainer, remove_copies
from orchestr8.worker.runtime.base import ContainerPhase, RuntimeFailed, RuntimeUnavailable


async def find_server(
    context: AgentContext,
    tasks: Mapping[str, PodTask],
    wait_for_adoption: Callable[[], Awaitable[None]],
    mode: BackupMode,
) -> ServerContainer:
    """Raises ModeUnusable. This also removes the copies that a crash of the node has left in the pod."""
    await wait_for_adoption()
    runtime, task, layer = context.runtime, tasks.get(mode.pod_uid), ""
    attempts = task.observed.containers.get(mode.container, ()) if task else ()
    for attempt in attempts:
        try:
            layer = await runtime.stats.writable_layer(attempt.id)
        except (RuntimeFailed, RuntimeUnavailable) as error:
            raise ModeUnusable("Podman cannot describe the server's container") from error
        if layer and attempt.phase is not ContainerPhase.RUNNING:
            await trio.to_thread.run_sync(remove_copies, Path(layer))
    if task is None or not attempts or attempts[-1].phase is not ContainerPhase.RUNNING:
        raise ModeUnusable("the server is not running")
    if is_limited(task.pod):
        raise ModeUnusable("the copy could exceed the pod's limit on ephemeral storage")
    if not layer:
        raise ModeUnusable("Podman does not use the storage driver overlay")
    kept = partial(kept_bytes, context.assignments().settings().spec.nodes)
    return ServerContainer(Path(layer), kept, partial(runtime.exec, attempts[-1].id))
