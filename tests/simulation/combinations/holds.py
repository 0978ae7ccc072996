"""The actions that change an option after a rollback. See actions.py. owner.py notices if the version returns."""

from __future__ import annotations

import trio

from tests.simulation.combinations.actions import action
from tests.simulation.combinations.descriptions import source_files
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.sites import NAMESPACE

OPTIONS = ("variable", "timer")


async def _roll_back(owner: Owner, app: str) -> bool:
    await owner.wait_until(lambda: not owner.unfinished(), 60)
    version = owner.version(app)
    if version is None or (await owner.attempt(f"rollout undo app/{app}")).exit_code:
        return False
    version.is_rolled_back |= owner.version(app) is not version
    return True


def _option(owner: Owner, app: str, name: str) -> str:
    """A project from a directory has its variables in its file."""
    if name == "timer" or (app == "wiki" and owner.site(app).project):
        return "--watch 0"
    return f"-e CHANGED_AT={trio.current_time():.0f}"


@action(OPTIONS, weight=2, follows=("push",), changes=("shop",))
async def change_branch_option(owner: Owner, option: str) -> None:
    """Roll the shop back, and deploy its URL with another option."""
    await trio.sleep(13)  # until the cluster has found the push
    if await _roll_back(owner, "shop"):
        await owner.attempt(f"deploy https://git.test/shop.git -n {NAMESPACE} {_option(owner, 'shop', option)}")


@action(OPTIONS, changes=("wiki",))
async def change_directory_option(owner: Owner, option: str) -> None:
    """Deploy a directory as the wiki, roll that back, and deploy the same directory with another option."""
    if (site := owner.site("wiki")).is_deleted:
        return
    version = owner.images.new_version("wiki")
    line = f"deploy {owner.images.check_out(version, source_files(site, version))} --name wiki -n {NAMESPACE}"
    if not (await owner.attempt(line)).exit_code and await _roll_back(owner, "wiki") and not site.is_deleted:
        await owner.attempt(f"{line} {_option(owner, 'wiki', option)}")
