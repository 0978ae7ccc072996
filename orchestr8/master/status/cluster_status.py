"""Collect the data for `orchestr8 status` from all masters.

Some faults are only visible by comparing masters. Clock skew affects neither leadership nor pods, because no timer uses
the wall clock, but certificates, tokens and schedules depend on it. A firewall that allows only the masters' RPC port
makes every API client of that master time out, and nothing else detects it: nodes report on their own firewalls, but a
master-only host lacks the privileges to read its rules. Masters also query each other for local problems (backups,
disk, git and reboots), so that they all show the same list.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any

import msgspec
import trio

from orchestr8 import limits
from orchestr8.backup.manager import BackupManager, backup_problems, backup_summary
from orchestr8.doctor.model import DROPPED
from orchestr8.doctor.pairs import ahead_seconds, clock_skew, closed_port
from orchestr8.doctor.ports import api_port, knock
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.ingress.classic import controller as ingress
from orchestr8.master.ingress.traffic.error_rate import ErrorRateChecks
from orchestr8.master.nodes.heartbeats import StallAwareHeartbeats
from orchestr8.master.nodes.host_probes import Ping
from orchestr8.master.nodes.service import NodeService
from orchestr8.master.state.drill_record import is_drill
from orchestr8.master.state.encryption import StateEncryption
from orchestr8.master.state.protocols import AskMasters
from orchestr8.master.status import report as status
from orchestr8.master.status.membership import MasterMembership
from orchestr8.master.status.problems.absent_hosts import absent_addresses
from orchestr8.master.status.problems.address_ranges import differing_ranges, pod_range_problems
from orchestr8.master.status.problems.backup_target import unowned_target
from orchestr8.master.status.problems.certificates import certificate_problems
from orchestr8.master.status.problems.masters import Replication, disk_problems
from orchestr8.master.status.problems.nodes import stalled_nodes
from orchestr8.master.status.problems.sources import CheckProgram, missing_programs
from orchestr8.master.status.proxy_checks import ProxyChecks
from orchestr8.master.status.reboot_check import RebootCheck
from orchestr8.master.storage.health.failover_forecast import FailoverChecks
from orchestr8.master.storage.health.trash_checks import TrashChecks
from orchestr8.master.trust.keeper import TrustKeeper
from orchestr8.problems import Problem, RecentStatus
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.methods import RpcCall
from orchestr8.rpc.methods.nodes import NodeUsage
from orchestr8.rpc.service import MASTERS, RpcPeer, RpcService
from orchestr8.util.clock import Clock

_MIN_CACHE_SECONDS = 0.5  # minimum time for which the status is cached
_CPU_SHARE = 0.02  # fraction of one CPU spent on the cached status, whatever the cluster size
_MEASURE_INTERVAL_SECONDS = 5.0
_FIRST_SEEN_SECONDS = 600.0
_USAGE_AGE_SECONDS = 2 * limits.USAGE_KEPT_SECONDS  # a busy node may also report late
_PROBE_CACHE_SECONDS = 30.0
_TIMEOUT_SECONDS = 0.5  # return an incomplete status rather than a late one
_PROBE_TIMEOUT_SECONDS = 0.4  # the status waits no longer for a port probe
PortProbe = Callable[[str, int], Awaitable[bool]]  # returns False if the port does not respond at all


class ClockAnswer(msgspec.Struct, frozen=True):
    master: str
    at: float  # seconds since the epoch


class OwnProblems(msgspec.Struct, frozen=True):
    master: str
    problems: tuple[Problem, ...]
    network: dict[str, str] = {}  # that section of its settings


MASTER_CLOCK = RpcCall[None, ClockAnswer]("master.clock", MASTERS)
MASTER_PROBLEMS = RpcCall[None, OwnProblems]("master.problems", MASTERS)


class _Measured(msgspec.Struct):
    """Data that other hosts returned before the timeout."""

    progress: Replication
    usage: Mapping[str, NodeUsage] = {}
    encryption: Any = None
    problems: list[Problem] = []
    is_up: dict[str, bool] = {}


class ClockChecks:
    """Clock skew detection: serves this master's time and queries the other masters for theirs."""

    def __init__(self, me: str, clock: Clock, ask_masters: AskMasters) -> None:
        self._me = me
        self._clock = clock
        self._ask_masters = ask_masters

    def service(self) -> RpcService:
        return RpcService(MASTER_CLOCK.handled_by(self._handle_clock))

    async def problems(self, usage: Mapping[str, NodeUsage]) -> list[Problem]:
        """Return a problem if the clocks of the responding masters differ.

        Nodes are not queried. The timestamp of their last ``usage`` report reveals a clock that is ahead, or minutes
        behind.
        """
        requested_at = self._clock.now()
        responses = await self._ask_masters(MASTER_CLOCK, None)
        now = self._clock.now()
        ahead = {each.master: ahead_seconds(each.at, requested_at.timestamp(), now.timestamp()) for each in responses}
        ahead[self._me] = 0.0
        oldest = requested_at.timestamp() - _USAGE_AGE_SECONDS
        nodes_ahead = {name: ahead_seconds(each.at, oldest, now.timestamp()) for name, each in usage.items()}
        skew = clock_skew(ahead) or clock_skew(nodes_ahead | ahead)
        return [skew] if skew is not None else []

    async def _handle_clock(self, _peer: RpcPeer, _params: None) -> ClockAnswer:
        return ClockAnswer(self._me, self._clock.now().timestamp())


