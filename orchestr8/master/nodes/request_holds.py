"""Ask the proxies of all nodes to hold requests, and wait until those in flight have finished."""

from __future__ import annotations

import contextlib
import math

import trio

from orchestr8.api.network.request_holds import CONFIRM_SECONDS_MAX, dependent_holds
from orchestr8.api.network.service import EndpointSlice
from orchestr8.errors import Orchestr8Error
from orchestr8.master.state.proxy_pods import proxy_nodes
from orchestr8.rpc.methods import StreamOpener
from orchestr8.rpc.methods.workers import PROXY_HOLD, HoldParams, HoldState
from orchestr8.store.view import View
from orchestr8.util.retries import poll_pause

_POLL_SECONDS = 0.1
_CALL_SECONDS = 3.0
_IN_FLIGHT_SECONDS = 5.0  # a WebSocket or an event stream never finishes, and the new requests wait meanwhile


async def send_hold(sessions: StreamOpener, view: View, params: HoldParams) -> None:
    """Send ``params`` once to each node with a proxy."""
    async with trio.open_nursery() as nursery:
        for node in sorted(proxy_nodes(view)):
            nursery.start_soon(_call, sessions, node, params)


async def wait_for_marked(sessions: StreamOpener, view: View, namespace: str, services: tuple[str, ...]) -> None:
    """Wait until the ``services`` are quiet, or without any, those that are waiting for a marked Service."""
    if not services:
        if not (holds := dependent_holds(view.list(EndpointSlice, namespace)).values()):
            return
        if all(each.services for each in holds):
            services = tuple(sorted({name for each in holds for name in each.services}))
    await wait_until_quiet(sessions, view, HoldParams(namespace=namespace, services=services))


async def wait_until_quiet(sessions: StreamOpener, view: View, params: HoldParams) -> None:
    """Wait, for a limited time, until every proxy holds the Services' new requests and has none in flight."""

    async def wait_for(node: str) -> None:
        started, deadline = trio.current_time(), math.inf
        while (state := await _call(sessions, node, params)) is not None:
            if state.is_in_force:
                deadline = min(deadline, trio.current_time() + _IN_FLIGHT_SECONDS)
                if not state.in_flight or trio.current_time() >= deadline:
                    return
            await trio.sleep(poll_pause(trio.current_time() - started, _POLL_SECONDS))

    with trio.move_on_after(CONFIRM_SECONDS_MAX):
        async with trio.open_nursery() as nursery:
            for node in sorted(proxy_nodes(view)):
                nursery.start_soon(wait_for, node)


async def confirm_unused(sessions: StreamOpener, view: View, params: HoldParams) -> bool:
    """Return whether every proxy now holds the Services' new requests, and has none in flight."""
    unconfirmed = proxy_nodes(view)

    async def ask(node: str) -> None:
        while (state := await _call(sessions, node, params)) is not None and not state.is_in_force:  # noqa: ASYNC110
            await trio.sleep(_POLL_SECONDS)
        if state is not None and not state.in_flight:
            unconfirmed.discard(node)

    with trio.move_on_after(_CALL_SECONDS):
        async with trio.open_nursery() as nursery:
            for node in sorted(unconfirmed):
                nursery.start_soon(ask, node)
    return not unconfirmed


async def _call(sessions: StreamOpener, node: str, params: HoldParams) -> HoldState | None:
    """Return None if the node is unreachable, or runs a release that cannot hold requests."""
    with trio.move_on_after(_CALL_SECONDS), contextlib.suppress(Orchestr8Error, trio.EndOfChannel):
        async with PROXY_HOLD.open_on(sessions, node, params) as stream:
            return await stream.receive()
    return None
