"""Hold the requests for the sites that depend on something while the leader stops it.

Nothing is stored. Each node grants a lease, which outlasts an election and expires if no leader renews it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import trio
from msgspec.structs import replace

from orchestr8.api.network.request_holds import HOLD_SECONDS_MAX
from orchestr8.applications.boundary import Scope
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.nodes.request_holds import confirm_unused, send_hold, wait_until_quiet
from orchestr8.master.state.site_dependencies import services_depending_on
from orchestr8.master.state.sites import site_services
from orchestr8.rpc.methods.workers import HoldParams
from orchestr8.store.view import View

LEASE_SECONDS = 15.0
_RENEW_SECONDS = 1.0  # short, because a worker that restarts forgets its leases


def holding_sites(
    deps: ApiDeps, namespace: str, scopes: Collection[Scope], holder: str
) -> AbstractAsyncContextManager[None]:
    """Hold the sites that depend on ``scopes``, which are the applications, databases and workloads that stop.

    The users of a database need not be among them.
    """
    return _holding(deps, namespace, holder, lambda view: services_depending_on(view, namespace, scopes))


def holding_namespace(deps: ApiDeps, namespace: str, holder: str) -> AbstractAsyncContextManager[None]:
    return _holding(deps, namespace, holder, lambda view: site_services(view, namespace))


@asynccontextmanager
async def holding_if_unused(
    deps: ApiDeps, namespace: str, services: tuple[str, ...], holder: str
) -> AsyncIterator[bool]:
    """Hold the Services during a short block, which learns whether no request is in flight. This waits for none."""
    lease = HoldParams(namespace=namespace, services=services, holder=holder, seconds=LEASE_SECONDS)
    yield await confirm_unused(deps.sessions, deps.store.view(), lease)
    await send_hold(deps.sessions, deps.store.view(), replace(lease, seconds=0))


@asynccontextmanager
async def _holding(
    deps: ApiDeps, namespace: str, holder: str, find_services: Callable[[View], Collection[str]]
) -> AsyncIterator[None]:
    """Run the block once the requests in flight have finished, and release the held ones after it.

    The Services are found again at each renewal, because the block may create some. A cancellation releases nothing, so
    that the next leader can continue the hold under the same ``holder``. If the block takes longer than a hold may
    last, the requests are released and the block continues.
    """

    def lease(seconds: float) -> HoldParams:
        services = tuple(sorted(find_services(deps.store.view())))
        # A lease that names no Service would cover the whole namespace.
        return HoldParams(namespace=namespace, services=services, holder=holder, seconds=seconds if services else 0)

    async def renew() -> None:
        with trio.move_on_after(HOLD_SECONDS_MAX):
            while True:
                await trio.sleep(_RENEW_SECONDS)
                await send_hold(deps.sessions, deps.store.view(), lease(LEASE_SECONDS))
        await send_hold(deps.sessions, deps.store.view(), lease(0))

    if (first := lease(LEASE_SECONDS)).services:
        await wait_until_quiet(deps.sessions, deps.store.view(), first)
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


async def run_holding_sites(
    deps: ApiDeps, namespace: str, scopes: Collection[Scope], holder: str, work: Callable[[], Awaitable[None]]
) -> None:
    """Hold the dependent sites. After a failure the hold stays, for the retry or undo that takes it over."""
    failure = None
    with trio.CancelScope() as scope:
        async with holding_sites(deps, namespace, scopes, holder):
            try:
                await work()
            except Orchestr8Error as error:
                failure = error
                scope.cancel()
                await trio.lowlevel.checkpoint()
    if failure is not None:
        raise failure
