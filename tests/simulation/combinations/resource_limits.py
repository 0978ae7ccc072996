"""The action that changes an application's memory limit. See actions.py."""

from __future__ import annotations

from orchestr8.api.operation import RELEASE
from tests.simulation.combinations.actions import action, is_released
from tests.simulation.combinations.descriptions import deploy_command
from tests.simulation.combinations.owner import Owner


@action(("512", "0"), changes=("shop",))
async def limit_memory(owner: Owner, mebibytes: str) -> None:
    """Release the shop with a limit, or without one. A Compose project has no such option."""
    if (site := owner.site("shop")).is_deleted or site.project:
        return
    version, limit = owner.images.new_version("shop"), int(mebibytes) << 20

    def has_limit() -> bool:
        running = (each for each in owner.programs.listeners() if each.version is version and each.spec.name == "shop")
        return all(each.spec.limits.memory_bytes == limit for each in running)

    line = f"{deploy_command(owner.images, site, version)} --memory={limit or ''}"
    await owner.expect(line, lambda: is_released(owner, version) and has_limit(), RELEASE)
