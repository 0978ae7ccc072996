"""Fast, deterministic Raft simulation: real replicas, journals, snapshots and state on simulated time and disks.

Each seed is one run with 3 or 5 masters and a few clients that compete for a few keys. Invariants are checked
throughout. At the end all faults heal and the masters must converge. Replay a seed with `.venv/bin/python -m
tests.simulation replica SEED --story`.
"""

from __future__ import annotations

import heapq
import itertools
import zlib
from collections import Counter
from collections.abc import Callable
from random import Random

from orchestr8.raft.core.guard import Guard
from orchestr8.raft.core.messages import Message
from orchestr8.raft.core.replica import Replica
from orchestr8.raft.membership.members import founding_members
from tests.simulation.replica.checks import Checks
from tests.simulation.replica.clients import Clients
from tests.simulation.replica.faults import Bounds, Faults, FaultyNetwork, draw
from tests.simulation.replica.node import Node
from tests.simulation.replica.roster import Roster, address
from tests.simulation.replica.stewards import Stewards
from tests.simulation.replica.wire import Wire
from tests.simulation.story import Story

NAMES = ("a", "b", "c", "d", "e", "f")
_POLL_SECONDS = 0.25  # interval of the final convergence checks


class World:
    replica_class: type[Replica] = Replica
    guard_class: type[Guard] = Guard
    roster_class: type[Roster] = Roster

    def __init__(self, seed: int, faults: Faults | None = None) -> None:
        """Set up one run. If ``faults`` is None, draw the fault mix from the seed."""
        self.seed = seed
        self.random = Random(seed)
        self.faults = faults if faults is not None else draw(self.random)
        self.now = 0.0
        self.faulty = True
        self.trace = 0
        self.happened: Counter[str] = Counter()
        self.story = Story()
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self.founders = founding_members({name: address(name) for name in NAMES[: self.faults.size]})
        self.nodes: dict[str, Node] = {}
        for name in NAMES[: self.faults.size + (self.faults.membership == "changes")]:  # plus one master that may join
            self.nodes[name] = Node(self, name)
        self.wire = Wire(self)
        self.checks = Checks(self)
        self.clients = Clients(self)
        self.stewards = Stewards(self)
        self.roster = self.roster_class(self)

    # -- time, randomness and logging --------------------------------------------------------------------------
    def at(self, seconds: float, action: Callable[[], None]) -> None:
        """Schedule ``action`` to run ``seconds`` from now."""
        heapq.heappush(self._events, (self.now + seconds, next(self._order), action))

    def pick(self, bounds: Bounds) -> float:
        return self.random.uniform(*bounds)

    def record(self, line: str, *details: object) -> None:
        self.story.record(self.now, line, *details)

    def note_message(self, sender: str, receiver: str, message: Message) -> None:
        line = f"{self.now:.6f} {sender} {receiver} {message['type']} {message['term']}"
        self.trace = zlib.crc32(line.encode(), self.trace)

    def figures(self) -> Counter[str]:
        clients = self.clients
        return Counter(
            {
                **{f"faults: {sort}": count for sort, count in self.happened.items()},
                "calls": len(clients.history.calls),
                "writes answered": clients.answered,
                "reads answered": clients.reads,
                "changes watched": sum(watcher.seen for watcher in clients.watchers),
                "terms": len(self.checks.leader_of_term),
                "entries applied": len(self.checks.applied),
                "virtual seconds": round(self.now),
            }
        )

    # -- running -----------------------------------------------------------------------------------------------
    def run(self) -> World:
        faults = self.faults
        for node in self.nodes.values():
            if node.enrolled:
                node.start()
        self.roster.start()
        FaultyNetwork(self).start()
        self.clients.start()
        self.stewards.start()
        self._run_until(faults.faulty_seconds)
        self.faulty = False
        self.record("everything heals")
        self.wire.heal()
        for node in self.nodes.values():
            node.heal()
        end = self.now + faults.healing_seconds
        self._run_until(self.now + 1.0)  # let the clients continue briefly
        self.clients.stop()
        while self.checks.still_apart() and self.now < end:
            self._run_until(self.now + _POLL_SECONDS)
        self.checks.at_the_end()
        return self

    def _run_until(self, end: float) -> None:
        events = self._events
        while events and events[0][0] <= end:
            self.now, _, action = heapq.heappop(events)
            action()
        self.now = end


def run(seed: int, world: type[World] = World, faults: Faults | None = None) -> World:
    """Run one seed. Add the event log and the replay command to any exception, including Violation."""
    made = world(seed, faults)
    try:
        return made.run()
    except Exception as error:
        made.record("{}: {}", type(error).__name__, error)
        error.add_note(made.story.text())
        error.add_note(f"replay: .venv/bin/python -m tests.simulation replica {seed} --story")
        raise
