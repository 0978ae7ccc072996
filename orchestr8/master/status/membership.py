"""List and change the cluster's masters on behalf of the API server. The rules are in raft/membership.

The list contains what this master knows. If the leader is reachable, it also shows each master's replication lag and
when it was last seen.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import trio

from orchestr8.errors import Orchestr8Error
from orchestr8.master.status import report as status
from orchestr8.raft.admin import FollowerProgress
from orchestr8.raft.health.stats import RaftStatus
from orchestr8.raft.membership.members import INVITED, AddMember, MemberChange, Members, MoveMember
from orchestr8.raft.store import ReplicatedStore
from orchestr8.util.wakeup import next_tick

_TIMEOUT_SECONDS = 1.0  # return the list without replication figures rather than late
_POLL_SECONDS = 5.0  # fallback only; changes are noticed immediately


class MasterMembership:
    """Access to the cluster's membership.

    ``status`` returns the status of this master's replica of the store.
    """

    def __init__(self, store: ReplicatedStore, status: Callable[[], RaftStatus]) -> None:
        self._store = store
        self.status = status

    async def describe(self) -> dict[str, Any]:
        """Return the list of masters as JSON-compatible data. Works without a quorum."""
        return status.master_list(self.status(), self._store.members(), await self.progress())

    async def progress(self) -> Mapping[str, FollowerProgress] | None:
        """Return each master's replication progress, or None if the leader is unreachable."""
        with trio.move_on_after(_TIMEOUT_SECONDS):
            try:
                return await self._store.admin.progress()
            except Orchestr8Error:
                return None
        return None

    def fingerprint(self) -> str:
        """Return a short string that changes whenever a master is added, joins, is removed or moves."""
        return f"{zlib.crc32(repr((self.addresses(), self.joined_addresses())).encode()):08x}"

    async def follow(self, use: Callable[[Mapping[str, str], Iterable[str]], None]) -> None:
        """Call ``use`` with the joined masters' addresses and the voters, now and after every change. Never returns."""
        known: Members | None = None
        while True:
            current = self._store.members()
            if current != known:
                known = current
                use(current.joined_addresses, current.voters)
            with trio.move_on_at(next_tick(_POLL_SECONDS)):
                await self._store.admin.wait_for_change()

    def addresses(self) -> dict[str, str]:
        return self._store.members().addresses

    def joined_addresses(self) -> dict[str, str]:
        return self._store.members().joined_addresses

    def host_names(self) -> frozenset[str]:
        """Return the masters' names and hosts. No other host may get a certificate for them."""
        addresses = self.addresses()
        return frozenset({*addresses, *(at.rpartition(":")[0].strip("[]") for at in addresses.values())})

    async def admit(self, name: str, address: str, *, held: bool) -> dict[str, str]:
        """Admit a joining master and return the addresses of all masters.

        A new master becomes a learner. A master that was added in advance is registered at the address it supplies. A
        returning master (after a disk replacement, for example) keeps its membership, and the store gives it a new
        identity at startup. Raises the same errors as ``change_members``.
        """
        member = self._store.members().members.get(name)
        if member is None:
            return (await self.change(AddMember(name, address, held))).addresses
        if member.id == INVITED and address not in ("", member.address):
            return (await self.change(MoveMember(name, address))).addresses
        return self.addresses()

    async def change(self, change: MemberChange) -> Members:
        """Apply the change and return the new members. Raises the same errors as ``ReplicatedStore.change_members``."""
        return await self._store.change_members(change)

    async def hand_over(self, to: str) -> None:
        """Transfer leadership to ``to``, or to the most up-to-date master if it is "".

        Raises Conflict, NotFound or Unavailable.
        """
        await self._store.admin.transfer_leadership(to)
