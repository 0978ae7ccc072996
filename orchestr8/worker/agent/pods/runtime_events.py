"""Watches this node's containers to wake the pod tasks, and rotates container logs.

Runtime events are only wake-up hints. A periodic listing of everything with our label catches missed events and finds
orphaned sandboxes.

By default a container keeps up to 10 log files of 10 MiB each; the spec.nodes.containerLog* settings change that.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio

from orchestr8.logs import get_logger
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.pods.pod_task import PodTask
from orchestr8.worker.runtime.base import Runtime, RuntimeFailed, RuntimeUnavailable, Sandbox

LIST_SECONDS = 30.0
_RETRY_SECONDS = 1.0
LOG_FILES_DEFAULT = 10
ROTATION_QUIET_SECONDS = 1.0  # check interval; the busy interval applies while logs are filling up
ROTATION_BUSY_SECONDS = 0.1


async def follow_events(runtime: Runtime, tasks: Mapping[str, PodTask]) -> None:
    """Wake a pod's task for each runtime event about one of its containers."""
    while True:
        try:
            async with runtime.events() as events:
                async for event in events:
                    task = tasks.get(event.pod_uid)
                    if task is not None:
                        task.container_changed(event.container_id)
        except (RuntimeUnavailable, RuntimeFailed) as error:
            get_logger().warning("the runtime's event stream was interrupted", why=error.message)
        await trio.sleep(_RETRY_SECONDS)


async def list_periodically(
    runtime: Runtime, clock: Clock, tasks: Mapping[str, PodTask], on_stray: Callable[[Sandbox], None]
) -> None:
    """Periodically pass a runtime listing to the tasks. ``on_stray`` receives each sandbox that has no task."""
    while True:
        await trio.sleep_until(next_tick(LIST_SECONDS))
        began_at = clock.monotonic_seconds()
        try:
            sandboxes = {sandbox.pod_uid: sandbox for sandbox in await runtime.list_sandboxes()}
        except (RuntimeUnavailable, RuntimeFailed) as error:
            get_logger().warning("failed to list containers", why=error.message)
            continue
        for uid, task in list(tasks.items()):
            with task.error_boundary("a container listing"):
                task.apply_listing(sandboxes.get(uid), began_at)
        for uid, sandbox in sandboxes.items():
            if uid not in tasks:
                on_stray(sandbox)


async def rotate_logs_periodically(runtime: Runtime, assignments: Callable[[], Assignments], disk_bytes: int) -> None:
    """Periodically rotate the logs that are full."""
    default_files = max(2, min(LOG_FILES_DEFAULT, round(disk_bytes / (1 << 30))))  # about 1 % of a small disk
    while True:
        files = assignments().settings().spec.nodes.container_log_max_files or default_files
        try:
            full = await runtime.rotate_logs(files)
        except (RuntimeUnavailable, RuntimeFailed, OSError) as error:
            get_logger().warning("failed to rotate logs", why=str(error))
            full = 0
        soon = trio.current_time() + ROTATION_BUSY_SECONDS
        await trio.sleep_until(soon if full else next_tick(ROTATION_QUIET_SECONDS))
