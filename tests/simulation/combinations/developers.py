"""The actions of a developer, who has only the role `orchestr8:developer`. See actions.py."""

from __future__ import annotations

from tests.simulation.combinations.actions import action, apply_app, deploy
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.rehearsals import rehearse
from tests.simulation.combinations.rewinds import rewind
from tests.simulation.combinations.sites import NAMESPACE

_WITHHELD = ("volume list --deleted", f"clone {NAMESPACE} taken", "cordon w1")


@action(("deploy", "edit", "rehearse", "rewind"), ("good", "adds"), weight=3, changes=("shop",))
async def develop(owner: Owner, work: str, change: str) -> None:
    """The role is enough for this work, which has the same guarantees as the owner's."""
    owner.world.happened["developers"] += 1
    user = f"developer{owner.world.happened['developers']}"
    if (await owner.attempt(f"create rolebinding {user} --clusterrole orchestr8:developer --user {user}")).exit_code:
        return
    with owner.acting_as(user):
        if work == "rewind":
            await rewind(owner, change, "5", "shop", "alone")
        else:
            await {"deploy": deploy, "edit": apply_app, "rehearse": rehearse}[work](owner, "shop", change)
    for line in _WITHHELD:
        if not (await owner.attempt(f"{line} --as {user}")).exit_code:
            owner.report("a developer has exceeded the role", line)
