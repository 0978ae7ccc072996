"""Faults that change membership: lost or corrupt disks, failed syncs, and masters that join, leave or move.

A run either loses disks or changes membership manually. Combining both could destroy a majority of the copies of an
acknowledged write, which no cluster can survive. For the same reason, a master loses its data only after the previously
affected master has become a voter again under a new ID.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from orchestr8.errors import AlreadyExists, BadRequest, Conflict, NotFound, OutcomeUnknown, TooManyRequests, Unavailable
from orchestr8.raft.membership.members import (
    AddMember,
    DemoteMember,
    MemberChange,
    Members,
    PromoteMember,
    RemoveMember,
)
from tests.simulation.raft.cluster import Cluster
from tests.simulation.raft.disk import SimDisk

LOSSES = {"failed sync": 2, "lost disk": 2, "damaged file": 2}
CHANGES = {"replace by hand": 2, "demote": 2, "guest": 2, "move": 2}
_GUEST = "m4"
_CHANGE_SECONDS = 5.0
_SETTLE_SECONDS = 120.0


class Roster:
    def __init__(self, cluster: Cluster, tell: Callable[..., None]) -> None:
        self.cluster = cluster
        self.record = tell
        self.founders = list(cluster.members)
        self.losing: tuple[str, str] | None = None  # the master that lost its data, and its previous member ID
        self.emptied: str | None = None  # the master most recently replaced manually
        self.moves = 0

    async def happen(self, sort: str, name: str) -> bool:
        """Inject the fault, or return False if it is not allowed now."""
        match sort:
            case "failed sync" | "lost disk" | "damaged file":
                return await self._lose(sort, name)
            case "replace by hand":
                await self._replace_by_hand(name)
            case "demote":
                if await self.change(DemoteMember(name)):
                    await trio.sleep(self.cluster.random.uniform(0.0, 2.0))
                    await self.change(PromoteMember(name))
            case "guest":
                await self._guest()
            case "move":
                self.moves += 1
                await self.cluster.kill(name)
                self.cluster.members = {**self.cluster.members, name: f"{name}-{self.moves}:7443"}
                self.cluster.launch(name)
        return True

    # -- losses ------------------------------------------------------------------------------------------------
    def members(self) -> Members | None:
        """Return the leader's membership if it is committed, otherwise None."""
        leader = self.cluster.leader()
        if leader is None:
            return None
        replica = self.cluster.stores[leader]._driver.replica
        return replica.members if replica.applied_index >= replica.members_index else None

    def not_lost_after_all(self, name: str) -> None:
        if self.losing is not None and self.losing[0] == name:
            self.losing = None

    async def _lose(self, sort: str, name: str) -> bool:
        members = self.members()
        if members is None or set(members.voters) != set(self.founders):
            return False
        stores = self.cluster.stores
        if any(name not in stores or stores[name]._driver.replica.journal.is_pristine for name in self.founders):
            return False  # a master that never synced has no data, so another loss would be a majority
        if self.losing is not None and members.members[self.losing[0]].id == self.losing[1]:
            return False
        self.losing = (name, members.members[name].id)
        disk = self.cluster.disks[name]
        if sort == "failed sync":
            disk.fail_next_sync = True
            return True
        await self.cluster.kill(name)
        if sort == "lost disk":
            disk.lose()
        else:
            self._damage(disk)
        if self.cluster.random.random() < 0.5:
            await trio.sleep(self.cluster.random.uniform(0.0, 3.0))
        self.cluster.launch(name)
        return True

    def _damage(self, disk: SimDisk) -> None:
        """Flip a bit in the first half of a file, where the data is known to be durable."""
        names = [name for name in sorted(disk.files) if name.startswith(("wal-", "snapshot-"))]
        name = self.cluster.random.choice(names)
        content = bytearray(disk.files[name])
        place = self.cluster.random.randrange(max(1, len(content) // 2))
        content[place] ^= 1 << self.cluster.random.randrange(8)
        disk.files[name] = bytes(content)
        self.record("byte {} of {} turns over", place, name)

    # -- manual changes ----------------------------------------------------------------------------------------
    async def change(self, change: MemberChange) -> bool:
        """Request a membership change and return whether it was acknowledged."""
        store = self.cluster.stores.get(self.cluster.random.choice(sorted(self.cluster.members)))
        if store is None:
            return False
        try:
            with trio.fail_after(_CHANGE_SECONDS):
                await store.change_members(change)
        except (Conflict, NotFound, AlreadyExists, BadRequest, TooManyRequests) as error:
            self.record("{}: refused: {}", change, error)
            return False
        except (Unavailable, OutcomeUnknown, trio.TooSlowError) as error:
            self.record("{}: {}", change, type(error).__name__)
            return False
        self.record("{}: made", change)
        return True

    async def _replace_by_hand(self, name: str) -> None:
        if self._is_still_empty(self.emptied) or not await self.change(RemoveMember(name)):
            return
        self.emptied = name
        await self.cluster.kill(name)
        self.cluster.disks[name].lose()
        if await self.change(AddMember(name, self.cluster.members[name])):
            self.cluster.launch(name)

    def _is_still_empty(self, name: str | None) -> bool:
        """Return whether the master has no data yet.

        Two empty masters that cannot reach the third would bootstrap a new cluster.
        """
        store = self.cluster.stores.get(name or "")
        return name is not None and (store is None or store._driver.replica.journal.is_pristine)

    async def _guest(self) -> None:
        cluster = self.cluster
        if _GUEST in cluster.members:
            await self._dismiss()
            return
        if await self.change(AddMember(_GUEST, f"{_GUEST}:7443")):
            cluster.members = {**cluster.members, _GUEST: f"{_GUEST}:7443"}
            cluster.disks[_GUEST] = SimDisk(cluster.random)
            cluster.launch(_GUEST)

    async def _dismiss(self) -> None:
        if await self.change(RemoveMember(_GUEST)):
            await self._gone()

    async def _gone(self) -> None:
        await self.cluster.kill(_GUEST)
        del self.cluster.members[_GUEST]

    # -- recovery ----------------------------------------------------------------------------------------------
    async def settle(self) -> None:
        """Wait until the voters are exactly the initial members, and all of them are running."""
        with trio.fail_after(_SETTLE_SECONDS):
            while not await self._settled():  # noqa: ASYNC110 - time is virtual
                await trio.sleep(0.2)

    async def _settled(self) -> bool:
        cluster, members = self.cluster, self.members()
        for name in cluster.members:
            if self._may_start(name, members):
                cluster.launch(name)
        if members is None:
            return False
        for name in self.founders:
            if name not in members.members:
                await cluster.kill(name)
                cluster.disks[name].lose()
                await self.change(AddMember(name, cluster.members[name]))
                return False
            if members.members[name].held:
                await self.change(PromoteMember(name))
        if _GUEST in cluster.members and _GUEST not in members.members:
            await self._gone()
        elif _GUEST in cluster.members:
            await self._dismiss()
        elif _GUEST in members.members:
            await self.change(RemoveMember(_GUEST))
        return set(members.voters) == set(self.founders) == set(members.members) == set(cluster.stores)

    def _may_start(self, name: str, members: Members | None) -> bool:
        """Return whether the master is stopped and can start. A non-member would exit immediately."""
        return not self.cluster.runs(name) and (members is None or name in members.members)
