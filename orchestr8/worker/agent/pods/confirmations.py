"""Delays the stop of a deleted pod until the nodes have updated their rules, and their proxies hold its requests.

This covers every way to delete a pod. The caller bounds the wait. Without a master, only the minimum delay in
termination.py applies.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8 import limits
from orchestr8.api.network.request_holds import CONFIRM_SECONDS_MAX, dependent_holds, held_services
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import claims_of
from orchestr8.errors import Orchestr8Error
from orchestr8.rpc.methods import RpcCaller
from orchestr8.rpc.methods.nodes import (
    NODE_AWAIT_HOLD,
    NODE_AWAIT_RULES,
    AwaitHoldParams,
    AwaitRulesParams,
    call_master,
)
from orchestr8.util.retries import poll_pause
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.pods.termination import POLL_SECONDS, blocks_its_successor

_LAST_REQUESTS_SECONDS = 0.5  # for the requests that the slowest node sent just before it loaded its rules


async def wait_for_rules(connection: RpcCaller | None, namespace: str) -> None:
    """Wait until all nodes have loaded the rules for the namespace's EndpointSlices that this node has received."""
    assumed_at = trio.current_time() + limits.RULES_SILENCE_SECONDS
    try:
        await call_master(connection, NODE_AWAIT_RULES, AwaitRulesParams(namespace), limits.RULES_SECONDS_MAX)
    except Orchestr8Error:  # there is no master
        await trio.sleep_until(assumed_at)


async def wait_until_unused(
    assignments: Callable[[], Assignments], connection: Callable[[], RpcCaller | None], pod: Pod
) -> bool:
    """Wait for the nodes, and return whether only open connections remain as a reason for the minimum delay."""
    # The change that shows the pod as terminating also says whether its Service is held.
    started = trio.current_time()
    while connection() and _slices_with(assignments(), pod, is_terminating=False):  # noqa: ASYNC110 (no event)
        await trio.sleep(poll_pause(trio.current_time() - started, POLL_SECONDS))
    is_current = connection() is not None

    def blocks_successor() -> bool:
        claims = (assignments().claim(pod.metadata.namespace, each.claim) for each in claims_of(pod))
        return blocks_its_successor(pod.metadata.uid, filter(None, claims), assignments().slices())

    async def wait_for_last_requests() -> None:
        await wait_for_rules(connection(), pod.metadata.namespace)
        if not blocks_successor():  # otherwise the new rules lead to this pod too
            await trio.sleep(_LAST_REQUESTS_SECONDS)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait_for_last_requests)
        is_held = await _wait_for_holds(assignments, connection, pod)
    return is_current and is_held and blocks_successor()


async def _wait_for_holds(
    assignments: Callable[[], Assignments], connection: Callable[[], RpcCaller | None], pod: Pod
) -> bool:
    """Return false if the pod's Services are held, but no master has confirmed that."""
    answers: dict[AwaitHoldParams, bool] = {}

    def awaited_hold() -> AwaitHoldParams | None:
        slices = _slices_with(assignments(), pod, is_terminating=True)
        names = tuple(sorted(name for _, name in held_services(slices)))
        return AwaitHoldParams(pod.metadata.namespace, () if dependent_holds(slices) else names) if names else None

    async def ask_master(params: AwaitHoldParams, scope: trio.CancelScope) -> None:
        try:
            await call_master(connection(), NODE_AWAIT_HOLD, params, CONFIRM_SECONDS_MAX)
            answers[params] = True
        except Orchestr8Error:
            answers[params] = False
        scope.cancel()

    while (awaited := awaited_hold()) and awaited not in answers:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask_master, awaited, nursery.cancel_scope)
            while awaited_hold() == awaited:  # noqa: ASYNC110 (another pod may become ready first)
                await trio.sleep(POLL_SECONDS)
            nursery.cancel_scope.cancel()
    return awaited is None or answers[awaited]


def _slices_with(assignments: Assignments, pod: Pod, *, is_terminating: bool) -> list[EndpointSlice]:
    """Return the slices in which the pod is serving, and has this condition."""
    return [
        part
        for part in assignments.slices()
        if part.metadata.namespace == pod.metadata.namespace
        for each in part.endpoints
        if each.target_ref is not None and each.target_ref.uid == pod.metadata.uid
        if each.conditions.serving and bool(each.conditions.terminating) == is_terminating
    ]
