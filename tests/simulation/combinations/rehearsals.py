"""Rehearsed releases in the random workload. A flawed version has no excuse here, because no user may meet it."""

from __future__ import annotations

from orchestr8.api.operation import RELEASE
from tests.simulation.combinations.actions import APPS, action, is_released
from tests.simulation.combinations.descriptions import deploy_command
from tests.simulation.combinations.owner import Owner

_MIGRATIONS, _FLAWS = ("adds", "breaks"), ("crash", "500", "migration")


@action(APPS, ("good", *_MIGRATIONS, *_FLAWS), weight=3)
async def rehearse(owner: Owner, app: str, change: str) -> None:
    """After a success, the application's other releases are rehearsed too."""
    if (site := owner.site(app)).is_deleted:
        return
    version = owner.images.new_version(app, change * (change in _FLAWS), change * (change in _MIGRATIONS))
    owner.has_risked_schema |= version.drops_columns
    line = f"{deploy_command(owner.images, site, version)} --rehearse"
    result = await owner.expect(line, lambda: is_released(owner, version), RELEASE)
    version.is_untried = "has no replicas" in result.output
