"""Confines leader-only work to one term, using a local cancel scope and a fencing number in the state.

For example, a controller on the leader decides to delete a pod, and its process is then suspended for a minute.
Meanwhile a new leader is elected and starts to use the pod. The old decision must have no effect.

A new leader that has applied all entries of earlier terms therefore commits a LeaderClaim, and the state machine
assigns it a unique claim number. Leader-only work runs in a scope that is cancelled when leadership is lost, and its
transactions carry the claim number. The state machine rejects any transaction that is still in flight with an old
number.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

import msgspec
import trio

from orchestr8.raft import faultpoints
from orchestr8.raft.watch import Signal
from orchestr8.store.command import LeaderClaim, Result, Txn


class Propose(Protocol):
    async def __call__(self, txn: Txn) -> Result: ...


class Leadership:
    """One term of this master's leadership. ``claim`` is its claim number."""

    def __init__(self, term: int, claim: int, propose: Propose) -> None:
        self.term = term
        self.claim = claim
        self.ended = trio.Event()
        self._propose = propose
        self._scopes: set[trio.CancelScope] = set()

    async def propose(self, txn: Txn) -> Result:
        """Propose like ReplicatedStore.propose, but raise Conflict once another master has claimed leadership."""
        return await self._propose(msgspec.structs.replace(txn, claim=self.claim))

    async def run(self, work: Callable[[Leadership], Awaitable[None]]) -> None:
        """Run ``work`` until it returns or the leadership ends."""
        if self.ended.is_set():
            return
        with trio.CancelScope() as scope:
            self._scopes.add(scope)
            try:
                await work(self)
            finally:
                self._scopes.discard(scope)

    def end(self) -> None:
        self.ended.set()
        for scope in self._scopes:
            scope.cancel()


class LeadershipTracker:
    """Commits a claim each time this master becomes leader. ``current`` is the current leadership, or None."""

    def __init__(
        self,
        me: str,
        serving_term: Callable[[], int | None],
        claim: Callable[[LeaderClaim], Awaitable[Result | None]],
        propose: Propose,
        changed: Signal,
    ) -> None:
        """Start without leadership.

        ``serving_term`` returns the current term if this master is the leader and its state is up to date, else None.
        ``claim`` returns None if the claim failed.
        """
        self.current: Leadership | None = None
        self._me = me
        self._serving_term = serving_term
        self._claim = claim
        self._propose = propose
        self._changed = changed

    async def run(self) -> None:
        while True:
            term = self._serving_term()
            if term is not None and self.current is None:
                await faultpoints.reach("before_claim", self._me)
                result = await self._claim(LeaderClaim(f"claim/{self._me}/{term}", self._me))
                await faultpoints.reach("after_claim", self._me)
                if result is not None and self._serving_term() == term:
                    self.current = Leadership(term, result.claim, self._propose)
                    self._changed.fire()
                continue
            await self._changed.wait()

    def end_if_lost(self) -> None:
        """Cancel leader-only work before any other task runs.

        Call this in the same step in which leadership may have been lost.
        """
        if self.current is not None and self._serving_term() != self.current.term:
            leadership, self.current = self.current, None
            leadership.end()

    async def while_leading(self, work: Callable[[Leadership], Awaitable[None]]) -> None:
        while True:
            leadership = self.current
            if leadership is None:
                await self._changed.wait()
            else:
                await leadership.run(work)
                await leadership.ended.wait()
