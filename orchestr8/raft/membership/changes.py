"""Membership changes. The leader makes one change at a time and replicates the result through the log.

Two concurrent changes could produce two majorities with no voter in common, and therefore two leaders. The leader
decides on a change only when the previous one is committed, and appends the entry only if neither the membership nor
the term has changed since. The caller gets its response when the change is committed and applied locally. A leader that
is being removed first transfers leadership and lets its successor make the change. After a crash at any point, the
membership is either the old one or the new one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import structlog
import trio

from orchestr8 import limits
from orchestr8.errors import Conflict, NotLeader, Orchestr8Error, OutcomeUnknown, TooManyRequests
from orchestr8.raft.core.proposals import AppliedEntry, LeadershipLost
from orchestr8.raft.driver import Driver
from orchestr8.raft.files.log import MEMBERS_ENTRY
from orchestr8.raft.membership import members
from orchestr8.raft.membership.members import DemoteMember, MemberChange, Members, RemoveMember, ReplicationState
from orchestr8.raft.transport import PeerTransport

_CHECK_SECONDS = 0.5  # how often the leader checks whether a learner has caught up
_COMMIT_SECONDS = 10.0  # timeout for a change that the leader makes automatically

_log = structlog.get_logger("orchestr8.raft")


class MembershipManager:
    """Makes requested and automatic membership changes.

    ``hand_over`` transfers leadership, and returns False if no master took over.
    """

    def __init__(self, driver: Driver, transport: PeerTransport, hand_over: Callable[[], Awaitable[bool]]) -> None:
        self._driver = driver
        self._transport = transport
        self._hand_over = hand_over
        self._one_at_a_time = trio.Lock()
        transport.on_address_announced = driver.changed.fire  # wakes ``run``

    def replication_state(self) -> ReplicationState:
        """Return how far each peer has replicated the log."""
        replica = self._driver.replica
        last_index = replica.journal.last_index
        acknowledged = {peer: replica.core.match_index(peer) for peer in replica.peers}
        # A match index of 0 means that the peer has not acknowledged anything yet.
        lag = {peer: last_index - index for peer, index in acknowledged.items() if index > 0}
        return ReplicationState(replica.me, frozenset(replica.connected), lag)

    async def change(self, change: MemberChange) -> Members:
        """Commit one change and return the new membership.

        Raise the errors of ``members.apply_change``, NotLeader (nothing was changed), OutcomeUnknown or
        TooManyRequests.
        """
        if self._one_at_a_time.statistics().tasks_waiting >= limits.MEMBER_CHANGES_WAITING:
            raise TooManyRequests("other membership changes are in progress: try again")
        async with self._one_at_a_time:
            await self._wait_until_committed()
            replica = self._driver.replica
            if isinstance(change, RemoveMember | DemoteMember) and change.name == replica.me and replica.voting_peers:
                self._check_successor_agrees(change)
                await self._hand_over()
                raise NotLeader(
                    f"{replica.me} is being removed or demoted, so it transferred leadership first", replica.leader
                )
            current = replica.members
            after = members.apply_change(current, change, self.replication_state())
            own = self._transport.own_address
            if isinstance(change, members.MoveMember) and change.name == replica.me and change.address != own:
                # ``run`` would undo the change at once.
                raise Conflict(f"{replica.me} is running at {own}: set master.address on it, and restart it")
            if after != current:
                await self._commit(after)
                _log.info("members changed", change=type(change).__name__, name=change.name)
            return after

    def _check_successor_agrees(self, change: RemoveMember | DemoteMember) -> None:
        """Check that the next leader will accept the change, so that leadership is not transferred needlessly."""
        replication = self.replication_state()
        successor = next((peer for peer in self._driver.replica.voting_peers if peer in replication.connected), "")
        members.apply_change(
            self._driver.replica.members,
            change,
            ReplicationState(successor, (replication.connected | {replication.me}) - {successor}, {}),
        )

    async def _wait_until_committed(self) -> None:
        """Wait until the entries of earlier terms and the latest membership are committed and applied."""
        replica = self._driver.replica
        while True:
            if not replica.leads:
                raise NotLeader(f"{replica.me} is not the leader", replica.leader)
            if replica.leads_with_full_state and replica.applied_index >= replica.members_index:
                return
            with trio.move_on_after(limits.APPEND_PERIOD_SECONDS):
                await self._driver.advanced.wait()

    async def _commit(self, after: Members) -> None:
        replica = self._driver.replica
        term, version = replica.term, replica.journal.members.version

        def still_wanted() -> bool:
            return (term, version) == (replica.term, replica.journal.members.version)

        match await self._driver.append_entry(MEMBERS_ENTRY + members.encode(after), still_wanted):
            case AppliedEntry():
                return
            case LeadershipLost():
                raise OutcomeUnknown(
                    "this master lost leadership before the change was confirmed: check with orchestr8 master list"
                )
            case _:
                raise NotLeader(f"{replica.me} is no longer the leader", replica.leader)

    async def run(self) -> None:
        """Promote learners that have caught up and record changed addresses, while this master is the leader."""
        while True:
            replica = self._driver.replica
            change = None
            if replica.leads_with_full_state:
                announced = {**self._transport.announced_addresses, replica.me: self._transport.own_address}
                change = members.automatic_change(replica.members, self.replication_state(), announced)
            if change is not None:
                try:
                    with trio.move_on_after(_COMMIT_SECONDS):
                        await self.change(change)
                except Orchestr8Error as error:
                    _log.info("members not changed", change=type(change).__name__, reason=error.message)
            should_poll = replica.leads_with_full_state and (
                change is not None or self._has_learner_to_promote(replica.members)
            )
            with trio.move_on_after(_CHECK_SECONDS if should_poll else float("inf")):
                await self._driver.changed.wait()

    def _has_learner_to_promote(self, current: Members) -> bool:
        return any(not current.members[name].held for name in current.learners)
