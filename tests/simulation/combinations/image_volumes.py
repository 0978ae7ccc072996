"""The action that releases an image with VOLUME paths. See actions.py."""

from __future__ import annotations

from orchestr8.api.operation import RELEASE
from tests.simulation.combinations.actions import action, is_released
from tests.simulation.combinations.descriptions import deploy_command
from tests.simulation.combinations.owner import Owner


@action(("nested", "ephemeral"), changes=("shop",))
async def declare_volume(owner: Owner, kind: str) -> None:
    """The shop's image declares its volume's path and a second one. Later images drop both."""
    if (site := owner.site("shop")).is_deleted:
        return
    version = owner.images.new_version("shop")
    line, paths = deploy_command(owner.images, site, version), ["/data"]
    if not site.project:  # in a project, a second path would be a second claim
        paths.append("/data/uploads" if kind == "nested" else "/cache")
        line += " --ephemeral-path /cache" * (kind == "ephemeral")
    owner.cluster.push(f"registry.test/shop:v{version.number}", volumes=tuple(paths))

    def has_mounts() -> bool:
        running = (each for each in owner.programs.listeners() if each.version is version and each.spec.name == "shop")
        unmounted = ({*paths} - {mount.target for mount in each.spec.mounts} for each in running)
        return all(each <= {"/cache"} for each in unmounted)

    await owner.expect(line, lambda: is_released(owner, version) and has_mounts(), RELEASE)
