"""Move the last pods of a namespace's Services while the proxies hold the requests for its sites.

The pods of the sites move first and the others afterwards, so that no application starts while its database is away.
Any eviction starts a hold (controllers/network/request_holds.py). The drain's own hold begins before it, so that it
does not depend on the pod's grace period, and also covers sites that call each other.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.network.request_holds import BACKLOG_SECONDS, HOLD_SECONDS_MAX, UNSCHEDULED_SECONDS_MAX
from orchestr8.api.network.service import Service
from orchestr8.api.operation import NOTE, WARNING
from orchestr8.api.pods.pod import Pod
from orchestr8.master.apiserver.deps import PlannedRestart
from orchestr8.master.controllers.network.request_holds import expects_pod, may_hold_sites, unfinished_pods
from orchestr8.master.drain.dependencies import interrupted_services, ready_pods
from orchestr8.master.drain.session import DrainSession
from orchestr8.master.ingress.holds import holding_namespace
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.state.proxy_pods import proxy_nodes
from orchestr8.master.state.sites import site_services
from orchestr8.master.volume_rules.pod_volumes import is_pinned

_POLL_SECONDS, _RETRY_SECONDS, _RECHECK_SECONDS = 0.1, 2.0, 10.0


@dataclass(frozen=True, eq=False)
class PodMove:
    """``evict(dry_run)`` returns whether the eviction is allowed. ``finish()`` starts the pod's ordinary removal."""

    pod: Pod
    evict: Callable[[bool], Awaitable[bool]]
    finish: Callable[[], None]


async def plan_holds(session: DrainSession, node: str, pods: Iterable[Pod]) -> dict[str, set[str]]:
    """Return the Services that the drain interrupts in each namespace with sites, and store them for a new leader."""
    view, planned = session.view, dict[str, set[str]]()
    for pod in pods if proxy_nodes(view) else ():
        if (names := interrupted_services(view, pod)) and site_services(view, pod.metadata.namespace):
            planned.setdefault(pod.metadata.namespace, set()).update(names)
    for _, namespace, name in (each for each in session.state.interrupted if each[0] == node):
        planned.setdefault(namespace, set()).add(name)
    stored = tuple(sorted((node, namespace, name) for namespace, names in planned.items() for name in names))
    if stored != session.state.interrupted:
        await session.save(interrupted=stored)
    return planned


async def move_pods(session: DrainSession, namespace: str, planned: set[str], moves: list[PodMove]) -> None:
    """Evict the pods of a namespace in which the drain interrupts the ``planned`` Services."""
    # An earlier leader may have evicted a pod, and its hold is about to expire.
    has_moved = bool(away := {name for name in planned if not ready_pods(session.view, namespace, name)})
    if away:
        await _move_group(session, namespace, away, [], is_last=False)
    while moves := _finish_harmless(session, moves):
        await trio.sleep(BACKLOG_SECONDS if has_moved else 0)
        view, has_moved = session.view, False
        allowed = {each: interrupted_services(view, each.pod) for each in moves if await each.evict(True)}
        sites = site_services(session.view, namespace)
        if group := [each for each, names in allowed.items() if names & sites] or list(allowed):
            names = {name for each in group for name in allowed[each]}
            await _move_group(session, namespace, names, group, is_last=len(group) == len(moves))
            has_moved = True
        else:
            await trio.sleep(_RETRY_SECONDS)


def _finish_harmless(session: DrainSession, moves: list[PodMove]) -> list[PodMove]:
    """Start the ordinary removal of the pods that no longer interrupt a Service, and return the others."""
    remaining = []
    for each in moves:
        meta = each.pod.metadata
        pod = session.view.get(Pod, meta.namespace, meta.name)
        if pod is not None and pod.metadata.uid == meta.uid and interrupted_services(session.view, pod):
            remaining.append(each)
        else:
            each.finish()
    return remaining


async def _move_group(
    session: DrainSession, namespace: str, names: set[str], group: list[PodMove], *, is_last: bool
) -> None:
    view = session.view
    dependents = {name for name in site_services(view, namespace) - names if ready_pods(view, namespace, name)}
    if not any(map(may_hold_sites, filter(None, (view.get(Service, namespace, name) for name in names)))):
        dependents = set()
    if dependents and any(is_pinned(view, each.pod, view.list(Node)) for each in group):
        reason = "a pod's volume is only on this node"
        session.run.print(WARNING, f"requests for namespace {namespace} may fail until the node is back: {reason}")
        dependents = set()
    if dependents and group:  # the hold would end in an outage of sites that are not even on this node
        await _check_restart(session, [each.pod for each in group])
    async with contextlib.AsyncExitStack() as stack:
        if dependents:
            moving = ", ".join(f"service/{name}" for name in sorted(names))
            session.run.print(NOTE, f"holding the requests for namespace {namespace} while {moving} moves")
            await stack.enter_async_context(holding_namespace(session.deps, namespace, session.run.operation.id))
        for each in group:
            await each.evict(False)
        await session.deps.store.read_barrier()
        # A site's readiness probe may fail while its database is away, so wait for the sites too.
        if (dependents or not is_last) and not await _wait_until_ready(session, namespace, names | dependents):
            session.run.print(WARNING, f"requests for namespace {namespace} may fail until its pods are ready again")


async def _check_restart(session: DrainSession, pods: list[Pod]) -> None:
    """The maintenance window has no user to act on a refusal, so its drain waits instead, until its timeout."""
    plan, announced = PlannedRestart(pods, session.run.requester, avoided_nodes=session.options.nodes), ""
    while True:
        try:
            return await session.deps.check_restart(session.deps, plan)
        except OperationFailed as refusal:
            if session.options.window is None:
                raise
            if refusal.message != announced:
                session.run.print(NOTE, announced := refusal.message)
        await trio.sleep(_RECHECK_SECONDS)


async def _wait_until_ready(session: DrainSession, namespace: str, names: Collection[str]) -> bool:
    """Return False as soon as a Service is not expected to have a ready pod in time."""
    scheduled_at = dict.fromkeys(names, trio.current_time())
    with trio.move_on_after(HOLD_SECONDS_MAX):
        while missing := [name for name in names if not ready_pods(session.view, namespace, name)]:
            for name in missing:
                service = session.view.get(Service, namespace, name)
                if service is None or not expects_pod(session.view, service):
                    return False
                pods = unfinished_pods(session.view, service)
                if not pods or any(pod.spec.node_name for pod in pods):
                    scheduled_at[name] = trio.current_time()
                if trio.current_time() > scheduled_at[name] + UNSCHEDULED_SECONDS_MAX:
                    return False
            await trio.sleep(_POLL_SECONDS)
        await session.deps.wait_for_rules(namespace)
        return True
    return False
