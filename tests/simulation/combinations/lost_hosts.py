"""The loss of a host, its restore on the other node, and its return. See actions.py."""

from __future__ import annotations

import trio

from orchestr8.api.operation import NODE_RESTORE
from tests.simulation.combinations.actions import NODES, action
from tests.simulation.combinations.discards import Discard
from tests.simulation.combinations.neighbours import EVERYTHING
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.sites import NAMESPACE

_NOTICE_SECONDS = 20


@action(NODES, is_crash=True, changes=EVERYTHING)
async def lose_host(owner: Owner, node: str) -> None:
    """Only the writes that the newest backups lack may be lost."""
    if not (worker := owner.world.workers[node]).running:
        return
    owner.has_crashed = True
    with owner.excusing():
        owner.lost_power_at = trio.current_time()
        await worker.lose_power()
        await trio.sleep(_NOTICE_SECONDS)
        sites = [each for each in owner.live_sites() if each.namespace == NAMESPACE]
        lost = sorted({store for site in sites for store in site.stores if owner.node(store) == node})
        discards = {each: _allow_loss(owner, each) for each in lost if owner.backups(each)}

        def is_restored() -> bool:
            return all(owner.node(each) != node for each in lost)

        await owner.expect(f"node restore {node} --yes", is_restored, NODE_RESTORE)
        await owner.wait_until(lambda: all(each.spec.type != NODE_RESTORE for each in owner.unfinished()))
        for store, discard in discards.items():
            discard.until = owner.lost_power_at + 1 if owner.node(store) != node else 0
        await worker.start()
        await trio.sleep(10)  # its pods start again, and the other nodes learn of that
        await owner.wait_for_operations()


def _allow_loss(owner: Owner, store: str) -> Discard:
    owner.has_risked_schema |= any(store == each.database for each in owner.sites)
    owner.discards.append(discard := Discard(store, set(owner.backups(store)[-1][1].decode().splitlines())))
    return discard
