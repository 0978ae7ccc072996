"""Workloads for a simulated store: clients that compete for a few keys, watchers, and leader-only writers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

import trio

from orchestr8.errors import (
    AlreadyExists,
    Conflict,
    Expired,
    NotFound,
    OutcomeUnknown,
    StorageFull,
    TooManyRequests,
    Unavailable,
)
from orchestr8.raft.leadership import Leadership
from orchestr8.raft.store import ReplicatedStore
from orchestr8.store.command import Compare, Delete, Key, Txn
from orchestr8.store.view import View
from tests.simulation.checkers import linearizable
from tests.simulation.checkers.changes import Follower
from tests.simulation.checkers.history import Call, History
from tests.simulation.raft.cluster import put
from tests.simulation.story import Story, Violation

KEYS = ("k0", "k1", "k2")
_KINDS = {"read": 4, "write": 4, "cas": 4, "delete": 1}


@dataclass
class Seen:
    """Observations of all clients in one run."""

    story: Story
    history: History = field(default_factory=History)
    newest: int = 0  # highest revision acknowledged to any client
    answered: int = 0
    reads: int = 0
    watchers: dict[str, Follower] = field(default_factory=dict)
    claim_of_term: dict[int, int] = field(default_factory=dict)
    newest_claim: int = 0
    led: int = 0
    led_refused: int = 0

    def figures(self) -> Counter[str]:
        return Counter(
            {
                "calls": len(self.history.calls),
                "writes answered": self.answered,
                "reads answered": self.reads,
                "changes watched": sum(watcher.seen for watcher in self.watchers.values()),
                "claims": len(self.claim_of_term),
                "led writes": self.led,
            }
        )

    def judge(self, view: View, now: float) -> linearizable.Verdict:
        """Check the history and the watchers against a master's final view. Raise Violation on a mismatch."""
        for name in KEYS:
            stored = view.stored("ConfigMap", "default", name)
            value, revision = (None, 0) if stored is None else (stored.obj.data["value"], stored.revision)  # type: ignore[attr-defined]
            self.history.begin("the end", name, "read", now).ok(now, revision, value)
        verdict = linearizable.check(self.history.ops())
        if verdict.outcome == "violated":
            raise Violation(verdict.story)
        for watcher in self.watchers.values():
            if watcher.revision >= view.revision:
                watcher.at_rest(view)
        return verdict

    def record(self, line: str, *details: object) -> None:
        self.story.record(trio.current_time(), line, *details)


class Stores(Protocol):
    """Access to the stores of the running masters, by name."""

    @property
    def random(self) -> Random: ...
    @property
    def members(self) -> dict[str, str]: ...
    @property
    def stores(self) -> Mapping[str, ReplicatedStore]: ...


