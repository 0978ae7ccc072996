"""Run host and connectivity checks on every host, for `orchestr8 doctor --all`.

The requests use the cluster's existing connections, so they work without a quorum.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.doctor import exchange, ports, report
from orchestr8.doctor.api_address import check_api_address
from orchestr8.doctor.exchange import HOST_CHECK, Instruments
from orchestr8.doctor.model import Examination, PortOfHost
from orchestr8.doctor.pairs import ahead_seconds
from orchestr8.errors import NotFound, Orchestr8Error, TooManyRequests
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.nodes.sessions import WorkerSessions
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.status.issuer_checks import IssuerChecks
from orchestr8.master.storage.health.replication import nodes_lacking_drbd
from orchestr8.problems import Problem
from orchestr8.raft.membership.members import INVITED
from orchestr8.raft.store import ReplicatedStore
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock

_FIRST_MESSAGE_SECONDS = 8.0
_RESPONSE_SECONDS = 45.0  # an API request times out after 60 s
_LOCAL_TIMEOUT_SECONDS = 45.0


class ClusterDoctor:
    """Runner of checks: on this master's host for other masters, and on all hosts for a client."""

    def __init__(
        self,
        store: ReplicatedStore,
        sessions: WorkerSessions,
        clock: Clock,
        instruments: Instruments,
        api_port: int,
        issuers: IssuerChecks,
    ) -> None:
        self._store = store
        self._sessions = sessions
        self._clock = clock
        self._instruments = instruments
        self._api_port = api_port
        self._issuers = issuers
        self._round = trio.Lock()

    def service(self) -> RpcService:
        return exchange.check_service(self._clock, self._examine)

    async def answer(self, deps: ApiDeps, call: Call) -> Response:
        """Serve /orchestr8/v1/doctor. It needs POST, because viewers may GET every path."""
        if call.request.method != "POST" or call.rest:
            raise NotFound(NO_SUCH_RESOURCE)
        return json_response(await self.check_all(deps.status_fn))

    async def check_all(self, status: Callable[[], Awaitable[Any]]) -> report.DoctorReport:
        """Return the report, including the problems in ``status``. Raises TooManyRequests if a check is in progress."""
        if self._round.locked():
            raise TooManyRequests("this master is already checking all hosts for another client")
        async with self._round:
            results = await self._check_hosts()
        known = msgspec.convert((await status())["problems"], list[Problem])
        return report.doctor_report(results, self._ports(), known, nodes_lacking_drbd(self._store.view()))

    async def _check_hosts(self) -> list[report.HostAnswer]:
        results: list[report.HostAnswer] = []

        async def check_host(role: str, name: str) -> None:
            if (role, name) == ("master", self._store.node_id):
                found = None
                with trio.move_on_after(_LOCAL_TIMEOUT_SECONDS):
                    found = await self._examine()
                results.append(report.HostAnswer(role=role, name=name, found=found, ahead_seconds=0.0))
                return
            results.append(await self._ask_host(role, name))

        async with trio.open_nursery() as nursery:
            for name in self._masters():
                nursery.start_soon(check_host, "master", name)
            for node in self._store.view().list(Node):
                nursery.start_soon(check_host, "node", node.metadata.name)
        return sorted(results, key=lambda each: (each.role, each.name))

    async def _ask_host(self, role: str, name: str) -> report.HostAnswer:
        """Return the host's findings, or the reason why there are none."""
        open_stream = self._sessions.open_master_stream if role == "master" else self._sessions.open_stream
        sent_at = self._clock.now().timestamp()
        with (
            trio.move_on_after(_FIRST_MESSAGE_SECONDS) as timeout,
            suppress(Orchestr8Error, trio.EndOfChannel, KeyError),
        ):
            async with HOST_CHECK.open(partial(open_stream, name), None) as stream:
                ahead = ahead_seconds((await stream.receive())["at"], sent_at, self._clock.now().timestamp())
                timeout.relative_deadline = _RESPONSE_SECONDS
                sent = await stream.receive()
            found = Examination(checks=sent.get("checks", ()), ports=sent.get("ports", ()), overlay=sent.get("overlay"))
            return report.HostAnswer(role=role, name=name, found=found, ahead_seconds=ahead)
        return report.HostAnswer(role=role, name=name)

    async def _examine(self) -> Examination:
        others = (each for each in self._ports() if each.host != self._store.node_id)
        found = await self._instruments.examine((each.address, each.port) for each in others)
        address = await check_api_address(cluster_settings(self._store.view()), self._api_port, self._instruments.knock)
        return msgspec.structs.replace(found, checks=(*found.checks, *address, *await self._issuers.examine()))

    def _masters(self) -> dict[str, str]:
        """Return the addresses of the masters that have joined."""
        members = sorted(self._store.members().members.items())
        return {name: member.address for name, member in members if member.id != INVITED}

    def _ports(self) -> list[PortOfHost]:
        master_ports = (
            port
            for name, address in self._masters().items()
            for port in (ports.api_port(name, address, self._api_port), ports.rpc_port(name, address))
        )
        return [*master_ports, *filter(None, map(ports.kubelet_port, self._store.view().list(Node)))]
