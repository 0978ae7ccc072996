"""Gather what `orchestr8 status` shows from all masters.

Some faults only show between masters. Wall clocks that differ cost neither leadership nor pods, since no timer reads
them, but certificates, tokens and schedules depend on them. And a firewall that passes only the masters' own port makes
every client of that master wait for a timeout, and nobody else notices: nodes report on their own firewalls, but a host
that is only a master has no right to read its rules.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec
import trio

from orchestr8.backup.manager import BackupManager, backup_problems, backup_summary
from orchestr8.clock import Clock
from orchestr8.doctor.model import DROPPED
from orchestr8.doctor.pairs import ahead_seconds, clock_skew, closed_port
from orchestr8.doctor.ports import api_port, knock
from orchestr8.master import status
from orchestr8.master.encryption import StateEncryption
from orchestr8.master.masters import MasterMembership
from orchestr8.master.nodes.service import NodeService
from orchestr8.master.nodes.usage import NodeUsage
from orchestr8.master.problems.certificates import certificate_problems
from orchestr8.master.proxy_checks import ProxyChecks
from orchestr8.master.trust.keeper import TrustKeeper
from orchestr8.problems import Problem
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService

CLOCK_METHOD = "master.clock"
_REMEMBERED_SECONDS = 30.0
_ANSWER_SECONDS = 0.5  # status answers without the others rather than late
_KNOCK_SECONDS = 0.4  # status does not wait for longer
PortProbe = Callable[[str, int], Awaitable[bool]]  # False: nothing at all answers at that address and port


class ClockAnswer(msgspec.Struct, frozen=True):
    """Holds the answer to ``master.clock``. ``at``: seconds since the epoch."""

    master: str
    at: float


class ClockChecks:
    """Serves this master's clock and asks for those of the others.

    ``ask_masters``: as WorkerSessions.ask_masters.
    """

    def __init__(self, me: str, clock: Clock, ask_masters: Callable[[str], Awaitable[list[Any]]]) -> None:
        self._me = me
        self._clock = clock
        self._ask_masters = ask_masters

    def service(self) -> RpcService:
        return RpcService({CLOCK_METHOD: self._show}, roles=(MASTERS,))

    async def problems(self) -> list[Problem]:
        """Return a problem when clocks differ, among the masters that answer; older versions do not know the call."""
        asked = self._clock.now()
        shown = [msgspec.convert(answer, ClockAnswer) for answer in await self._ask_masters(CLOCK_METHOD)]
        now = self._clock.now()
        ahead = {each.master: ahead_seconds(each.at, asked.timestamp(), now.timestamp()) for each in shown}
        skew = clock_skew({self._me: 0.0, **ahead})
        return [skew] if skew is not None else []

    async def _show(self, _peer: RpcPeer, _params: Any) -> Any:
        return msgspec.to_builtins(ClockAnswer(self._me, self._clock.now().timestamp()))


class ApiPortChecks:
    """Probes the API ports of the other masters, and remembers the result for a while."""

    def __init__(self, me: str, port: int, knock: PortProbe) -> None:
        self._me = me
        self._port = port
        self._knock = knock
        self._closed: list[Problem] = []
        self._look_at = -float("inf")

    async def problems(self, connected: Mapping[str, str]) -> list[Problem]:
        """Return a problem for each master whose API is dropped.

        ``connected``: the masters that this one is linked with, and their ``host:port``.
        """
        if trio.current_time() >= self._look_at:
            closed: dict[str, Problem] = {}

            async def look(name: str, address: str) -> None:
                port = api_port(name, address, self._port)
                if not await self._knock(port.address, port.port):
                    closed[name] = closed_port(port, DROPPED, [self._me])

            async with trio.open_nursery() as nursery:
                for name, address in connected.items():
                    nursery.start_soon(look, name, address)
            self._closed = [closed[name] for name in sorted(closed)]
            self._look_at = trio.current_time() + _REMEMBERED_SECONDS
        return self._closed


async def probe_port(host: str, port: int) -> bool:
    """Return whether anything answers; a refused connection is an answer, too."""
    return await knock(host, port, _KNOCK_SECONDS) != DROPPED


class ClusterStatus:
    """Builds the status with what the other masters answer in time."""

    def __init__(
        self,
        store: ReplicatedStore,
        masters: MasterMembership,
        nodes: NodeService,
        clock: Clock,
        clocks: ClockChecks,
        api_ports: ApiPortChecks | None,
        encryption: StateEncryption | None,
        backups: BackupManager | None,
        keeper: TrustKeeper,
    ) -> None:
        self._store = store
        self._masters = masters
        self._nodes = nodes
        self._clock = clock
        self._clocks = clocks
        self._api_ports = api_ports
        self._encryption = encryption
        self._backups = backups
        self._keeper = keeper
        self._proxies = ProxyChecks(nodes.workers)

    async def report(self) -> dict[str, Any]:
        """Return the whole status, JSON-able; what comes too late is left out."""
        store = self._store
        progress = await self._masters.progress()
        usage: dict[str, NodeUsage] = {}
        measured: list[Problem] = []
        encryption = None
        with trio.move_on_after(_ANSWER_SECONDS):
            usage = await self._nodes.usage()
            measured += await self._clocks.problems()
            if self._encryption is not None:
                ask_masters = self._nodes.workers.ask_masters
                encryption = await self._encryption.status(store.node_id, store.view(), ask_masters)
            if self._api_ports is not None:
                known, connected = store.members().members, store.status().connected
                addresses = {name: known[name].address for name in connected if name in known}
                measured += await self._api_ports.problems(addresses)
        measured += await self._proxies.problems(store.view())
        now, further = self._clock.now(), {"encryption": encryption}
        if self._backups is not None:
            measured += backup_problems(self._backups.status, now)
            further["backup"] = backup_summary(self._backups.status, now)
        measured += certificate_problems(store.view(), self._keeper.hosts(), self._keeper.trust.authorities, now)
        raft = self._masters.status()
        return status.cluster_status(raft, store.members(), progress, store.view(), usage, now, measured) | further
