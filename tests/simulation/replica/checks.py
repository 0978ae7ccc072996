"""Invariants of the replica simulation, checked after every step and after all faults have healed.

Election safety, log matching, leader completeness and state machine safety come from Raft (thesis, 3.2). The store adds
these guarantees: requests are applied once, one leader claim is accepted per term, each key is linearizable, and
watchers see every change once. Log matching is checked on each append: entries with the same index and term must have
the same command and the same preceding term. The rest follows by induction.
"""

from __future__ import annotations

import itertools
import zlib
from typing import TYPE_CHECKING

from orchestr8.raft.core.replica import Replica
from orchestr8.raft.files.log import REGULAR_ENTRY
from orchestr8.store.command import LeaderClaim, decode_batch
from tests.simulation.checkers import linearizable
from tests.simulation.story import Violation

if TYPE_CHECKING:
    from tests.simulation.replica.node import Node
    from tests.simulation.replica.world import World

_WHOLE_DIGEST_EVERY = 32  # entries; other indexes compare only a cheap fingerprint of objects and claims
_ANSWERED_MIN = 20  # a run with fewer responses tests little; harsh fault mixes produce a few such runs


class Checks:
    def __init__(self, world: World) -> None:
        self.world = world
        self.leader_of_term: dict[int, str] = {}
        self.entries: dict[tuple[int, int], tuple[int, int]] = {}  # (index, term) -> (checksum, previous term)
        self.applied: dict[int, tuple[int, int]] = {}  # index -> (checksum, term in which it was first applied)
        self.states: dict[int, tuple[int, int, int]] = {}  # index -> revision, claim, sum over the objects
        self.digests: dict[int, str] = {}
        self.request_at: dict[str, int] = {}  # request id -> index at which it changed the state
        self.claim_of_term: dict[int, str] = {}

    # -- after every step --------------------------------------------------------------------------------------
    def watch(self, node: Node, replica: Replica) -> None:
        """Instrument a new replica to check every entry that it appends or applies."""
        add, apply = replica.journal.add, replica.core._apply_entry

        def checked_add(command: bytes, idx: int, term: int) -> None:
            add(command, idx, term)
            mine = (zlib.crc32(command), replica.journal.term_at(idx - 1) or 0)
            if self.entries.setdefault((idx, term), mine) != mine:
                raise Violation(f"{node.name} has another entry at {idx} of term {term}, or another one before it")

        def checked_apply(index: int, command: bytes) -> object:
            return self._apply(node, replica, index, command, apply)

        replica.journal.add = checked_add  # type: ignore[method-assign]
        replica.core._apply_entry = checked_apply

    def look(self, node: Node, replica: Replica) -> None:
        """Check election safety, and leader completeness at the moment of the election."""
        if not replica.leads:
            return
        term, known = replica.term, self.leader_of_term.get(replica.term)
        if known is None:
            self.leader_of_term[term] = node.name
            self.world.record("{} leads term {}", node.name, term)
            for index, (checksum, applied_term) in self.applied.items():
                if applied_term <= term:  # a delayed leader of an older term may lack newer entries
                    self._holds(node, replica, index, checksum)
        elif known != node.name:
            raise Violation(f"two leaders in term {term}: {known}, {node.name}")

    def _apply(self, node: Node, replica: Replica, index: int, command: bytes, apply: object) -> object:
        checksum, state = zlib.crc32(command), replica.state
        first = index not in self.applied
        if first:
            self.applied[index] = (checksum, replica.term)
            for other in self.world.nodes.values():
                if other.replica is not None and other.replica.leads and other.replica.term >= replica.term:
                    self._holds(other, other.replica, index, checksum)
        elif self.applied[index][0] != checksum:
            raise Violation(f"{node.name} applied another entry at {index} than others did")
        revision, claim = state.revision, state.claim
        result = apply(index, command)  # type: ignore[operator]
        if first and command[:1] == REGULAR_ENTRY:
            self._note_effect(replica, index, command, state.revision - revision, state.claim - claim)
        mine = (state.revision, state.claim, state._fingerprint_sum)
        if self.states.setdefault(index, mine) != mine:
            raise Violation(f"{node.name} has another state at {index}: {mine}, others {self.states[index]}")
        if index % _WHOLE_DIGEST_EVERY == 0:
            self._compare_digest(node, replica, index)
        return result

    def _note_effect(self, replica: Replica, index: int, command: bytes, writes: int, claims: int) -> None:
        for each in decode_batch(command[1:]):  # these clients send one command per entry
            if not writes and not claims:
                continue
            earlier = self.request_at.setdefault(each.request_id, index)
            if earlier != index:
                raise Violation(f"request {each.request_id} changed the state at {earlier} and again at {index}")
            if isinstance(each, LeaderClaim):
                term = replica.journal.term_at(index) or 0
                if self.claim_of_term.setdefault(term, each.master) != each.master or claims != 1:
                    raise Violation(f"{each.master} and {self.claim_of_term[term]} claim in one term, {term}")

    def _holds(self, node: Node, replica: Replica, index: int, checksum: int) -> None:
        journal = replica.journal
        if index <= journal.base_index:
            return
        if index > journal.last_index or zlib.crc32(journal[index - journal.base_index][0]) != checksum:
            raise Violation(f"{node.name} leads term {replica.term} without the committed entry {index}")

    def _compare_digest(self, node: Node, replica: Replica, index: int) -> None:
        digest = replica.state.digest()
        if self.digests.setdefault(index, digest) != digest:
            raise Violation(f"{node.name} has another digest at {index} than others had")

    # -- at the end --------------------------------------------------------------------------------------------
    def still_apart(self) -> str:
        """Return why the masters have not converged yet, or "" if they have."""
        replicas = [node.replica for node in self.world.nodes.values() if node.replica is not None]
        if {replica.me for replica in replicas} != self.world.founders.members.keys():
            return f"only {[replica.me for replica in replicas]} are there"
        leaders = [replica for replica in replicas if replica.leads]
        if len(leaders) != 1:
            return f"{len(leaders)} leaders"
        if not self.world.roster.settled(leaders[0]):
            return f"the members are {leaders[0].members}"
        places = {replica.me: replica.applied_index for replica in replicas}
        end = leaders[0].journal.last_index
        if set(places.values()) != {end}:
            return f"applied {places}, the leader's log ends at {end}"
        return ""

    def at_the_end(self) -> None:
        world = self.world
        apart = self.still_apart()
        if apart:
            raise Violation(f"{world.faults.healing_seconds} s without faults, and not converged: {apart}")
        replicas = [node.replica for node in world.nodes.values() if node.replica is not None]
        if len({replica.state.digest() for replica in replicas}) != 1:
            raise Violation("states differ at the end")
        self._compare_logs(replicas)
        for watcher in world.clients.watchers:
            world.clients.catch_up(watcher, replicas[0].state)
            watcher.at_rest(replicas[-1].state.view())
        verdict = linearizable.check(world.clients.history_with_last_reads())
        if verdict.outcome == "violated":
            raise Violation(verdict.story)
        if not verdict.holds:
            world.happened["gave up"] += 1
        if world.clients.answered < _ANSWERED_MIN:
            world.happened["thin"] += 1

    def _compare_logs(self, replicas: list[Replica]) -> None:
        """Compare the final logs directly, independently of the checksums recorded during the run."""
        for one, other in itertools.pairwise(replicas):
            low = max(one.journal.base_index, other.journal.base_index)
            for index in range(low + 1, one.journal.last_index + 1):
                if one.journal[index - one.journal.base_index] != other.journal[index - other.journal.base_index]:
                    raise Violation(f"the logs of {one.me} and {other.me} differ at {index}")
