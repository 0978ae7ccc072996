"""Ping the hosts of nodes that have stopped sending heartbeats, for controllers/node/failure_detector.py.

Runs on the leader. The leader and two other nodes ping the host concurrently, and repeat this while the result can
affect readiness or eviction. One reply is enough.

Only nodes of the same site are asked, because the host's address may belong to a stranger elsewhere. If no node of a
remote site responds, the site's connection is probably down, and nothing is known about the host.

Masters that have all restarted remember no heartbeat, and a ping cannot tell a stalled worker from a booting host. The
kubelet port can: a worker opens it only after it has reached a master, and the kernel accepts for a stalled process.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Awaitable, Callable
from random import Random

import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.node_settings import busy_lease_seconds
from orchestr8.api.network.sites import is_remote, site_of
from orchestr8.doctor.model import OPEN
from orchestr8.doctor.ports import knock, kubelet_port
from orchestr8.errors import Orchestr8Error
from orchestr8.master.controllers.node.failure_detector import HostEvidence
from orchestr8.master.nodes.heartbeats import Heartbeats
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.protocols import NodeStore
from orchestr8.rpc.methods.workers import HOST_PING, PingParams
from orchestr8.rpc.ping import reachable_address
from orchestr8.util.running_time import move_on_after_running
from orchestr8.util.wakeup import next_tick

Ping = Callable[[str], Awaitable[bool]]  # returns whether the host at this address replies
WorkerProbe = Callable[[Node], Awaitable[bool]]

_PROBING_PEERS = 2
_PROBES_AT_ONCE = 100  # the other silent nodes wait for their turn, and stay Ready meanwhile
_ROUND_SECONDS = limits.PING_SECONDS + 0.5  # includes the round trip to the probing nodes
# By this time after the busy lease, pods that have a controller are evicted whatever the probes find.
_PROBED_SECONDS = limits.ANSWERING_EVICTION_SECONDS + 2 * _ROUND_SECONDS


async def is_worker_listening(node: Node) -> bool:
    """Return whether the node's kubelet port accepts a connection."""
    port = kubelet_port(node)
    return port is not None and await knock(port.address, port.port, limits.PING_SECONDS) == OPEN


class HostProber:
    """Prober of unresponsive hosts for one leadership term. Must be created inside trio."""

    def __init__(
        self,
        store: NodeStore,
        heartbeats: Heartbeats,
        workers: WorkerSessions,
        ping: Ping,
        rng: Random,
        probe_worker: WorkerProbe | None = None,
    ) -> None:
        self._store = store
        self._heartbeats = heartbeats
        self._workers = workers
        self._ping = ping
        self._rng = rng
        self._probe_worker = probe_worker
        self._listening: set[str] = set()
        self._leading_since = trio.current_time()
        self._answered: dict[str, float] = {}
        self._unanswered: dict[str, float] = {}
        self._site_lost: dict[str, float] = {}

    def evidence(self, node: str) -> HostEvidence:
        """Return the probe results for the node's host."""
        return HostEvidence(
            answered_at=self._answered.get(node, -math.inf),
            unanswered_at=self._unanswered.get(node, -math.inf),
            site_lost_at=self._site_lost.get(node, -math.inf),
            worker_was_heard=self._heartbeats.has_heard(node) or node in self._listening,
        )

    async def run(self) -> None:
        """Probe unresponsive hosts forever."""
        probed: set[str] = set()

        async def probe(node: Node, others: list[str]) -> None:
            await self._probe(node, others)
            probed.discard(node.metadata.name)

        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep_until(next_tick(limits.HEARTBEAT_SECONDS))
                silent, healthy = self._silent_and_healthy()
                due = sorted((node for node in silent if node.metadata.name not in probed), key=self._probed_at)
                by_site = defaultdict(list)
                for node in healthy if due else ():
                    by_site[site_of(node)].append(node.metadata.name)
                for node in due[: _PROBES_AT_ONCE - len(probed)]:
                    probed.add(node.metadata.name)
                    others = by_site[site_of(node)]
                    nursery.start_soon(probe, node, self._rng.sample(others, min(_PROBING_PEERS, len(others))))

    def _probed_at(self, node: Node) -> float:
        evidence = self.evidence(node.metadata.name)
        return max(evidence.answered_at, evidence.unanswered_at)

    def _silent_and_healthy(self) -> tuple[list[Node], list[Node]]:
        """Return the unresponsive nodes that are still worth probing, and the healthy nodes."""
        now, silent, healthy = trio.current_time(), [], []
        view = self._store.view()
        for node in view.list(Node):
            seconds = now - max(self._heartbeats.last_seen(node.metadata.name), self._leading_since)
            if seconds <= limits.PING_AFTER_SECONDS:
                healthy.append(node)
            elif seconds <= busy_lease_seconds(cluster_settings(view).spec.nodes) + _PROBED_SECONDS:
                silent.append(node)
        return silent, healthy

    async def _probe(self, node: Node, others: list[str]) -> None:
        """Ping the host once from this master and from each of ``others``."""
        started, name = trio.current_time(), node.metadata.name
        address = reachable_address(node)
        witnesses: list[str] = []

        def record(answers: bool) -> None:
            if answers:
                self._answered[name] = trio.current_time()
                scope.cancel()

        async def ping_directly() -> None:
            record(await self._ping(address))

        async def ping_from_peer(peer: str) -> None:
            try:
                async with HOST_PING.open_on(self._workers, peer, PingParams(name)) as stream:
                    record((await stream.receive()).answers)
                    witnesses.append(peer)
            except (Orchestr8Error, trio.EndOfChannel):
                return  # the peer has disconnected

        with move_on_after_running(_ROUND_SECONDS) as scope:
            async with trio.open_nursery() as pings:
                for peer in others:
                    pings.start_soon(ping_from_peer, peer)
                if address:
                    pings.start_soon(ping_directly)
        if self._answered.get(name, -math.inf) < started:
            self._unanswered[name] = started
            if is_remote(node) and not witnesses:
                self._site_lost[name] = started
        elif self._probe_worker and not self.evidence(name).worker_was_heard and await self._probe_worker(node):
            self._listening.add(name)
