"""Rehearsed releases in the random workload. No user may meet a flawed version."""

from __future__ import annotations

from orchestr8.api.operation import RELEASE
from tests.simulation.combinations.actions import action, is_released
from tests.simulation.combinations.descriptions import deploy_command
from tests.simulation.combinations.neighbours import APPLICATIONS
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import BUG
from tests.simulation.combinations.proxies import NO_POD
from tests.simulation.combinations.sites import Site

_MIGRATIONS, _FLAWS = ("adds", "breaks"), ("crash", "500", "migration")


@action(APPLICATIONS, ("good", *_MIGRATIONS, *_FLAWS), weight=3)
async def rehearse(owner: Owner, app: str, change: str) -> None:
    """After a success, the application's other releases are rehearsed too."""
    if (site := owner.site(app)).is_deleted:
        return
    version = owner.images.new_version(app, change * (change in _FLAWS), change * (change in _MIGRATIONS))
    owner.has_risked_schema |= version.drops_columns
    line = f"{deploy_command(owner.images, site, version)} --rehearse"

    def is_undetectable(failing: Site, outcome: str) -> bool:
        """An old version that is stopped or broken gives the rehearsal nothing to compare with."""
        lacks_baseline = owner.has_risked_schema or owner.world.happened["actions: scale"]
        return bool(version.flaw and lacks_baseline) and failing is site and outcome in (BUG, NO_POD)

    with owner.excusing(is_undetectable):
        result = await owner.expect(line, lambda: is_released(owner, version), RELEASE)
    version.is_untried = "has no replicas" in result.output
