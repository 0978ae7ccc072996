"""Clients that compete for a few keys with linearizable reads, writes, compare-and-set and deletes.

All retries of a call share a request ID and count as one call in the history. If a client gives up while an attempt may
still take effect, the outcome stays unknown. Clients send requests to the master that they believe is the leader, which
may have been deposed without knowing it, and read from any master. Watchers switch between masters.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestr8.errors import Expired
from orchestr8.raft.core.proposals import AppliedEntry, LeadershipLost, ProposalOutcome
from orchestr8.store.command import Command, Compare, Delete, Key, Put, Result, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import View
from tests.simulation.checkers.changes import Follower
from tests.simulation.checkers.history import Call, History, Op
from tests.simulation.story import Violation

if TYPE_CHECKING:
    from tests.simulation.replica.node import Node
    from tests.simulation.replica.world import World

CLIENTS = 4
KEYS = ("k0", "k1", "k2")
REFUSALS = ("Conflict", "AlreadyExists", "NotFound")
_PATIENCE_SECONDS = (0.3, 3.0)  # timeout of a whole call
_ANSWER_SECONDS = 0.4  # timeout of one attempt
_RETRY_SECONDS = 0.05
_WATCH_SECONDS = (0.05, 0.5)
_KINDS = {"read": 4, "write": 4, "cas": 4, "delete": 1}


def key(name: str) -> Key:
    return Key("ConfigMap", "n", name)


def read_key(view: View, name: str) -> tuple[str | None, int]:
    """Return the value and revision of a key, or (None, 0) if it is missing."""
    stored = view.stored("ConfigMap", "n", name)
    return (None, 0) if stored is None else (stored.obj.data["x"], stored.revision)  # type: ignore[attr-defined]


class Clients:
    def __init__(self, world: World) -> None:
        self.world = world
        self.history = History()
        self.stopped = False
        self.acknowledged_revision = 0
        self.answered = self.reads = 0
        self.watchers = [Follower() for _ in range(2)]
        self._clients = [_Client(self, f"client-{number}") for number in range(CLIENTS)]

    def start(self) -> None:
        for client in self._clients:
            self.world.at(self.world.pick(self.world.faults.think_seconds), client.begin)
        for watcher in self.watchers:
            self.world.at(0.1, lambda watcher=watcher: self._follow(watcher))  # type: ignore[misc]

    def stop(self) -> None:
        """Stop starting new calls. Calls in progress continue."""
        self.stopped = True

    def history_with_last_reads(self) -> list[Op]:
        """Return all calls, followed by a final read of every key from the healed cluster."""
        state = next(node.replica.state for node in self.world.nodes.values() if node.replica is not None)
        for name in KEYS:
            value, revision = read_key(state.view(), name)
            self.history.begin("the end", name, "read", self.world.now).ok(self.world.now, revision, value)
        return self.history.ops()

    def _follow(self, watcher: Follower) -> None:
        world = self.world
        if not self.stopped:
            world.at(world.pick(_WATCH_SECONDS), lambda: self._follow(watcher))
        replica = world.random.choice(list(world.nodes.values())).replica
        if replica is not None:
            self.catch_up(watcher, replica.state)

    def catch_up(self, watcher: Follower, state: State) -> None:
        if state.revision <= watcher.revision:
            return
        try:
            changes = state.since(watcher.revision)
        except Expired:
            watcher.listed(state.view())
        else:
            watcher.changed(changes)


class _Client:
    def __init__(self, all_of_them: Clients, name: str) -> None:
        self.all = all_of_them
        self.world = all_of_them.world
        self.name = name
        self.known = dict.fromkeys(KEYS, 0)  # key -> revision last seen
        self.number = 0
        self.tries = 0
        self.may_happen = False  # an attempt of the current call may still take effect
        self.call: Call | None = None

    def begin(self) -> None:
        world, random = self.world, self.world.random
        if self.all.stopped:
            return
        self.number += 1
        self.may_happen = False
        name = random.choice(KEYS)
        kind = random.choices(list(_KINDS), list(_KINDS.values()))[0]
        value = f"{self.name}.{self.number}" if kind in ("write", "cas") else None
        expected = None
        if kind == "cas" or (kind == "delete" and random.random() < 0.5):
            expected = random.choice((self.known[name], self.known[name], self.known[name], 0, -1))
            if kind == "delete" and expected == 0:
                expected = -1
        self.call = self.all.history.begin(self.name, name, kind, world.now, value, expected)  # type: ignore[arg-type]
        self.floor = self.all.acknowledged_revision
        self.give_up_at = world.now + world.pick(_PATIENCE_SECONDS)
        request_id = f"{self.name}/{self.number}"
        compares = () if expected is None else (Compare(key(name), expected),)
        if kind == "delete":
            self.command: Command = Txn(request_id, compares, (Delete(key(name)),))
        elif kind != "read":
            padding = "x" * random.choice((0, 0, 60))
            body = f'{{"metadata":{{"name":"{name}","namespace":"n"}},"data":{{"x":"{value}","y":"{padding}"}}}}'
            self.command = Txn(request_id, compares, (Put(key(name), body.encode()),))
        self._try()

    def _try(self) -> None:
        world, call = self.world, self.call
        if call is None:
            return
        if world.now >= self.give_up_at:
            if not self.may_happen:
                call.failed(world.now)
            self._next()
            return
        self.tries += 1
        this_try = self.tries
        node, leader = self._whom_to_ask()
        if leader is None or leader.replica is None or not leader.replica.may_propose:
            world.at(_RETRY_SECONDS, lambda: self._again(this_try))
            return
        world.at(_ANSWER_SECONDS, lambda: self._again(this_try))
        if call.op.kind == "read":

            def confirmed(index: int | None) -> None:
                if index is None:
                    world.at(_RETRY_SECONDS, lambda: self._again(this_try))
                else:
                    node.when_applied(index, lambda: self._read_at(node, this_try))

            leader.read(confirmed)
            return
        maybe_before, self.may_happen = self.may_happen, True

        def done(outcome: ProposalOutcome) -> None:
            if self.tries != this_try or self.call is not call:
                return  # this attempt was abandoned
            if isinstance(outcome, AppliedEntry):
                self._settle(outcome.results[0])
                return
            if not isinstance(outcome, LeadershipLost):
                self.may_happen = maybe_before
            world.at(_RETRY_SECONDS, lambda: self._again(this_try))

        leader.submit(encode_batch([self.command]), done)

    def _again(self, this_try: int) -> None:
        if self.tries == this_try and self.call is not None:
            self._try()

    def _whom_to_ask(self) -> tuple[Node, Node | None]:
        """Return a random running master and the master that it believes is the leader."""
        world, random = self.world, self.world.random
        nodes = [node for node in world.nodes.values() if node.replica is not None]
        if not nodes:
            return next(iter(world.nodes.values())), None
        node = random.choice(nodes)
        leader = node.replica.leader if node.replica is not None else None
        return node, world.nodes.get(leader) if leader is not None else None

    def _settle(self, result: Result) -> None:
        call, now = self.call, self.world.now
        assert call is not None
        if result.error:
            if result.error not in REFUSALS:
                raise Violation(f"{call.op} was answered {result.error}: {result.message}")
            call.refused(now)
            self.known[call.op.key] = 0
        else:
            if result.revision <= self.floor:
                raise Violation(f"{call.op} got revision {result.revision}, {self.floor} was acknowledged before it")
            call.ok(now, result.revision)
            self.known[call.op.key] = 0 if call.op.kind == "delete" else result.revision
            self.all.acknowledged_revision = max(self.all.acknowledged_revision, result.revision)
        self.all.answered += 1
        self.world.record("{}", call.op)
        self._next()

    def _read_at(self, node: Node, this_try: int) -> None:
        if self.tries != this_try or self.call is None or node.replica is None:
            return
        view = node.replica.state.view()
        if view.revision < self.floor:
            raise Violation(f"a read on {node.name} stands at {view.revision}, {self.floor} was acknowledged before it")
        value, revision = read_key(view, self.call.op.key)
        self.call.ok(self.world.now, revision, value)
        self.known[self.call.op.key] = revision
        self.all.reads += 1
        self._next()

    def _next(self) -> None:
        self.call = None
        self.tries += 1
        self.world.at(self.world.pick(self.world.faults.think_seconds), self.begin)
