"""Compare each application's health with what its client finds, and break a site behind the cluster's back."""

from __future__ import annotations

import math

import trio

from orchestr8.api.application import DOWN, HEALTHY, SLEEPING
from orchestr8.master.state.application_members import find_application
from tests.simulation.combinations.actions import APPS, action
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import BUG, OK, Program
from tests.simulation.combinations.sites import Site

BREAK_SECONDS, REPAIR_SECONDS = 90, 30
_SLOW_SECONDS = 5
_CONFIRM_SECONDS = 30  # after an operation, which may have held the checks


async def watch_health(owner: Owner) -> None:
    """A site that has long failed must not be Healthy, and one that has long answered must not be Down."""
    led_since = worked_at = trio.current_time()
    while True:
        await trio.sleep(2)
        if not all(each.running for each in owner.world.masters.values()):
            led_since = math.inf
            continue
        led_since = min(led_since, now := trio.current_time())
        worked_at = now if owner.unfinished() else worked_at
        for site in owner.live_sites():
            if (app := find_application(owner.cluster.view, site.namespace, site.app)) is None or not site.requests:
                continue
            health, watched = app.status.health, now - max(led_since, site.requests[0].sent_at, site.rested_at)
            is_known = watched > BREAK_SECONDS and now - worked_at > _CONFIRM_SECONDS
            if health in (HEALTHY, SLEEPING) and is_known and not _has_answered_since(site, now - BREAK_SECONDS):
                owner.report("untrue status: Healthy, but the site fails", site.host)
            quiet = min(watched, now - owner.proxies.failed_at.get(site.host, -math.inf))
            if health == DOWN and quiet > REPAIR_SECONDS and not _has_failed_since(site, now - REPAIR_SECONDS):
                owner.report("untrue status: Down, but the site answers", f"{site.host}: {app.status.message}")


def _has_answered_since(site: Site, time: float) -> bool:
    return any(each.ended_at >= time for each in site.acknowledged())


def _has_failed_since(site: Site, time: float) -> bool:
    recent = (each for each in site.requests if each.ended_at >= time)
    now = trio.current_time()
    return any(e.outcome not in (OK, "") or min(e.ended_at, now) - e.sent_at > _SLOW_SECONDS for e in recent)


@action(APPS, ("fails", "hangs"), is_crash=True)
async def malfunction(owner: Owner, app: str, how: str) -> None:
    """The application's pods stay ready, but serve no request for longer than the cluster may take to notice."""
    handle, repaired = owner.programs.handle, trio.Event()

    async def handle_badly(program: Program, write: str) -> str:
        if repaired.is_set() or program.version.app != app:
            return await handle(program, write)
        if how == "hangs":
            await repaired.wait()
        return BUG

    owner.programs.handle = handle_badly
    with owner.excusing(lambda site, outcome: site.app == app):
        await trio.sleep(BREAK_SECONDS + 10)
        repaired.set()
