"""The actions that rewind the shop. See actions.py."""

from __future__ import annotations

import trio

from orchestr8.api.operation import REWIND
from tests.simulation.combinations.actions import SECONDS, STORES, action, deploy
from tests.simulation.combinations.owner import Discard, Owner


def _is_good_moment(owner: Owner) -> bool:
    """An owner would not choose a time at which the shop was down."""
    is_up = all(owner.deployment(each).spec.replicas == 1 for each in STORES) and not owner.version("shop").flaw
    return is_up and not owner.unfinished() and all(each.running for each in owner.world.workers.values())


async def take_snapshots(owner: Owner) -> None:
    """Play the timer of the periodic snapshots, and wait for the next second."""
    for worker in owner.world.workers.values():
        for volume in list(worker.host.volumes.data):
            await worker.host.volumes.disks.take_periodic(volume)
    await trio.sleep(1.001 - owner.world.clock.now().microsecond / 1e6)


@action(("nothing", "good", "adds"), SECONDS[:2], weight=3)
async def rewind(owner: Owner, change: str, seconds: str) -> None:
    """Note a time just after the periodic snapshots, deploy a change, and later return to that time."""
    if not await owner.wait_until(lambda: _is_good_moment(owner), 60):
        return
    discards = [Discard(store, set(owner.read(store))) for store in STORES]
    await take_snapshots(owner)
    if not _is_good_moment(owner):
        return
    at, version, site = owner.world.clock.now(), owner.version("shop"), owner.site("shop")
    await trio.sleep(1)
    sent = len(site.requests)
    if change != "nothing":
        await deploy(owner, "shop", change)
    await trio.sleep(int(seconds))
    later = [each.write for each in site.requests[sent:] if each.outcome]

    def is_rewound() -> bool:
        lines = {store: set(owner.read(store)) for store in STORES}
        has_later = any(site.line(store, write) in lines[store] for store in STORES for write in later)
        return owner.version("shop") is version and not has_later and all(e.kept <= lines[e.store] for e in discards)

    owner.has_risked_schema = True  # the wiki shares the database, and keeps its version
    owner.discards += discards
    line = f"rollback app/shop --at {at.isoformat()} --include database/db --yes"
    result = await owner.expect(line, is_rewound, REWIND)
    is_unchanged = "are as before" in " ".join(result.output.split())
    for each in discards:
        each.until = 0 if is_unchanged else trio.current_time() if result.exit_code else owner.succeeded_at[REWIND]