class ApiPortChecks:
    """Probes of the other masters' API ports, with cached results."""

    def __init__(self, me: str, port: int, probe: PortProbe) -> None:
        self._me = me
        self._port = port
        self._probe = probe
        self._closed: list[Problem] = []
        self._next_probe_at = -float("inf")

    async def problems(self, connected: Mapping[str, str]) -> list[Problem]:
        """Return a problem for each master whose API port drops packets.

        ``connected`` holds the ``host:port`` of each connected master, by name.
        """
        if trio.current_time() >= self._next_probe_at:
            closed: dict[str, Problem] = {}

            async def check_port(name: str, address: str) -> None:
                port = api_port(name, address, self._port)
                if not await self._probe(port.address, port.port):
                    closed[name] = closed_port(port, DROPPED, [self._me])

            async with trio.open_nursery() as nursery:
                for name, address in connected.items():
                    nursery.start_soon(check_port, name, address)
            self._closed = [closed[name] for name in sorted(closed)]
            self._next_probe_at = trio.current_time() + _PROBE_CACHE_SECONDS
        return self._closed


async def probe_port(host: str, port: int) -> bool:
    """Return whether the port responds. A refused connection counts as a response."""
    return await knock(host, port, _PROBE_TIMEOUT_SECONDS) != DROPPED


