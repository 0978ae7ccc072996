"""Deliberately broken variants, each without one safeguard or guarantee, that the simulation must detect."""

from __future__ import annotations

from typing import Any

from orchestr8.raft.core.durability import HeldMessages
from orchestr8.raft.core.guard import Guard
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.replica import ReadCallback, Replica
from orchestr8.store.command import LeaderClaim, encode_batch
from orchestr8.store.results import RecentResults
from tests.simulation.replica.node import Node
from tests.simulation.replica.roster import Roster
from tests.simulation.replica.world import World


class _WithoutG1(Guard):
    def skip_known_entries(self, message: Message) -> Message:
        return message


class _WithoutG4(Guard):
    def is_new_vote(self, peer: str, message: Message) -> bool:
        return True


class _WithoutG5(Guard):
    def ask_for_conflict_start(self, peer: str, message: Message) -> Message:
        return message


class _NoHoldBack(HeldMessages):
    def must_wait(self, kind: str) -> bool:
        return False

    def rests_on_unsafe_entry(self, ack: Message) -> bool:
        return False


class _WithoutHoldBack(Replica):
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.held_messages = _NoHoldBack(self.journal)


class _WithoutProbe(Replica):
    def read(self, reader: ReadCallback) -> None:
        reader(self.core.commit_index if self.core.leads() else None)


class _WithoutMemoryOfRequests(Replica):
    def _apply(self, index: int, command: bytes) -> object:
        self.state._results = RecentResults()
        return super()._apply(index, command)


class _WithAGapForWatchers(Replica):
    def _apply(self, index: int, command: bytes) -> object:
        result = super()._apply(index, command)
        if index % 10 == 0 and self.state._history._changes:
            del self.state._history._changes[-1]
        return result


class _WithAnotherState(Replica):
    def _apply(self, index: int, command: bytes) -> object:
        if index == 40 and self.me == "b":
            self.state.claim += 1
        return super()._apply(index, command)


class WithoutG1(World):
    guard_class = _WithoutG1


class WithoutG4(World):
    guard_class = _WithoutG4


class WithoutG5(World):
    guard_class = _WithoutG5


class WithoutHoldBack(World):
    replica_class = _WithoutHoldBack


class WithoutProbe(World):
    replica_class = _WithoutProbe


class WithoutMemoryOfRequests(World):
    replica_class = _WithoutMemoryOfRequests


class WithAGapForWatchers(World):
    replica_class = _WithAGapForWatchers


class WithAnotherState(World):
    replica_class = _WithAnotherState


class _ComesBackAsItself(Roster):
    def _come_back(self, node: Node, id: str = "") -> None:
        if not node.enrolled:
            node.start_over(node.id, node.founding)


class WithOldIds(World):
    """A variant in which a master that lost its disk keeps voting under its old ID."""

    roster_class = _ComesBackAsItself


class WithTwoClaims(World):
    """A variant in which a follower also claims leadership."""

    def run(self) -> World:
        self.at(1.0, self._claim_again)
        return super().run()

    def _claim_again(self) -> None:
        self.at(0.5, self._claim_again)
        for node in self.nodes.values():
            if node.replica is not None and node.replica.leads_with_full_state:
                thief = next(name for name in self.nodes if name != node.name)
                node.submit(encode_batch([LeaderClaim(f"theft/{self.now}", thief)]), lambda _outcome: None)
                return
