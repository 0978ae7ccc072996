"""The action that previews a branch. See actions.py. neighbours.py checks what the preview copies."""

from __future__ import annotations

from orchestr8.master.sources.record import all_sources
from tests.simulation.combinations.actions import action, excusing_flaw
from tests.simulation.combinations.descriptions import source_files
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.sites import NAMESPACE


@action(("good", "breaks"), weight=2, changes=("shop",))
async def preview(owner: Owner, change: str) -> None:
    """Push a branch of the shop, and delete it once it has run. Nothing excuses its migration in production."""

    def previews() -> list:
        return [each for source in all_sources(owner.cluster.view) for each in source.application.previews]

    if owner.images.other_branches:
        return
    version = owner.images.new_version("shop", migration=change * (change != "good"))
    url = owner.images.commit(version, source_files(owner.site("shop"), version), branch="feature/cart")
    with excusing_flaw(owner, owner.images.head_of(url)):  # `deploy` takes over a push that has not been released
        if not (await owner.attempt(f"deploy {url} -n {NAMESPACE} --previews 'feature/*'")).exit_code:
            await owner.wait_until(lambda: any(each.phase in ("Ready", "Failed") for each in previews()), 180)
            owner.world.happened["previews that ran"] += version.has_started
            await owner.wait_for_operations()
    if owner.version("shop") is version:
        owner.report("a preview's version reached production", url)
    owner.images.other_branches.clear()
    await owner.wait_until(lambda: not previews(), 60)
