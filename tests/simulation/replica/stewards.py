"""Leader-only writers modelled on leadership.py: each claims leadership once per term, then writes with that claim.

A deposed writer does not notice for a while and keeps sending writes to the new leader, as forwarding would. The state
machine must reject them once a newer claim has been acknowledged.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestr8.raft.core.proposals import AppliedEntry, ProposalOutcome
from orchestr8.store.command import LeaderClaim, Put, Txn, encode_batch
from tests.simulation.replica.clients import key
from tests.simulation.story import Violation

if TYPE_CHECKING:
    from tests.simulation.replica.world import World

_POLL_SECONDS = (0.1, 0.4)
_UNAWARE_SECONDS = 1.0


class Stewards:
    def __init__(self, world: World) -> None:
        self.world = world
        self.newest_claim = 0  # highest claim acknowledged to any writer
        self.accepted = self.refused = 0
        self._stewards = [_Steward(self, name) for name in world.nodes]

    def start(self) -> None:
        for steward in self._stewards:
            self.world.at(self.world.pick(_POLL_SECONDS), steward.look)


class _Steward:
    def __init__(self, all_of_them: Stewards, name: str) -> None:
        self.all = all_of_them
        self.world = all_of_them.world
        self.name = name
        self.term = -1
        self.claim = 0
        self.unaware_until = 0.0
        self.number = 0

    def look(self) -> None:
        world = self.world
        if not world.clients.stopped:
            world.at(world.pick(_POLL_SECONDS), self.look)
        replica = world.nodes[self.name].replica
        if replica is None:
            self.claim = 0
        elif replica.leads_with_full_state and replica.term != self.term:
            self._claim(replica.term)
        elif self.claim and replica.leads_with_full_state:
            self.unaware_until = world.now + _UNAWARE_SECONDS
            self._write()
        elif self.claim and world.now < self.unaware_until:
            self._write()
        else:
            self.claim = 0

    def _claim(self, term: int) -> None:
        self.term, self.claim = term, 0

        def done(outcome: ProposalOutcome) -> None:
            if isinstance(outcome, AppliedEntry) and self.term == term:
                self.claim = outcome.results[0].claim
                self.all.newest_claim = max(self.all.newest_claim, self.claim)
                self.world.record("{} leads term {} with claim {}", self.name, term, self.claim)

        claim = LeaderClaim(f"claim/{self.name}/{term}", self.name)
        self.world.nodes[self.name].submit(encode_batch([claim]), done)

    def _write(self) -> None:
        leaders = [node for node in self.world.nodes.values() if node.replica is not None and node.replica.may_propose]
        if not leaders:
            return
        self.number += 1
        claim, newest = self.claim, self.all.newest_claim
        body = f'{{"metadata":{{"name":"led","namespace":"n"}},"data":{{"x":"{claim}"}}}}'
        txn = Txn(f"led/{self.name}/{self.number}", (), (Put(key("led"), body.encode()),), claim)

        def done(outcome: ProposalOutcome) -> None:
            if not isinstance(outcome, AppliedEntry):
                return
            if outcome.results[0].error:
                self.all.refused += 1
                return
            self.all.accepted += 1
            if claim < newest:
                raise Violation(f"{self.name} wrote with claim {claim} after claim {newest} had been answered")

        self.world.random.choice(leaders).submit(encode_batch([txn]), done)
