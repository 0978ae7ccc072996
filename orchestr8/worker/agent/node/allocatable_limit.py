"""Enforces the node's allocatable resources with a cgroup limit on all pods together.

Eviction takes seconds to react, and a pod can fill memory faster than that. With the limit, the kernel kills a
container instead of one of the host's services. Source: Kubernetes, "Reserve Compute Resources for System Daemons".
"""

from __future__ import annotations

import math

import trio

from orchestr8.logs import get_logger
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.node.capacity import all_pods_limits
from orchestr8.worker.runtime.base import RuntimeFailed, RuntimeUnavailable

_RETRY_SECONDS = 10.0


async def enforce_allocatable(context: AgentContext, settings_changed: Wakeup) -> None:
    """Apply the limits now, and again whenever the system reservation changes."""
    applied = None
    while True:
        wanted = all_pods_limits(context.facts, context.settings, context.assignments().settings().spec.nodes)
        if wanted != applied:
            try:
                await context.runtime.limit_all_pods(wanted)
                applied = wanted
            except (RuntimeUnavailable, RuntimeFailed) as error:
                get_logger().warning("cannot limit pods to the node's allocatable resources", why=error.message)
        with trio.move_on_after(math.inf if wanted == applied else _RETRY_SECONDS):
            await settings_changed.wait()
