"""The actions that correct a release whose pods never become ready. See actions.py."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio

from orchestr8.api.operation import RELEASE, TIMED_OUT
from orchestr8.master.access.operation_requests import operations_in
from tests.simulation.combinations.actions import APPS, action, apply_app, deploy, excusing_flaw, push, roll_back
from tests.simulation.combinations.descriptions import JOB, deploy_command
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.sites import NAMESPACE


async def _correct(owner: Owner, app: str, correction: Callable[[], Awaitable[None]]) -> None:
    """Deploy a version that hangs, and correct it. A project without a release command may be migrating."""
    if (site := owner.site(app)).is_deleted or site.project == JOB:
        return
    version = owner.images.new_version(app, "hang")

    async def release() -> None:
        result = await owner.attempt(deploy_command(owner.images, site, version))
        version.is_untried = "has no replicas" in result.output

    with excusing_flaw(owner, version):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(release)
            await owner.wait_until(lambda: version.has_started, 60)
            await trio.sleep(8)
            await correction()
    found = operations_in(owner.cluster.view, NAMESPACE)
    releases = [each for each in found if each.spec.type == RELEASE and each.spec.target.endswith(f"/{app}")]
    for each in releases:
        error, began = each.status.error, each.obj.metadata.created_seconds
        if error and error.reason == TIMED_OUT and "refuses connections" in error.message and not owner.has_crashed:
            waiting = (other for other in releases if 0 < other.obj.metadata.created_seconds - began < 120)
            if any(not other.spec.cancel for other in waiting):
                owner.report("needs a person: a correction has waited for a timeout", error.message)


@action(APPS, ("deploy", "edit", "rollback"), weight=2)
async def correct(owner: Owner, app: str, entrance: str) -> None:
    corrections = {
        "deploy": partial(deploy, owner, app, "good"),
        "edit": partial(apply_app, owner, app, "good"),
        "rollback": partial(roll_back, owner, app, "app", "rollback"),
    }
    await _correct(owner, app, corrections[entrance])


@action(follows=("push",), changes=("shop",))
async def correct_by_push(owner: Owner) -> None:
    await _correct(owner, "shop", partial(push, owner, "good"))
