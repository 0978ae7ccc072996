"""Queues the expensive steps of all pods on a node, and gives starts priority over removals.

A stopped pod only occupies disk space and an address, whereas users are waiting for a pod that is starting. Signals,
probes and exec do not use this queue.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

import trio

from orchestr8 import limits
from orchestr8.util.fair_limiter import FairLimiter

STARTS_AT_ONCE = limits.PODMAN_CALLS_AT_ONCE
REMOVALS_AT_ONCE = 3  # fewer than the concurrent network commands, so that a start can always run one
REMOVAL_DELAY_SECONDS = 10.0  # the longest that a removal yields to starts, so that constant starts cannot starve it
SLOT_SECONDS = 10.0  # a step that hangs, for example on an NFS mount, gives up its slot after this time
_POLL_SECONDS = 0.05


class StepQueue:
    """Hands out slots for steps, to the namespaces in turn."""

    def __init__(self) -> None:
        self._starts = FairLimiter(STARTS_AT_ONCE)
        self._removals = FairLimiter(REMOVALS_AT_ONCE)

    def start_slot(self, namespace: str) -> contextlib.AbstractAsyncContextManager[None]:
        return self._slot(self._starts, namespace, 0.0)

    def removal_slot(self, namespace: str) -> contextlib.AbstractAsyncContextManager[None]:
        return self._slot(self._removals, namespace, REMOVAL_DELAY_SECONDS)

    @contextlib.asynccontextmanager
    async def _slot(self, slots: FairLimiter, namespace: str, yield_seconds: float) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            await nursery.start(self._hold_slot, slots, namespace, trio.current_time() + yield_seconds)
            yield
            nursery.cancel_scope.cancel()

    async def _hold_slot(
        self, slots: FairLimiter, namespace: str, yield_until: float, *, task_status: trio.TaskStatus[None]
    ) -> None:
        async with slots.slot(namespace):
            # Poll, because an event would also fire in the instant between two steps of a starting pod.
            while self._starts.is_in_use and trio.current_time() < yield_until:  # noqa: ASYNC110
                await trio.sleep(_POLL_SECONDS)
            task_status.started()
            await trio.sleep(SLOT_SECONDS)
