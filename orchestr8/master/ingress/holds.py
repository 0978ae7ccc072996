"""Hold the requests for all sites of a namespace while the leader stops something that they depend on.

Nothing is stored. Each node grants a lease, which outlasts an election and expires if no leader renews it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import trio

from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.nodes.request_holds import send_hold, wait_until_quiet
from orchestr8.rpc.methods.workers import HoldParams

LEASE_SECONDS = 15.0
_RENEW_SECONDS = 1.0  # short, because a worker that restarts forgets its leases


@asynccontextmanager
async def holding_sites(deps: ApiDeps, namespace: str, holder: str) -> AsyncIterator[None]:
    """Run the block once the requests in flight have finished, and release the held ones after it.

    A cancellation releases nothing, so that the next leader can continue the hold under the same ``holder``. If the
    block takes longer than a hold may last, the requests are released and the block continues.
    """

    def lease(seconds: float) -> HoldParams:
        return HoldParams(namespace=namespace, holder=holder, seconds=seconds)

    async def renew() -> None:
        with trio.move_on_after(HOLD_SECONDS_MAX):
            while True:
                await trio.sleep(_RENEW_SECONDS)
                await send_hold(deps.sessions, deps.store.view(), lease(LEASE_SECONDS))
        await send_hold(deps.sessions, deps.store.view(), lease(0))

    await wait_until_quiet(deps.sessions, deps.store.view(), lease(LEASE_SECONDS))
    failure = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(renew)
        try:
            yield
        except Exception as error:  # noqa: BLE001 (raised below, because the nursery would wrap it in a group)
            failure = error
        nursery.cancel_scope.cancel()
    await send_hold(deps.sessions, deps.store.view(), lease(0))
    if failure is not None:
        raise failure


async def run_holding_sites(deps: ApiDeps, namespace: str, holder: str, work: Callable[[], Awaitable[None]]) -> None:
    """Hold the namespace's sites. After a failure the hold stays, for the retry or undo that takes it over."""
    failure = None
    with trio.CancelScope() as scope:
        async with holding_sites(deps, namespace, holder):
            try:
                await work()
            except Orchestr8Error as error:
                failure = error
                scope.cancel()
                await trio.lowlevel.checkpoint()
    if failure is not None:
        raise failure
