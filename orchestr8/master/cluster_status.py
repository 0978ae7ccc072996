"""Gather what `orchestr8 status` shows from all masters.

Some faults only show between masters. Wall clocks that differ cost neither leadership nor pods, since no timer reads
them, but certificates, tokens and schedules depend on them. And a firewall that passes only the masters' own port makes
every client of that master wait for a timeout, and nobody else notices: nodes report on their own firewalls, but a host
that is only a master has no right to read its rules. What only one master knows, its backups and its disk, the
others ask it for, so that all of them show the same list.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec
import trio

from orchestr8 import limits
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
from orchestr8.master.problems.masters import Replication, disk_problems
from orchestr8.master.proxy_checks import ProxyChecks
from orchestr8.master.trust.keeper import TrustKeeper
from orchestr8.problems import Problem, RecentStatus
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService

CLOCK_METHOD = "master.clock"
OWN_PROBLEMS_METHOD = "master.problems"
_SHARED_SECONDS = 0.5  # at least so long all readers get the same status
_PROCESSOR_SHARE = 0.02  # of one core, for the shared status however large the cluster is
_MEASURED_SECONDS = 5.0
_FIRST_SEEN_SECONDS = 600.0
_USAGE_AGE_SECONDS = 2 * limits.USAGE_KEPT_SECONDS  # a busy node also sends it late
_REMEMBERED_SECONDS = 30.0
_ANSWER_SECONDS = 0.5  # status answers without the others rather than late
_KNOCK_SECONDS = 0.4  # status does not wait for longer
PortProbe = Callable[[str, int], Awaitable[bool]]  # False: nothing at all answers at that address and port


class ClockAnswer(msgspec.Struct, frozen=True):
    """Holds the answer to ``master.clock``. ``at``: seconds since the epoch."""

    master: str
    at: float


class OwnProblems(msgspec.Struct, frozen=True):
    """Holds the answer to ``master.problems``."""

    master: str
    problems: tuple[Problem, ...]


class _Measured(msgspec.Struct):
    """Holds what other hosts have answered in time."""

    progress: Replication
    usage: Mapping[str, NodeUsage] = {}
    encryption: Any = None
    problems: list[Problem] = []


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

    async def problems(self, usage: Mapping[str, NodeUsage]) -> list[Problem]:
        """Return a problem when clocks differ, among the masters that answer; older versions do not know the call.

        Nodes are not asked. The time of their last ``usage`` shows a clock that is ahead, or minutes behind.
        """
        asked = self._clock.now()
        shown = [msgspec.convert(answer, ClockAnswer) for answer in await self._ask_masters(CLOCK_METHOD)]
        now = self._clock.now()
        ahead = {each.master: ahead_seconds(each.at, asked.timestamp(), now.timestamp()) for each in shown}
        ahead[self._me] = 0.0
        oldest = asked.timestamp() - _USAGE_AGE_SECONDS
        of_nodes = {name: ahead_seconds(each.at, oldest, now.timestamp()) for name, each in usage.items()}
        skew = clock_skew(ahead) or clock_skew(of_nodes | ahead)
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
        # An answer that comes too late leaves these as they were: a problem must not seem mended for that.
        self._of_clocks: list[Problem] = []
        self._of_others: dict[str, tuple[Problem, ...]] = {}
        self._first_seen: dict[str, dt.datetime] = {}
        self._measuring = trio.Lock()
        self._measured: _Measured | None = None
        self._recent: RecentStatus | None = None
        self._measure_at = self._compute_at = self._forget_at = -float("inf")

    def service(self) -> RpcService:
        return RpcService({OWN_PROBLEMS_METHOD: self._show_own}, roles=(MASTERS,))

    async def report(self) -> Mapping[str, Any]:
        """Return the whole status as it is now, JSON-able; what comes too late is left out."""
        return self._compute(await self._measure()).status

    async def recent(self) -> RecentStatus:
        """Return a status that all who ask again and again share: browsers, Prometheus, notifications.

        Other hosts are asked every few seconds at most. The more a computation costs, the longer it is used.
        """
        if self._recent is not None and trio.current_time() < self._compute_at:
            return self._recent
        async with self._measuring:
            if self._measured is None or trio.current_time() >= self._measure_at:
                self._measured = await self._measure()
                self._measure_at = trio.current_time() + _MEASURED_SECONDS
            if self._recent is None or trio.current_time() >= self._compute_at:
                began = self._clock.processor_seconds()
                self._recent = self._compute(self._measured)
                cost_seconds = self._clock.processor_seconds() - began
                self._compute_at = trio.current_time() + max(_SHARED_SECONDS, cost_seconds / _PROCESSOR_SHARE)
            return self._recent

    async def _measure(self) -> _Measured:
        store, ask_masters = self._store, self._nodes.workers.ask_masters
        measured = _Measured(await self._masters.progress())
        with trio.move_on_after(_ANSWER_SECONDS):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._ask_for_own_problems)
                measured.usage = await self._nodes.usage()
                self._of_clocks = await self._clocks.problems(measured.usage)
                if self._encryption is not None:
                    measured.encryption = await self._encryption.status(store.node_id, store.view(), ask_masters)
                if self._api_ports is not None:
                    known, connected = store.members().members, store.status().connected
                    addresses = {name: known[name].address for name in connected if name in known}
                    measured.problems += await self._api_ports.problems(addresses)
        measured.problems += await self._proxies.problems(store.view())
        return measured

    async def _ask_for_own_problems(self) -> None:
        for answer in await self._nodes.workers.ask_masters(OWN_PROBLEMS_METHOD):
            own = msgspec.convert(answer, OwnProblems)
            self._of_others[own.master] = own.problems

    async def _show_own(self, _peer: RpcPeer, _params: Any) -> Any:
        problems = (*disk_problems(self._masters.status()), *self._of_backups(self._clock.now()))
        return msgspec.to_builtins(OwnProblems(self._store.node_id, problems))

    def _of_backups(self, now: dt.datetime) -> list[Problem]:
        return backup_problems(self._backups.status, now) if self._backups is not None else []

    def _compute(self, measured: _Measured) -> RecentStatus:
        now, view, raft = self._clock.now(), self._store.view(), self._masters.status()
        known = [
            *self._of_clocks,
            *measured.problems,
            *self._of_backups(now),
            *(each for name in sorted(raft.connected) for each in self._of_others.get(name, ())),
            *certificate_problems(view, self._keeper.hosts(), self._keeper.trust.authorities, now),
        ]
        if trio.current_time() >= self._forget_at:  # what was seen long ago may have been mended in between
            self._first_seen = {}
        members = self._store.members()
        whole = status.cluster_status(
            raft, members, measured.progress, view, measured.usage, now, known, self._first_seen
        )
        whole["encryption"] = measured.encryption
        if self._backups is not None:
            whole["backup"] = backup_summary(self._backups.status, now)
        problems = {each["id"]: msgspec.convert(each, Problem) for each in whole["problems"]}
        self._first_seen = {id_: each.since or now for id_, each in problems.items()}
        self._forget_at = trio.current_time() + _FIRST_SEEN_SECONDS
        return RecentStatus(now, whole, problems)
