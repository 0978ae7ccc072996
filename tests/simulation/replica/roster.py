"""Membership faults: masters lose their disks or are removed, added, demoted and promoted.

This module simulates what membership/changes.py and membership/rejoin.py do around the replica. The leader makes one
change at a time, promotes a master that has caught up, and replaces one that returns without its data. No cluster
survives data loss on a majority, so a disk is lost only after the previously affected master is a voter again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestr8.errors import Orchestr8Error
from orchestr8.raft.core.proposals import AppliedEntry, ProposalOutcome
from orchestr8.raft.core.replica import Replica
from orchestr8.raft.files.log import MEMBERS_ENTRY
from orchestr8.raft.membership import members
from orchestr8.raft.membership.members import (
    INVITED,
    AddMember,
    DemoteMember,
    MemberChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    ReplicationState,
)

if TYPE_CHECKING:
    from tests.simulation.replica.node import Node
    from tests.simulation.replica.world import World

LOSSES = {"lost disk": 6}
CHANGES = {"replace": 3, "demote": 3, "promote": 3, "guest": 3}
_POLL_SECONDS = 0.3


def address(name: str) -> str:
    return f"{name}:7443"


class Roster:
    def __init__(self, world: World) -> None:
        self.world = world
        # the master that lost its disk and is not a voter again yet, and its old ID
        self.losing: tuple[str, str] | None = None
        self._changing: set[tuple[str, int]] = set()  # (master, life) of leaders with a change in progress
        self._ids = 0

    def start(self) -> None:
        self.world.at(_POLL_SECONDS, self._look)

    def settled(self, leader: Replica) -> bool:
        """Return whether the members are exactly the initial members, and all of them are voters."""
        names = set(self.world.founders.members)
        return set(leader.members.voters) == names == set(leader.members.members) and self._is_committed(leader)

    # -- faults ------------------------------------------------------------------------------------------------
    def happen(self, sort: str, node: Node) -> bool:
        """Inject the fault, or return False if it is not allowed now."""
        world = self.world
        match sort:
            case "lost disk":
                leader = self._leader()
                if self.losing is not None or leader is None or not self.settled(leader):
                    return False
                self.losing = (node.name, node.id)
                world.record("{} loses its disk", node.name)
                node.leave()
                world.at(world.pick((0.05, 2.0)), lambda: self._come_back(node))
            case "replace":
                self.change(RemoveMember(node.name), lambda: self._removed(node))
            case "demote":
                self.change(DemoteMember(node.name), lambda: None)
            case "promote":
                self.change(PromoteMember(node.name), lambda: None)
            case "guest":
                guest = world.nodes[next(name for name in world.nodes if name not in world.founders.members)]
                if guest.enrolled:
                    self.change(RemoveMember(guest.name), guest.leave)
                else:
                    self.change(AddMember(guest.name, address(guest.name)), lambda: self._come_back(guest))
        return True

    def _removed(self, node: Node) -> None:
        node.leave()
        self.world.at(self.world.pick((0.0, 1.0)), lambda: self._add(node))

    def _add(self, node: Node) -> None:
        if not node.enrolled:
            self.change(AddMember(node.name, address(node.name)), lambda: self._come_back(node))

    def _come_back(self, node: Node, id: str = "") -> None:
        """Rejoin with an empty disk, retrying with the same new ID until the leader has replaced the old one."""
        if node.enrolled:
            return
        if not id:
            self._ids += 1
            id = f"{node.name}{self._ids}"

        def taken_in() -> None:
            leader = self._leader()
            if not node.enrolled and leader is not None and leader.members.is_member(node.name, id):
                self.world.record("{} comes back as {}", node.name, id)
                node.start_over(id, leader.members)

        self.change(ReplaceMember(node.name, id, address(node.name)), taken_in)
        self.world.at(self.world.pick((0.3, 1.0)), lambda: self._come_back(node, id))

    # -- the leader --------------------------------------------------------------------------------------------
    def change(self, change: MemberChange, made: Callable[[], None]) -> None:
        """Propose a membership change on the leader, if one is allowed now.

        ``made`` is called when the change commits. It is never called if the outcome is unknown.
        """
        world, replica = self.world, self._leader()
        if replica is None or not self._is_committed(replica):
            return
        leader = world.nodes[replica.me]
        turn = (leader.name, leader.life)
        if turn in self._changing:
            return
        if isinstance(change, RemoveMember | DemoteMember) and change.name == replica.me and replica.voting_peers:
            leader.transfer()
            return
        try:
            after = members.apply_change(replica.members, change, _facts(replica))
        except Orchestr8Error as error:
            world.record("{} refuses {}: {}", leader.name, change, error)
            return
        if after == replica.members:
            made()
            return
        self._changing.add(turn)
        world.record("{} proposes {}", leader.name, change)

        def done(outcome: ProposalOutcome) -> None:
            self._changing.discard(turn)
            if isinstance(outcome, AppliedEntry):
                world.record("{} has made {}", leader.name, change)
                world.at(0.0, made)

        replica.propose(MEMBERS_ENTRY + members.encode(after), done)
        leader.step()

    def _look(self) -> None:
        world, leader = self.world, self._leader()
        world.at(_POLL_SECONDS, self._look)
        if leader is None:
            return
        if self.losing is not None and self._is_committed(leader):
            lost = leader.members.members[self.losing[0]]
            if lost.voter and lost.id != self.losing[1]:
                self.losing = None
        due = members.automatic_change(leader.members, _facts(leader), {})
        if due is not None:
            self.change(due, lambda: None)
        elif not world.faulty:
            self._repair(leader)

    def _repair(self, leader: Replica) -> None:
        """Restore the initial membership after the faulty phase."""
        for name, node in self.world.nodes.items():
            member = leader.members.members.get(name)
            if name not in self.world.founders.members:
                if member is not None:
                    self.change(RemoveMember(name), node.leave)
                elif node.enrolled:
                    node.leave()
            elif member is None:
                self._removed(node) if node.enrolled else self._add(node)
            elif member.held:
                self.change(PromoteMember(name), lambda: None)
            elif member.id == INVITED and not node.enrolled:
                self._come_back(node)

    def _leader(self) -> Replica | None:
        """Return the newest leader with a full state."""
        leaders = [
            node.replica
            for node in self.world.nodes.values()
            if node.replica is not None and node.replica.leads_with_full_state
        ]
        return max(leaders, key=lambda replica: replica.term) if leaders else None

    def _is_committed(self, replica: Replica) -> bool:
        return replica.applied_index >= replica.members_index


def _facts(replica: Replica) -> ReplicationState:
    reached = {peer: replica.core.match_index(peer) for peer in replica.peers}
    lag = {peer: replica.journal.last_index - index for peer, index in reached.items() if index > 0}
    return ReplicationState(replica.me, frozenset(replica.connected), lag)