class ClusterStatus:
    """Builder of the cluster status, which includes the responses that other masters send in time."""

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
        ping: Ping | None,
        failover: FailoverChecks,
        reboot: RebootCheck,
        check_program: CheckProgram,
        network: dict[str, str],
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
        self._ping = ping
        self._proxies = ProxyChecks(nodes.workers)
        self._error_rates = ErrorRateChecks(nodes.workers)
        self._failover = failover
        self._reboot = reboot
        self._check_program = check_program
        self._network = network
        self._trash = TrashChecks(nodes.workers)
        # Keep the previous values if a response is late, so that a timeout does not make a problem look resolved.
        self._clock_problems: list[Problem] = []
        self._peer_problems: dict[str, OwnProblems] = {}
        self._first_seen: dict[str, dt.datetime] = {}
        self._measuring = trio.Lock()
        self._measured: _Measured | None = None
        self._recent: RecentStatus | None = None
        self._measure_at = self._compute_at = self._forget_at = -float("inf")

    def service(self) -> RpcService:
        return RpcService(MASTER_PROBLEMS.handled_by(self._handle_problems))

    async def report(self) -> Mapping[str, Any]:
        """Return the current status as JSON-compatible data, omitting late responses."""
        return self._compute(await self._measure()).status

    async def recent(self) -> RecentStatus:
        """Return a cached status shared by all polling clients: browsers, Prometheus and notifications.

        Other hosts are queried at most every few seconds. The more expensive the status is to compute, the longer it is
        cached.
        """
        if self._recent is not None and trio.current_time() < self._compute_at:
            return self._recent
        async with self._measuring:
            if self._measured is None or trio.current_time() >= self._measure_at:
                self._measured = await self._measure()
                self._measure_at = trio.current_time() + _MEASURE_INTERVAL_SECONDS
            if self._recent is None or trio.current_time() >= self._compute_at:
                started = self._clock.processor_seconds()
                self._recent = self._compute(self._measured)
                cost_seconds = self._clock.processor_seconds() - started
                self._compute_at = trio.current_time() + max(_MIN_CACHE_SECONDS, cost_seconds / _CPU_SHARE)
            return self._recent

    async def _measure(self) -> _Measured:
        store, ask_masters = self._store, self._nodes.workers.ask_masters
        measured = _Measured(await self._masters.progress())
        with trio.move_on_after(_TIMEOUT_SECONDS):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._fetch_peer_problems)
                nursery.start_soon(self._probe_api_ports, measured)  # a blocked port takes most of the time allowed
                for subject, address in absent_addresses(store.status(), store.members(), store.view()).items():
                    nursery.start_soon(self._ping_host, measured, subject, address)
                measured.usage = await self._nodes.usage()
                self._clock_problems = await self._clocks.problems(measured.usage)
                if self._encryption is not None:
                    measured.encryption = await self._encryption.status(store.node_id, store.view(), ask_masters)
        measured.problems += await self._proxies.problems(store.view(), self._clock.now())
        measured.problems += await self._error_rates.problems(store.view(), self._clock.now())
        measured.problems += await self._host_problems()
        await warm_up(ingress.warm_caches, store.view(), self._clock)  # the status reports unserved Ingresses
        masters = status.master_list(store.status(), store.members(), measured.progress)["masters"]
        await self._failover.refresh(store.view(), masters)
        await self._trash.refresh(store.view())
        return measured

    async def _ping_host(self, measured: _Measured, subject: str, address: str) -> None:
        if self._ping is not None:
            measured.is_up[subject] = False  # stands if the timeout cancels the ping
            measured.is_up[subject] = await self._ping(address)

    async def _probe_api_ports(self, measured: _Measured) -> None:
        if self._api_ports is not None:
            known, connected = self._store.members().members, self._store.status().connected
            addresses = {name: known[name].address for name in connected if name in known}
            measured.problems.extend(await self._api_ports.problems(addresses))

    async def _fetch_peer_problems(self) -> None:
        for own in await self._nodes.workers.ask_masters(MASTER_PROBLEMS, None):
            self._peer_problems[own.master] = own

    async def _handle_problems(self, _peer: RpcPeer, _params: None) -> OwnProblems:
        problems = (*disk_problems(self._masters.status()), *self._backup_problems(self._clock.now()))
        return OwnProblems(self._store.node_id, (*problems, *await self._host_problems()), self._network)

    async def _host_problems(self) -> list[Problem]:
        missing = missing_programs(self._store.view(), self._store.node_id, self._check_program)
        return [*missing, *await self._reboot.problems()]

    def _backup_problems(self, now: dt.datetime) -> list[Problem]:
        return backup_problems(self._backups.status, now) if self._backups is not None else []

    def _stalled_nodes(self, now: dt.datetime) -> Iterable[Problem]:
        heartbeats, moment = self._nodes.heartbeats, Moment(now, trio.current_time())
        if not heartbeats.reaches_majority(moment.monotonic_seconds):
            return ()  # the nodes may be sending their heartbeats to the other masters
        return stalled_nodes(self._store.view(), StallAwareHeartbeats(heartbeats, trio.current_time), moment)

    def _compute(self, measured: _Measured) -> RecentStatus:
        now, view, raft = self._clock.now(), self._store.view(), self._masters.status()
        peers = [self._peer_problems[name] for name in sorted(raft.connected) if name in self._peer_problems]
        known = [
            *self._clock_problems,
            *measured.problems,
            *self._stalled_nodes(now),
            *pod_range_problems(view, self._network["cluster_cidr"]),
            *differing_ranges({peer.master: peer.network for peer in peers} | {raft.node_id: self._network}),
            *self._failover.problems(view),
            *self._trash.problems(view),
            *self._backup_problems(now),
            *unowned_target(view),
            *(each for peer in peers for each in peer.problems),
            *certificate_problems(view, self._keeper.hosts(), self._keeper.trust.authorities, now),
        ]
        if trio.current_time() >= self._forget_at:  # a problem seen long ago may have been resolved in the meantime
            self._first_seen = {}
        members = self._store.members()
        result = status.cluster_status(
            raft, members, measured.progress, view, measured.usage, now, known, self._first_seen, measured.is_up
        )
        result["encryption"] = measured.encryption
        if is_drill(view):
            result["drill"] = True
        if self._backups is not None:
            result["backup"] = backup_summary(self._backups.status, now)
        problems = {each["id"]: msgspec.convert(each, Problem) for each in result["problems"]}
        self._first_seen = {id_: each.since or now for id_, each in problems.items()}
        self._forget_at = trio.current_time() + _FIRST_SEEN_SECONDS
        return RecentStatus(now, result, problems)
