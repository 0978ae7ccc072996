"""Tells this node's proxies which Services' requests to hold, and reports the requests that are still in flight.

A Service is held while its EndpointSlices are marked, or while another Service's mark or a lease of the leader covers
it. A mark counts until the Service rules without it are loaded, so that no released request meets an outdated rule.
Every hold expires on this node's clock, and in the proxy too, in case the worker stops. Only that of a sleeping Service
lasts until it has woken. The proxy's hold_map.lua describes the files.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import NamedTuple

import trio

from orchestr8 import limits
from orchestr8.api.network.request_holds import (
    DORMANT,
    HOLD_SECONDS_MAX,
    Hold,
    ServiceName,
    dependent_holds,
    held_services,
    service_name,
    sleep_marks,
)
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import PROXY_LABEL
from orchestr8.rpc.methods.workers import PROXY_HOLD, HoldParams, HoldState
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.util.wakeup import Wakeup
from orchestr8.worker.agent.assignments import Assignments
from orchestr8.worker.agent.host.base import Host
from orchestr8.worker.agent.host.proxy_files import ProxyReport
from orchestr8.worker.network.families import valid_address

_REFRESH_SECONDS = 1.0
_WATCH_SECONDS = 5.0  # after a master's last question, the proxies stop counting
_REPORT_SECONDS = 2.0  # an older report is from a process that has exited
_SETTLE_SECONDS = 0.3  # time for the processes of earlier configurations to write their first reports


class _Mark(NamedTuple):
    """The mark of a Service, which holds either its own requests or those of its dependents."""

    namespace: str
    service: str
    is_for_dependents: bool


class _Lease(NamedTuple):
    end: float
    services: tuple[str, ...]  # if empty, all of the namespace


class RequestHolds:
    """Maintains the list of holds in each proxy pod."""

    def __init__(
        self,
        host: Host,
        clock: Clock,
        assignments: Callable[[], Assignments],
        wait_for_rules: Callable[[str], Awaitable[None]],
    ) -> None:
        self._host, self._clock, self._assignments = host, clock, assignments
        self._wait_for_rules = wait_for_rules
        self._ended_marks: list[tuple[str, str]] = []  # leases that last until all nodes have the new rules
        self._woken = Wakeup()
        self._loaded_marks: Mapping[_Mark, Hold] = {}
        self._loaded_dormant = set[ServiceName]()
        self._mark_leases: dict[tuple[_Mark, str], _Lease] = {}  # by the mark and its start
        self._leases: dict[tuple[str, str], _Lease] = {}  # by namespace and holder
        self._watch_ends: dict[ServiceName, float] = {}
        self._watched_since: dict[ServiceName, float] = {}  # wall time, for comparison with the reports
        self._written: dict[str, str] = {}  # by the uid of the proxy pod
        self.changed = self._woken.set
        self.service = RpcService(PROXY_HOLD.answered_by(self._answer))

    def rules_loaded(self, assignments: Assignments) -> None:
        """Record that the kernel has the Service rules for these assignments."""
        dormant = {name for name, mark in sleep_marks(assignments.slices()).items() if mark == DORMANT}
        if (marks := _marks(assignments)) != self._loaded_marks or dormant != self._loaded_dormant:
            self._loaded_marks, self._loaded_dormant = marks, dormant
            self._woken.set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            await self._write_holds(nursery)

    async def _end_after_rules(self, namespace: str, holder: str) -> None:
        await self._wait_for_rules(namespace)
        self._leases.pop((namespace, holder), None)
        self._woken.set()

    async def _write_holds(self, nursery: trio.Nursery) -> None:
        while True:
            timed = self._text(self._current_holds())
            text = timed + self._sleep_text()
            while self._ended_marks:
                nursery.start_soon(self._end_after_rules, *self._ended_marks.pop())
            self._written = {uid: self._written[uid] for uid in self._proxies() if uid in self._written}
            for uid in self._proxies():
                if self._written.get(uid) != text and await self._host.write_proxy_holds(uid, text):
                    self._written[uid] = text
            is_idle = not timed and self._written.keys() >= set(self._proxies())
            ends = (each.end for each in self._leases.values())
            next_end = min(ends, default=math.inf) - self._clock.monotonic_seconds()
            with trio.move_on_after(math.inf if is_idle else max(0.0, min(next_end, _REFRESH_SECONDS))):
                await self._woken.wait()

    def _proxies(self) -> list[str]:
        return proxy_uids(self._assignments())

    def _current_holds(self) -> dict[ServiceName, float]:
        """Return when the hold of each held Service ends, and forget everything that has ended."""
        assignments, now = self._assignments(), self._clock.monotonic_seconds()
        marks = {**self._loaded_marks, **_marks(assignments)}
        for (mark, since), lease in self._mark_leases.items():
            if mark.is_for_dependents and mark not in marks:  # the sites' own nodes may load their rules later
                key = mark.namespace, f"{mark.service} {since}"
                self._leases[key] = lease._replace(end=min(lease.end, now + limits.RULES_SECONDS_MAX))
                self._ended_marks.append(key)
        ends = {key: lease.end for key, lease in self._mark_leases.items()}
        self._mark_leases = {
            (mark, hold.since): _Lease(ends.get((mark, hold.since), now + HOLD_SECONDS_MAX), hold.services)
            for mark, hold in marks.items()
        }
        self._leases = {key: lease for key, lease in self._leases.items() if lease.end > now}
        leases = [(mark.namespace, lease) for (mark, _), lease in self._mark_leases.items() if lease.end > now]
        leases += [(namespace, lease) for (namespace, _), lease in self._leases.items()]
        holds: dict[ServiceName, float] = {}
        for namespace, (end, services) in leases:
            for each in [(namespace, name) for name in services] or self._services_in(namespace):
                holds[each] = max(end, holds.get(each, end))
        self._watch_ends = {name: end for name, end in self._watch_ends.items() if end > now and name in holds}
        self._watched_since = {name: self._watched_since[name] for name in self._watch_ends}
        return holds

    def _services_in(self, namespace: str) -> list[ServiceName]:
        return [name for name in self._cluster_ips() if name[0] == namespace]

    def _cluster_ips(self) -> dict[ServiceName, str]:
        return {
            (each.metadata.namespace, each.metadata.name): address
            for each in self._assignments().services()
            if (address := valid_address(each.spec.cluster_ip or ""))
        }

    def _text(self, holds: Mapping[ServiceName, float]) -> str:
        if not holds:
            return ""
        cluster_ips, lines = self._cluster_ips(), []
        servers = {name: {cluster_ips[name]} for name in self._watch_ends if name in cluster_ips}
        for part in self._assignments().slices():
            if (name := service_name(part)) in servers:  # with session affinity, the proxy connects to the pods
                servers[name].update(valid_address(text) for each in part.endpoints for text in each.addresses)
        offset = self._clock.now().timestamp() - self._clock.monotonic_seconds()
        for name in sorted(holds.keys() & cluster_ips.keys()):
            words = (cluster_ips[name], name[0], str(math.ceil(holds[name] + offset)), *sorted(servers.get(name, ())))
            lines.append(" ".join(filter(None, words)) + "\n")
        return "".join(lines)

    def _sleep_text(self) -> str:
        marks = sleep_marks(self._assignments().slices()) | dict.fromkeys(self._loaded_dormant, DORMANT)
        cluster_ips = self._cluster_ips() if marks else {}
        return "".join(f"{cluster_ips[name]} {name[0]} {marks[name]}\n" for name in sorted(marks.keys() & cluster_ips))

    async def _answer(self, params: HoldParams) -> HoldState:
        now = self._clock.monotonic_seconds()
        if params.holder:
            self._leases[params.namespace, params.holder] = _Lease(now + params.seconds, params.services)
        cluster_ips, held = self._cluster_ips(), self._current_holds()
        names = [name for name in self._services_in(params.namespace) if name[1] in (params.services or (name[1],))]
        for name in held.keys() & names:
            self._watch_ends[name] = now + _WATCH_SECONDS
            self._watched_since.setdefault(name, self._clock.now().timestamp())
        self._woken.set()
        if not held.keys() >= set(names):
            return HoldState(is_in_force=False)
        if not names:
            return HoldState(is_in_force=True)
        asked_at = max(self._watched_since[name] for name in names)
        proxies = [await self._host.read_proxy_reports(uid) for uid in self._proxies()]
        return hold_state(proxies, {cluster_ips[name] for name in names}, asked_at, self._clock.now().timestamp())


def hold_state(proxies: Iterable[list[ProxyReport]], addresses: set[str], asked_at: float, now: float) -> HoldState:
    """Combine the reports of each proxy's processes about the Services with these cluster IPs."""
    is_in_force, in_flight = True, 0
    for reports in proxies:
        recent = [each for each in reports if each.written_at > now - _REPORT_SECONDS]
        settled_at = asked_at if any(each.is_alone for each in recent) else asked_at + _SETTLE_SECONDS
        is_in_force &= any(each.is_current and each.written_at >= settled_at for each in recent)
        is_in_force &= all(each.in_flight.keys() >= addresses for each in recent)
        in_flight += sum(each.in_flight.get(address, 0) for each in recent for address in addresses)
    return HoldState(is_in_force=is_in_force, in_flight=in_flight)


def _marks(assignments: Assignments) -> dict[_Mark, Hold]:
    own, dependent = held_services(assignments.slices()), dependent_holds(assignments.slices())
    return {
        **{_Mark(*name, is_for_dependents=False): Hold(since, (name[1],)) for name, since in own.items()},
        **{_Mark(*name, is_for_dependents=True): hold for name, hold in dependent.items()},
    }


def proxy_uids(assignments: Assignments) -> list[str]:
    return [uid for uid, pod in assignments.pods().items() if _is_proxy(pod)]


def _is_proxy(pod: Pod) -> bool:
    return pod.metadata.namespace == "kube-system" and PROXY_LABEL in pod.metadata.labels and not pod.has_finished
