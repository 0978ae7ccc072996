"""The action that lets an application sleep between its requests. See actions.py."""

from __future__ import annotations

import trio

from orchestr8.api.application import SLEEPING
from orchestr8.api.operation import RELEASE
from orchestr8.master.state.application_members import find_application
from tests.simulation.combinations.actions import action, is_released
from tests.simulation.combinations.descriptions import deploy_command
from tests.simulation.combinations.neighbours import APPLICATIONS
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import DATABASES
from tests.simulation.combinations.sites import NAMESPACE

_QUIET_SECONDS = 150


def is_sleeping(owner: Owner, app: str, namespace: str = NAMESPACE) -> bool:
    found = find_application(owner.cluster.view, namespace, app)
    return found is not None and (found.status.health, found.status.message) == (SLEEPING, "the next request wakes it")


@action(APPLICATIONS, weight=4, changes=DATABASES)
async def doze(owner: Owner, app: str) -> None:
    """The site's client sends its requests around the moment at which the site falls asleep. None may fail."""
    if (site := owner.site(app)).is_deleted:
        return
    version = owner.images.new_version(app)
    line = f"{deploy_command(owner.images, site, version)} --sleep-after 5s"
    await owner.expect(line, lambda: is_released(owner, version), RELEASE)
    site.quiet_until = trio.current_time() + _QUIET_SECONDS
    owner.world.happened["applications that slept"] += await owner.wait_until(lambda: is_sleeping(owner, app), 40)
