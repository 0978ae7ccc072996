"""The writes that may be missing, because the owner has asked for earlier data."""

from __future__ import annotations

import datetime as dt
import math
from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec
import trio

from orchestr8.api.operation import Operation, RewindParameters
from orchestr8.master.past.state import RewindState
from orchestr8.master.storage.recovery.choice import EarlierClaimData
from tests.simulation.combinations.neighbours import owner_of
from tests.simulation.combinations.sites import NAMESPACE, Site

if TYPE_CHECKING:
    from tests.simulation.combinations.owner import Owner

_SNAPSHOT_SECONDS = 5  # from the master's time of a restore point until its nodes have taken it


@dataclass(eq=False)
class Discard:
    """A request to replace a store's data: writes from before ``until`` may be missing unless they are in ``kept``."""

    store: str
    kept: set[str]
    until: float = math.inf


class Rewinds:
    """Holds every rewind to the times that it states, and to the stores that its request allows it to replace."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner
        self._switching: dict[str, list[tuple[EarlierClaimData, Discard]]] = {}

    def observe(self, operation: Operation) -> None:
        """Call it after each write of a rewind."""
        state = msgspec.convert(operation.status.state, RewindState) if operation.status.state else None
        if state is not None and operation.id not in self._switching:
            self._switching[operation.id] = [(each, self._allow(operation, each)) for each in state.data]
        has_switched = state is not None and state.is_starting and not state.is_undoing
        while (has_switched or operation.is_finished) and self._switching.get(operation.id):
            data, discard = self._switching[operation.id].pop()
            discard.until = trio.current_time() if has_switched else 0
            self._owner.world.happened[f"claims that {'went back' if has_switched else 'a rewind left'}"] += 1
            later = self._lines(discard.store) - self._lines(discard.store, data.at, _SNAPSHOT_SECONDS)
            if has_switched and (left := later.intersection(self._owner.read(discard.store))):
                self._owner.report("untrue success: a rewind kept later writes", f"{data.claim} has {min(left)}")

    def _allow(self, operation: Operation, data: EarlierClaimData) -> Discard:
        owner, store, target = self._owner, owner_of(data.claim), operation.spec.target.partition("/")[2]
        users = {each.app for each in self._sites(store) if not each.is_deleted}
        is_included = f"database/{store}" in msgspec.convert(operation.spec.parameters, RewindParameters).include
        if store == target or is_included or users <= {owner_of(target)}:
            owner.neighbours.touch(store)
        else:
            owner.report("changed a neighbour: data", f"{operation.name} takes {data.claim} back")
        backups = owner.cluster.storage.backups.get(f"volumes/{NAMESPACE}/{data.claim}", ())
        saved = next((text for record, text in backups if record.id == data.backup), None)
        kept = self._lines(store, data.at) if saved is None else set(saved.decode().splitlines())
        owner.discards.append(discard := Discard(store, kept))
        return discard

    def _sites(self, store: str) -> list[Site]:
        return [each for each in self._owner.sites if each.namespace == NAMESPACE and store in each.stores]

    def _lines(self, store: str, at: dt.datetime | None = None, margin_seconds: float = -0.001) -> set[str]:
        """Return the lines of the writes that were acknowledged until a time, or until now."""
        age = (self._owner.world.clock.now() - at).total_seconds() - margin_seconds if at else 0
        before = trio.current_time() - age
        return {site.line(store, each.write) for site in self._sites(store) for each in site.acknowledged(before)}
