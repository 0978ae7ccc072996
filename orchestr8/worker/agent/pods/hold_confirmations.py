"""Delays the stop of a Service's last pod until the proxies of all nodes hold the requests that need it.

This covers every way to delete a pod. The caller bounds the wait. Without a master, or with one of an earlier release,
only the fixed delay in termination.py applies.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable

import trio

from orchestr8.api.network.request_holds import CONFIRM_SECONDS_MAX, held_namespaces, held_services
from orchestr8.api.network.service import EndpointSlice
from orchestr8.errors import Orchestr8Error
from orchestr8.rpc.methods import RpcCaller
from orchestr8.rpc.methods.nodes import NODE_AWAIT_HOLD, AwaitHoldParams, call_master
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.outbox import PodName
from orchestr8.worker.agent.pods.termination import POLL_SECONDS


async def wait_for_holds(
    assignments: Callable[[], Assignments], connection: Callable[[], RpcCaller | None], pod: PodName
) -> None:
    """Return when the deleted pod may stop."""
    settings = assignments().settings().spec
    if not (settings.ingress.enabled or settings.gateway.enabled):
        return
    # The change that shows the pod as terminating also says whether its Service is held.
    while _slices_with(assignments(), pod, is_terminating=False):  # noqa: ASYNC110 (slices have no event)
        await trio.sleep(POLL_SECONDS)

    def awaited_hold() -> AwaitHoldParams | None:
        slices = _slices_with(assignments(), pod, is_terminating=True)
        names = tuple(sorted(name for _, name in held_services(slices)))
        return AwaitHoldParams(pod.namespace, () if held_namespaces(slices) else names) if names else None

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
