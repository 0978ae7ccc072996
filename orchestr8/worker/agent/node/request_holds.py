"""Tells this node's proxies which Services' requests to hold, and reports the requests that are still in flight.

A Service is held while its EndpointSlices are marked, or while a mark or a lease of the leader covers its namespace. A
mark counts until the Service rules without it are loaded, so that no released request meets an outdated rule. Every
hold expires on this node's clock, and in the proxy too, in case the worker stops. The proxy's hold_map.lua describes
the files.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Iterable, Mapping

import trio

from orchestr8 import limits
from orchestr8.api.network.request_holds import (
    HOLD_SECONDS_MAX,
    ServiceName,
    held_namespaces,
    held_services,
    service_name,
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

_ALL = ""  # in place of a Service's name: the whole namespace
_REFRESH_SECONDS = 1.0
_WATCH_SECONDS = 5.0  # after a master's last question, the proxies stop counting
_REPORT_SECONDS = 2.0  # an older report is from a process that has exited
_SETTLE_SECONDS = 0.3  # time for the processes of earlier configurations to write their first reports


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
        self._loaded_marks: Mapping[ServiceName, str] = {}
        self._mark_ends: dict[tuple[ServiceName, str], float] = {}
        self._lease_ends: dict[tuple[str, str], float] = {}  # by namespace and holder
        self._watch_ends: dict[ServiceName, float] = {}
        self._watched_since: dict[ServiceName, float] = {}  # wall time, for comparison with the reports
        self._written: dict[str, str] = {}  # by the uid of the proxy pod
        self.changed = self._woken.set
        self.service = RpcService(PROXY_HOLD.answered_by(self._answer))

    def rules_loaded(self, assignments: Assignments) -> None:
        """Record that the kernel has the Service rules for these assignments."""
        if (marks := _marks(assignments)) != self._loaded_marks:
            self._loaded_marks = marks
            self._woken.set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            await self._write_holds(nursery)

    async def _end_after_rules(self, namespace: str, holder: str) -> None:
        await self._wait_for_rules(namespace)
        self._lease_ends.pop((namespace, holder), None)
        self._woken.set()

    async def _write_holds(self, nursery: trio.Nursery) -> None:
        while True:
            text = self._text(self._current_holds())
            while self._ended_marks:
                nursery.start_soon(self._end_after_rules, *self._ended_marks.pop())
            self._written = {uid: self._written[uid] for uid in self._proxies() if uid in self._written}
            for uid in self._proxies():
                if self._written.get(uid) != text and await self._host.write_proxy_holds(uid, text):
                    self._written[uid] = text
            is_idle = not text and self._written.keys() >= set(self._proxies())
            next_end = min(self._lease_ends.values(), default=math.inf) - self._clock.monotonic_seconds()
            with trio.move_on_after(math.inf if is_idle else max(0.0, min(next_end, _REFRESH_SECONDS))):
                await self._woken.wait()

    def _proxies(self) -> list[str]:
        return [uid for uid, pod in self._assignments().pods().items() if _is_proxy(pod)]

    def _current_holds(self) -> dict[ServiceName, float]:
        """Return when the hold of each held Service ends, and forget everything that has ended."""
        assignments, now = self._assignments(), self._clock.monotonic_seconds()
        marks = {**self._loaded_marks, **_marks(assignments)}
        for ((namespace, name), since), end in self._mark_ends.items():
            if name == _ALL and (namespace, name) not in marks:  # the sites' own nodes may load their rules later
                self._lease_ends[namespace, since] = min(end, now + limits.RULES_SECONDS_MAX)
                self._ended_marks.append((namespace, since))
        self._mark_ends = {mark: self._mark_ends.get(mark, now + HOLD_SECONDS_MAX) for mark in marks.items()}
        self._lease_ends = {key: end for key, end in self._lease_ends.items() if end > now}
        ends = [(name, end) for (name, _), end in self._mark_ends.items() if end > now]
        ends += [((namespace, _ALL), end) for (namespace, _), end in self._lease_ends.items()]
        holds: dict[ServiceName, float] = {}
        for held, end in ends:
            for each in self._services_in(held[0]) if held[1] == _ALL else [held]:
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

    async def _answer(self, params: HoldParams) -> HoldState:
        now = self._clock.monotonic_seconds()
        if params.holder:
            self._lease_ends[params.namespace, params.holder] = now + params.seconds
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
        settled_at = max(self._watched_since[name] for name in names) + _SETTLE_SECONDS
        proxies = [await self._host.read_proxy_reports(uid) for uid in self._proxies()]
        return hold_state(proxies, {cluster_ips[name] for name in names}, settled_at, self._clock.now().timestamp())


def hold_state(proxies: Iterable[list[ProxyReport]], addresses: set[str], settled_at: float, now: float) -> HoldState:
    """Combine the reports of each proxy's processes about the Services with these cluster IPs."""
    is_in_force, in_flight = True, 0
    for reports in proxies:
        recent = [each for each in reports if each.written_at > now - _REPORT_SECONDS]
        is_in_force &= any(each.is_current and each.written_at >= settled_at for each in recent)
        is_in_force &= all(each.in_flight.keys() >= addresses for each in recent)
        in_flight += sum(each.in_flight.get(address, 0) for each in recent for address in addresses)
    return HoldState(is_in_force=is_in_force, in_flight=in_flight)


def _marks(assignments: Assignments) -> dict[ServiceName, str]:
    namespaces = {(namespace, _ALL): since for namespace, since in held_namespaces(assignments.slices()).items()}
    return held_services(assignments.slices()) | namespaces


def _is_proxy(pod: Pod) -> bool:
    return pod.metadata.namespace == "kube-system" and PROXY_LABEL in pod.metadata.labels and not pod.has_finished