class Client:
    """A client that makes sequential calls, retrying each at random masters with the same request ID."""

    def __init__(
        self, cluster: Stores, number: int, seen: Seen, think_seconds: tuple[float, float] = (0.005, 0.1)
    ) -> None:
        self.cluster = cluster
        self.think_seconds = think_seconds
        self.name = f"client-{number}"
        self.seen = seen
        self.known = dict.fromkeys(KEYS, 0)

    async def run(self) -> None:
        random = self.cluster.random
        for number in range(1_000_000):
            await trio.sleep(random.uniform(*self.think_seconds))
            name = random.choice(KEYS)
            kind = random.choices(list(_KINDS), list(_KINDS.values()))[0]
            expected = None
            if kind == "cas" or (kind == "delete" and random.random() < 0.5):
                expected = random.choice((self.known[name], self.known[name], self.known[name], 0, -1))
                if kind == "delete" and expected == 0:
                    expected = -1
            value = f"{self.name}.{number}" if kind in ("write", "cas") else None
            call = self.seen.history.begin(self.name, name, kind, trio.current_time(), value, expected)  # type: ignore[arg-type]
            await self._until_answered(call, self._txn(call, f"{self.name}/{number}"))
            self.seen.record("{}", call.op)

    def _txn(self, call: Call, request_id: str) -> Txn:
        op, key = call.op, Key("ConfigMap", "default", call.op.key)
        writes = (Delete(key),) if op.kind == "delete" else put(op.key, op.value or "").writes
        compares = () if op.expected is None else (Compare(key, op.expected),)
        return Txn(request_id, compares, writes)

    async def _until_answered(self, call: Call, txn: Txn) -> None:
        random, seen = self.cluster.random, self.seen
        give_up_at = trio.current_time() + random.uniform(0.5, 6.0)
        floor, maybe = seen.newest, False
        while trio.current_time() < give_up_at:
            store = self.cluster.stores.get(random.choice(list(self.cluster.members)))
            if store is None:
                await trio.sleep(0.05)
                continue
            try:
                with trio.fail_after(random.uniform(0.3, 3.0)):
                    if call.op.kind == "read":
                        await self._read(call, store, floor)
                    else:
                        self._written(call, (await store.propose(txn)).revision, floor)
                return
            except (Conflict, AlreadyExists, NotFound):
                call.refused(trio.current_time())
                self.known[call.op.key] = 0
                seen.answered += 1
                return
            except (OutcomeUnknown, trio.TooSlowError):
                maybe = True
            except (Unavailable, TooManyRequests, StorageFull):
                await trio.sleep(0.02)
        if not maybe:
            call.failed(trio.current_time())

    async def _read(self, call: Call, store: ReplicatedStore, floor: int) -> None:
        await store.read_barrier()
        view = store.view()
        if view.revision < floor:
            raise Violation(f"a read stands at {view.revision}, {floor} was acknowledged before it began")
        stored = view.stored("ConfigMap", "default", call.op.key)
        value, revision = (None, 0) if stored is None else (stored.obj.data["value"], stored.revision)  # type: ignore[attr-defined]
        call.ok(trio.current_time(), revision, value)
        self.known[call.op.key] = revision
        self.seen.reads += 1

    def _written(self, call: Call, revision: int, floor: int) -> None:
        if revision <= floor:
            raise Violation(f"{call.op} got revision {revision}, {floor} was acknowledged before it")
        call.ok(trio.current_time(), revision)
        self.known[call.op.key] = 0 if call.op.kind == "delete" else revision
        self.seen.newest = max(self.seen.newest, revision)
        self.seen.answered += 1


async def watch(cluster: Stores, name: str, seen: Seen) -> None:
    """Watch one master (any master if ``name`` is empty), resuming from the last revision after a restart."""
    follower = seen.watchers[name] = Follower(f"a watcher on {name or 'whoever lives'}")
    while True:
        store = cluster.stores.get(name or cluster.random.choice(list(cluster.members)))
        if store is None:
            await trio.sleep(0.1)
            continue
        with trio.move_on_after(cluster.random.uniform(0.5, 3.0)):
            try:
                async with store.watch(follower.revision) as changes:
                    async for batch in changes:
                        follower.changed(batch)
            except Expired:
                if store.revision >= follower.revision:
                    follower.listed(store.view())


async def lead(cluster: Stores, name: str, seen: Seen) -> None:
    """Run leader-only writes whenever the master ``name`` is the leader."""
    random: Random = cluster.random

    async def work(leadership: Leadership) -> None:
        claim, term = leadership.claim, leadership.term
        seen.record("{} leads term {} with claim {}", name, term, claim)
        if seen.claim_of_term.setdefault(term, claim) != claim:
            raise Violation(f"claims {seen.claim_of_term[term]} and {claim} were both granted in term {term}")
        seen.newest_claim = max(seen.newest_claim, claim)
        for step in range(1_000_000):
            await trio.sleep(random.uniform(0.05, 0.3))
            newest = seen.newest_claim
            try:
                with trio.fail_after(3.0):
                    await leadership.propose(put("led", f"{claim}/{step}", f"led/{claim}/{step}"))
            except (Unavailable, OutcomeUnknown, StorageFull, trio.TooSlowError):
                continue
            except Conflict:
                seen.led_refused += 1
                continue
            seen.led += 1
            if claim < newest:
                raise Violation(f"{name} wrote with claim {claim} after claim {newest} had been granted")

    while True:
        store = cluster.stores.get(name)
        if store is None:
            await trio.sleep(0.1)
            continue
        with trio.move_on_after(2.0):
            await store.while_leading(work)
