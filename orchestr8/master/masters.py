"""Show and change the masters for operators. The API server calls it; the rules are raft/membership's.

The list is what this master knows, and what the leader reports about the others if it can be asked: how much of the log
each of them misses, and when it was last heard.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.master import status
from orchestr8.raft.admin import FollowerProgress
from orchestr8.raft.health.stats import RaftStatus
from orchestr8.raft.membership.members import INVITED, AddMember, MemberChange, Members, MoveMember
from orchestr8.raft.store import ReplicatedStore
from orchestr8.wakeup import next_tick

_ASK_SECONDS = 1.0  # the list is worth more than the figures
_LOOK_SECONDS = 5.0  # at the latest; a change is noticed at once


class MasterMembership:
    """Reads and changes the membership of the cluster.

    ``status``: returns what this master knows of its own share of the store.
    """

    def __init__(self, store: ReplicatedStore, status: Callable[[], RaftStatus]) -> None:
        self._store = store
        self.status = status

    async def describe(self) -> dict[str, Any]:
        """Return the list of masters, JSON-able; also without a quorum."""
        return status.master_list(self.status(), self._store.members(), await self.progress())

    async def progress(self) -> Mapping[str, FollowerProgress] | None:
        """Return each master's replication progress, or None when the leader cannot be asked."""
        with trio.move_on_after(_ASK_SECONDS):
            try:
                return await self._store.admin.progress()
            except Orchestr8Error:
                return None
        return None

    def fingerprint(self) -> str:
        """Return a short text that changes whenever a master has come, gone or moved."""
        return f"{zlib.crc32(repr(self.addresses()).encode()):08x}"

    async def follow(self, use: Callable[[Mapping[str, str], Iterable[str]], None]) -> None:
        """Call ``use`` with addresses and voters now and whenever they have changed; never returns."""
        known: Members | None = None
        while True:
            current = self._store.members()
            if current != known:
                known = current
                use(current.addresses, current.voters)
            with trio.move_on_at(next_tick(_LOOK_SECONDS)):
                await self._store.admin.wait_for_change()

    def addresses(self) -> dict[str, str]:
        return self._store.members().addresses

    def host_names(self) -> frozenset[str]:
        """Return the masters' names and the hosts of their addresses: nobody else may serve under these."""
        addresses = self.addresses()
        return frozenset({*addresses, *(at.rpartition(":")[0].strip("[]") for at in addresses.values())})

    async def admit(self, name: str, address: str, *, held: bool) -> dict[str, str]:
        """Admit a master that joins, and return all addresses.

        A new one becomes a learner; one that was added before is registered at the address that it gives. One that
        comes back (its disk was replaced, say) keeps its membership; the store gives it a new identity when it starts.
        Raises what ``change_members`` does.
        """
        member = self._store.members().members.get(name)
        if member is None:
            return (await self.change(AddMember(name, address, held))).addresses
        if member.id == INVITED and address not in ("", member.address):
            return (await self.change(MoveMember(name, address))).addresses
        return self.addresses()

    async def change(self, change: MemberChange) -> Members:
        """Change the membership; return the members afterwards. Raises what ``ReplicatedStore.change_members`` does."""
        return await self._store.change_members(change)

    async def hand_over(self, to: str) -> None:
        """Transfer leadership to ``to``, or with "" to the most advanced master. Raises Conflict, NotFound,
        Unavailable."""
        await self._store.admin.transfer_leadership(to)
