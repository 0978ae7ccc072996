"""Probe whether the hosts of silent nodes still answer anybody. Runs on the leader, for
controllers/failure_detector.py.

This master and two other nodes ping the host at the same time, again and again while it matters; one answer is enough.
Nodes of older versions cannot ping: then the others decide.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from random import Random

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.errors import Orchestr8Error
from orchestr8.master.controllers.failure_detector import HostEvidence
from orchestr8.master.nodes.heartbeats import Heartbeats
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.protocols import NodeStore
from orchestr8.rpc.ping import reachable_address
from orchestr8.wakeup import next_tick

Ping = Callable[[str], Awaitable[bool]]  # whether the host with this address answers

_OTHERS = 2
_ROUND_SECONDS = limits.PING_SECONDS + 0.5  # with the way to the nodes that look
# Afterwards the pods that somebody replaces are gone, whatever is seen.
_PROBED_SECONDS = limits.NODE_LEASE_SECONDS + limits.ANSWERING_EVICTION_SECONDS + 2 * _ROUND_SECONDS


class PingAnswer(msgspec.Struct, frozen=True):
    """Holds what a node answers to ``host.ping``."""

    answers: bool


class HostProber:
    """Probes silent hosts during one term of leadership. Make it inside trio."""

    def __init__(
        self, store: NodeStore, heartbeats: Heartbeats, workers: WorkerSessions, ping: Ping, chance: Random
    ) -> None:
        self._store = store
        self._heartbeats = heartbeats
        self._workers = workers
        self._ping = ping
        self._chance = chance
        self._leading_since = trio.current_time()
        self._answered: dict[str, float] = {}
        self._unanswered: dict[str, float] = {}

    def evidence(self, node: str) -> HostEvidence:
        """Return what the probes have found out about the node's host."""
        return HostEvidence(
            answered_at=self._answered.get(node, -math.inf),
            unanswered_at=self._unanswered.get(node, -math.inf),
            worker_was_heard=self._heartbeats.has_heard(node),
        )

    async def run(self) -> None:
        """Probe silent hosts; never returns."""
        probed: set[str] = set()

        async def probe(node: Node, others: list[str]) -> None:
            await self._probe(node, others)
            probed.discard(node.metadata.name)

        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep_until(next_tick(limits.HEARTBEAT_SECONDS))
                silent, others = self._silent_and_healthy()
                for node in silent:
                    if node.metadata.name not in probed:
                        probed.add(node.metadata.name)
                        nursery.start_soon(probe, node, self._chance.sample(others, min(_OTHERS, len(others))))

    def _silent_and_healthy(self) -> tuple[list[Node], list[str]]:
        """Return the silent nodes that are neither alive nor given up yet, and the names of the healthy ones."""
        now, silent, healthy = trio.current_time(), [], []
        for node in self._store.view().list(Node):
            seconds = now - max(self._heartbeats.last_seen(node.metadata.name), self._leading_since)
            if seconds <= limits.PING_AFTER_SECONDS:
                healthy.append(node.metadata.name)
            elif seconds <= _PROBED_SECONDS:
                silent.append(node)
        return silent, healthy

    async def _probe(self, node: Node, others: list[str]) -> None:
        """Ask everybody once."""
        began, name = trio.current_time(), node.metadata.name
        address = reachable_address(node)

        def record(answers: bool) -> None:
            if answers:
                self._answered[name] = trio.current_time()
                nursery.cancel_scope.cancel()

        async def look() -> None:
            record(await self._ping(address))

        async def ask(peer: str) -> None:
            try:
                async with self._workers.open_stream(peer, "host.ping", {"node": name}) as stream:
                    record(msgspec.convert(await stream.receive(), PingAnswer).answers)
            except (Orchestr8Error, msgspec.ValidationError, trio.EndOfChannel):
                return  # it has left, or is of an older version: it has no opinion

        with trio.move_on_after(_ROUND_SECONDS):
            async with trio.open_nursery() as nursery:
                for peer in others:
                    nursery.start_soon(ask, peer)
                if address:
                    nursery.start_soon(look)
        if self._answered.get(name, -math.inf) < began:
            self._unanswered[name] = began
