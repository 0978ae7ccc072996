"""Check a request to restore a node, and complete its plan with what only the backup target knows."""

from __future__ import annotations

import datetime as dt

import trio
from msgspec.structs import replace

from orchestr8.api.operation import NodeRestoreParameters, RestoreParameters
from orchestr8.errors import Conflict, Forbidden, Orchestr8Error
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.node_restore.plan import (
    NodeRestorePlan,
    PlannedApplication,
    PlannedClaim,
    check_is_lost,
    plan_node_restore,
)
from orchestr8.master.storage.health.availability import is_on_lost_node
from orchestr8.master.storage.recovery.history import read_pasts
from orchestr8.master.storage.recovery.instants import ClaimPast, choose_same_instant, span_at
from orchestr8.master.storage.recovery.points import RecoveryPoint
from orchestr8.master.storage.transfer.sources import LATEST, present_volume
from orchestr8.store.view import View


def check_may_restore(requester: Identity, view: View) -> None:
    if not is_admin(requester, view):
        raise Forbidden(f'User "{requester.user}" may not restore a node: only administrators may')


async def prepare_plan(deps: FeatureDeps, name: str, parameters: NodeRestoreParameters) -> NodeRestorePlan:
    """Raises NotFound, and Conflict if the node is alive."""
    problems = (await deps.recent_status_fn()).problems.values()
    check_is_lost(view := deps.store.view(), name, problems, now := deps.clock.now())
    plan = plan_node_restore(view, name, now)
    applications = list(plan.applications)

    async def align(index: int, application: PlannedApplication) -> None:
        try:
            applications[index] = await _at_same_instant(deps, application)
        except Orchestr8Error as error:
            claims = [replace(each, obstacle=each.obstacle or error.message) for each in application.claims]
            applications[index] = replace(application, claims=claims, agreement="")

    async with trio.open_nursery() as nursery:
        for each in enumerate(plan.applications) if parameters.same_instant else ():
            nursery.start_soon(align, *each)
    return replace(plan, applications=applications)


async def _at_same_instant(deps: FeatureDeps, application: PlannedApplication) -> PlannedApplication:
    """Take the application's claims to one instant, including those on the other nodes."""
    view, namespace = deps.store.view(), application.namespace
    claims = {each.name: each for each in application.claims if not each.obstacle}
    if not claims or len(claims) + len(application.kept) < 2:
        return application
    for span in application.kept:
        if (volume := present_volume(view, namespace, span.claim)) is not None and not is_on_lost_node(view, volume):
            claims[span.claim] = PlannedClaim(name=span.claim, is_reachable=True)
    pasts = await read_pasts(deps, namespace, [*claims, *(e.claim for e in application.kept if e.claim not in claims)])
    if missing := sorted(claims.keys() - {each.archive.claim for each in pasts}):
        raise Conflict(f"claim {missing[0]} has no backup that could take it to the same instant: omit --same-instant")
    at, points = choose_same_instant(pasts, deps.clock.now())
    aligned = [
        _with_point(claims[point.claim], past, point, at)
        for past, point in zip(pasts, points, strict=True)
        if point.claim in claims
    ]
    blocked, kept = (
        [e for e in application.claims if e.obstacle],
        [e for e in application.kept if e.claim not in claims],
    )
    return replace(application, claims=[*aligned, *blocked], kept=kept).with_agreement()


def _with_point(claim: PlannedClaim, past: ClaimPast, point: RecoveryPoint, at: dt.datetime) -> PlannedClaim:
    """The ID of a lost database's last backup stands for all its WAL, so a database that gets less needs a time."""
    source = RestoreParameters(point.backup.id)
    if point.backup.base is not None and (claim.is_reachable or point != past.newest):
        is_bare = point.backup.replay is None  # a backup's time is rounded down
        source = RestoreParameters(LATEST, at=point.at + dt.timedelta(seconds=1) if is_bare else point.at)
    parameters = replace(claim.parameters, source=source.source, at=source.at)
    return replace(claim, parameters=parameters, span=span_at(past, point, at))
