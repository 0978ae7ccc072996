"""Forwards the API's floating address to a healthy master while this node has the address.

The node checks the masters itself, because the cluster's list of API endpoints cannot change without a quorum.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress

import msgspec
import trio

from orchestr8.logs import get_logger
from orchestr8.rpc.network import split_address
from orchestr8.util.wakeup import Wakeup, next_tick
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host, HttpRequest, ProbeFailed
from orchestr8.worker.network import families
from orchestr8.worker.network.base import Backend, ProxyPort
from orchestr8.worker.network.services.endpoints import is_unicast

_CHECK_SECONDS_MIN, _CHECK_SECONDS_MAX = 1, 4
_RESPONSE_TIMES_PER_CHECK = 5


class Forwarding(msgspec.Struct, frozen=True):
    """The address that this node announces. ``masters`` maps each master's IP address to its RPC port."""

    address: str
    api_port: int
    masters: Mapping[str, int]
    node_ips: Collection[str]


def desired_forwarding(
    assignments: Assignments, node_name: str, masters: Sequence[str], api_port: int
) -> Forwarding | None:
    """Return the forwarding that this node is responsible for, if any. ``masters`` are ``host:port``."""
    settings, node = assignments.settings(), assignments.node(node_name)
    address = settings.spec.api.address
    if not address or not settings.status.api.accepts_connections(node_name) or node is None:
        return None
    if any(address in each.internal_addresses for each in assignments.nodes()):
        return None  # a node has since been given this address, and must stay reachable
    family = "IPv6" if families.is_v6(address) else "IPv4"
    usable = {host: port for host, port in map(split_address, masters) if host != address and is_unicast(host, family)}
    return Forwarding(address, api_port, usable, node.internal_addresses) if usable else None


def choose_master(readiness: Mapping[str, bool], current: str, node_ips: Collection[str]) -> str:
    """Choose among the masters that responded to a check, preferring a ready master and then the local one.

    A master without a quorum still serves `status` and stale reads. If no master responded, they may all be slow, so
    the current one is kept.
    """
    return max(sorted(readiness), key=lambda ip: (readiness[ip], ip in node_ips, ip == current), default=current)


def check_seconds(response_seconds: Iterable[float]) -> int:
    """Return the period and timeout of the checks, given the response times of the last one.

    If even the fastest response is slow, this node is probably overloaded. A short timeout would then add to the load,
    with abandoned TLS handshakes and a new master after each.
    """
    wanted = math.ceil(_RESPONSE_TIMES_PER_CHECK * min(response_seconds, default=_CHECK_SECONDS_MAX))
    return min(max(wanted, _CHECK_SECONDS_MIN), _CHECK_SECONDS_MAX)


class ApiForwarder:
    """Tracks the master to which new connections are forwarded, and calls ``on_change`` when it changes."""

    def __init__(self, host: Host, on_change: Callable[[], None]) -> None:
        self._host = host
        self._on_change = on_change
        self._forwarding: Forwarding | None = None
        self._master = ""
        self._assigned = Wakeup()
        self._check_seconds = _CHECK_SECONDS_MIN
        self._response_seconds: list[float] = []  # of the current round

    def update(self, forwarding: Forwarding | None) -> tuple[ProxyPort, ...]:
        """Set the desired forwarding, and return the ports to translate for it."""
        self._forwarding = forwarding
        if forwarding is None:
            self._master = ""
            return ()
        if self._master not in forwarding.masters:
            # The first master is the one that sent the assignment, so it can be used before the first check.
            self._master = next(iter(forwarding.masters))
            self._assigned.set()
        is_local = self._master in forwarding.node_ips
        return tuple(
            ProxyPort(
                name=f"api-address/{port}",
                family="IPv6" if families.is_v6(forwarding.address) else "IPv4",
                protocol="tcp",
                port=port,
                external_ips=(forwarding.address,),
                backends=(Backend(self._master, port),),
                local_backends=(Backend(self._master, port),) if is_local else (),
                external_local_only=is_local,  # preserves the client's address for the audit log and rate limits
            )
            for port in sorted({forwarding.api_port, forwarding.masters[self._master]})
        )

    async def run(self) -> None:
        """Check the masters while this node announces the address, until cancelled."""
        while True:
            await self._assigned.wait()
            while (forwarding := self._forwarding) is not None:
                due = next_tick(self._check_seconds)
                self._response_seconds = []
                await self._select_master(forwarding)
                self._check_seconds = check_seconds(self._response_seconds)
                await trio.sleep_until(due)

    async def _select_master(self, forwarding: Forwarding) -> None:
        preferred = [ip for ip in forwarding.masters if ip == self._master or ip in forwarding.node_ips]
        readiness = await self._check(preferred, forwarding.api_port)
        if not any(readiness.values()):
            readiness |= await self._check(
                (ip for ip in forwarding.masters if ip not in preferred), forwarding.api_port
            )
        master = choose_master(readiness, self._master, forwarding.node_ips)
        if master != self._master and forwarding == self._forwarding:
            get_logger().info("forwarding the API address to another master", master=master)
            self._master = master
            self._on_change()

    async def _check(self, masters: Iterable[str], port: int) -> dict[str, bool]:
        """Return whether each master is ready, omitting the masters that do not respond."""
        readiness: dict[str, bool] = {}

        async def check(ip: str) -> None:
            started = trio.current_time()
            with trio.move_on_after(self._check_seconds), suppress(ProbeFailed):
                status, _ = await self._host.http_get(HttpRequest(scheme="https", host=ip, port=port, path="/readyz"))
                readiness[ip] = status == 200
                self._response_seconds.append(trio.current_time() - started)

        async with trio.open_nursery() as nursery:
            for ip in masters:
                nursery.start_soon(check, ip)
        return readiness
