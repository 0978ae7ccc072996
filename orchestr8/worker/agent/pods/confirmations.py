"""Delays the stop of a deleted pod until the nodes have updated their rules, and their proxies hold its requests.

This covers every way to delete a pod. The caller bounds the wait. Without a master, only the minimum delay in
termination.py applies.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import trio

from orchestr8 import limits
from orchestr8.api.network.request_holds import CONFIRM_SECONDS_MAX, dependent_holds, held_services
from orchestr8.api.network.service import EndpointSlice
from orchestr8.errors import Orchestr8Error
from orchestr8.rpc.methods import RpcCaller
from orchestr8.rpc.methods.nodes import (
    NODE_AWAIT_HOLD,
    NODE_AWAIT_RULES,
    AwaitHoldParams,
    AwaitRulesParams,
    call_master,
)
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.outbox import PodName
from orchestr8.worker.agent.pods.termination import POLL_SECONDS

_LAST_REQUESTS_SECONDS = 0.5  # for the requests that the slowest node sent just before it loaded its rules


async def wait_for_rules(connection: RpcCaller | None, namespace: str) -> None:
    """Wait until all nodes have loaded the rules for the namespace's EndpointSlices that this node has received."""
    assumed_at = trio.current_time() + limits.RULES_SILENCE_SECONDS
    try:
        await call_master(connection, NODE_AWAIT_RULES, AwaitRulesParams(namespace), limits.RULES_SECONDS_MAX)
    except Orchestr8Error:  # there is no master
        await trio.sleep_until(assumed_at)


async def wait_until_unused(
    assignments: Callable[[], Assignments], connection: Callable[[], RpcCaller | None], pod: PodName
) -> None:
    """Return when the deleted pod may stop."""
    # The change that shows the pod as terminating also says whether its Service is held.
    while connection() and _slices_with(assignments(), pod, is_terminating=False):  # noqa: ASYNC110 (no event)
        await trio.sleep(POLL_SECONDS)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_wait_for_holds, assignments, connection, pod)
        await wait_for_rules(connection(), pod.namespace)
        await trio.sleep(_LAST_REQUESTS_SECONDS)


async def _wait_for_holds(
    assignments: Callable[[], Assignments], connection: Callable[[], RpcCaller | None], pod: PodName
) -> None:
    def awaited_hold() -> AwaitHoldParams | None:
        slices = _slices_with(assignments(), pod, is_terminating=True)
        names = tuple(sorted(name for _, name in held_services(slices)))
        return AwaitHoldParams(pod.namespace, () if dependent_holds(slices) else names) if names else None

    async def ask_master(params: AwaitHoldParams) -> None:
        with contextlib.suppress(Orchestr8Error):
            await call_master(connection(), NODE_AWAIT_HOLD, params, CONFIRM_SECONDS_MAX)
        nursery.cancel_scope.cancel()

    if awaited := awaited_hold():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask_master, awaited)
            while awaited_hold() == awaited:  # noqa: ASYNC110 (another pod may become ready first)
                await trio.sleep(POLL_SECONDS)
            nursery.cancel_scope.cancel()


def _slices_with(assignments: Assignments, pod: PodName, *, is_terminating: bool) -> list[EndpointSlice]:
    """Return the slices in which the pod is serving, and has this condition."""
    return [
        part
        for part in assignments.slices()
        if part.metadata.namespace == pod.namespace
        for each in part.endpoints
        if each.target_ref is not None and each.target_ref.uid == pod.uid
        if each.conditions.serving and bool(each.conditions.terminating) == is_terminating
    ]
