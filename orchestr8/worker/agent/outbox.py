"""Queues reports for the masters: pod and node statuses, finished pods, events and usage.

Statuses are coalesced per pod, which bounds the queue, and kept until a master accepts them. An accepted status is
still remembered, because another writer may overwrite it when the node's lease expires. ``resend_all`` and ``resend``
then send it again.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from typing import NamedTuple, Protocol

import trio

from orchestr8 import limits
from orchestr8.api.core.events import EventReport, EventSubject, PurgedData
from orchestr8.api.pods.pod import Pod
from orchestr8.error_boundary import UNFORESEEN_ERROR, Report
from orchestr8.errors import Orchestr8Error
from orchestr8.logs import get_logger
from orchestr8.rpc.methods import RpcCaller
from orchestr8.rpc.methods import nodes as node_rpc
from orchestr8.util.workqueue import Generation, WorkQueue

EVENTS_KEPT = 1_000
_CALL_SECONDS = 10
_EVENTS_IN_CALL = 100


class PodName(NamedTuple):
    namespace: str
    name: str
    uid: str

    @classmethod
    def of(cls, pod: Pod) -> PodName:
        return cls(pod.metadata.namespace, pod.metadata.name, pod.metadata.uid)


class Outbox:
    """Queues reports for the masters and sends them while a session lasts."""

    def __init__(self) -> None:
        self.patience_seconds = 0.0  # a large cluster adds this to the timeouts, and leaves it between usage reports
        self._statuses: dict[PodName, node_rpc.PodReport] = {}
        self._unsent = WorkQueue[PodName]()
        self._finished = WorkQueue[PodName]()
        self._node_status: bytes | None = None
        self._node = Generation(current=0)  # tracks whether the latest node status has been sent
        self._volumes = WorkQueue[node_rpc.VolumeDirectoryReport]()
        self._usage: node_rpc.NodeUsage | None = None
        self._usage_due_at = -math.inf
        self._events: deque[EventReport] = deque()
        self._woken = trio.Event()
        self._urgent = trio.Event()

    def pod_status(self, pod: PodName, status: bytes, *, deleted: bool = False, urgent: bool = False) -> None:
        """Queue a pod's status. ``urgent`` skips the batching delay; set it when the phase or readiness changed."""
        self._finished.forget(pod)  # the pod is back on this node
        if self._statuses.get(pod) != (report := node_rpc.PodReport(*pod, status, deleted)):
            self._statuses[pod] = report
            self._unsent.add(pod)
            self._woken.set()
            if urgent:
                self._urgent.set()

    def resend(self, pod: PodName) -> None:
        """Send a pod's status again because the master's copy differs."""
        if pod in self._statuses:
            self._unsent.add(pod)
            self._woken.set()

    def finished(self, pod: PodName) -> None:
        """Report that all containers of a deleted pod are gone. This is the pod's last report."""
        self._statuses.pop(pod, None)
        self._unsent.forget(pod)
        self._finished.add(pod)
        self._woken.set()
        self._urgent.set()

    def forget(self, pod: PodName) -> None:
        """Drop everything about a pod that the masters no longer have."""
        self._statuses.pop(pod, None)
        self._unsent.forget(pod)
        self._finished.forget(pod)

    def node_status(self, status: bytes) -> None:
        self._node_status, self._node = status, self._node.next()
        self._woken.set()

    def usage(self, report: node_rpc.NodeUsage) -> None:
        """Queue the resource usage. Only the newest is sent, once. A large cluster gets fewer reports."""
        if trio.current_time() >= self._usage_due_at:
            self._usage = report
            self._usage_due_at = trio.current_time() + self.patience_seconds
            self._woken.set()

    def volume(self, report: node_rpc.VolumeDirectoryReport) -> None:
        self._volumes.add(report)
        self._woken.set()

    def event(
        self, regarding: EventSubject, type_: str, reason: str, message: str, purged: PurgedData | None = None
    ) -> None:
        """Queue an Event. If the queue is full, the namespace with the most events loses its oldest."""
        while len(self._events) >= EVENTS_KEPT:
            namespaces = [event.regarding.namespace for event in self._events]
            ((noisiest, _),) = Counter(namespaces).most_common(1)
            del self._events[namespaces.index(noisiest)]
        self._events.append(EventReport(regarding, type_, reason, message, purged))
        self._woken.set()

    def node_warning(self, node_name: str, reason: str, message: str) -> None:
        """Queue a warning about this node."""
        self.event(EventSubject("Node", node_name, uid=node_name), "Warning", reason, message)

    def pod_error_reporter(self, pod: Pod) -> Report:
        """Return the function with which an error boundary reports on a pod."""
        return lambda message: pod_event_recorder(self)(pod, "Warning", UNFORESEEN_ERROR, message)

    def node_error_reporter(self, node_name: str) -> Report:
        """Return the function with which an error boundary reports on this node."""
        return lambda message: self.node_warning(node_name, UNFORESEEN_ERROR, message)

    @property
    def is_empty(self) -> bool:
        """Return whether a master has accepted every status."""
        return not (self._unsent or self._finished or self._node.is_pending)

    def resend_all(self) -> None:
        """Send every pod's status again, because at the start of a session the masters' copies are unknown."""
        for pod in self._statuses:
            self._unsent.add(pod)
        self._woken.set()

    async def send(self, master: RpcCaller) -> None:
        """Send queued reports until the session fails, then raise its error."""
        self._woken.set()  # the previous session may have ended in the middle of a batch
        while True:
            await self._woken.wait()
            self._woken, self._urgent = trio.Event(), trio.Event()
            started_at = trio.current_time()
            if not self.is_empty:
                await self._send_statuses(master)
            if self._volumes:
                await self._send_volumes(master)
            if self._events:
                await self._send_events(master)
            if self._usage is not None:
                await self._send_usage(master, self._usage)
            with trio.move_on_at(started_at + limits.STATUS_BATCH_SECONDS):
                await self._urgent.wait()

    async def _send_statuses(self, master: RpcCaller) -> None:
        unsent, finished = self._unsent.get(limits.STATUS_BATCH_PODS), self._finished.get(limits.STATUS_BATCH_PODS)
        node = self._node
        params = node_rpc.StatusParams(
            self._node_status if node.is_pending else None,
            tuple(self._statuses[pod] for pod in unsent),
            tuple(node_rpc.PodIdentity(*pod) for pod in finished),
        )
        with trio.fail_after(_CALL_SECONDS + self.patience_seconds):
            response = await node_rpc.NODE_STATUS.call(master, params)
        for rejected in response.refused:
            get_logger().info("the master rejected a pod status", uid=rejected.uid, why=rejected.message)
        self._unsent.done(unsent)
        self._finished.done(finished)
        self._node = self._node.done(node)
        if not self.is_empty:
            self._woken.set()

    async def _send_usage(self, master: RpcCaller, report: node_rpc.NodeUsage) -> None:
        self._usage = None
        try:
            with trio.fail_after(_CALL_SECONDS + self.patience_seconds):
                await node_rpc.NODE_USAGE.call(master, report)
        except Orchestr8Error as error:  # a newer report follows soon
            get_logger().debug("failed to report resource usage", why=error.message)

    async def _send_volumes(self, master: RpcCaller) -> None:
        """Send volume reports without retrying. Their producers repeat them until the assignments reflect them."""
        reports = self._volumes.get(len(self._volumes))
        try:
            with trio.fail_after(_CALL_SECONDS + self.patience_seconds):
                await node_rpc.NODE_VOLUMES.call(master, node_rpc.VolumeDirectoryReportsParams(list(reports)))
        except Orchestr8Error as error:
            get_logger().info("failed to report volume changes", why=error.message, volumes=len(reports))
        self._volumes.done(reports)

    async def _send_events(self, master: RpcCaller) -> None:
        batch = [self._events[index] for index in range(min(len(self._events), _EVENTS_IN_CALL))]
        purges: list[EventReport] = []
        try:
            with trio.fail_after(_CALL_SECONDS + self.patience_seconds):
                await node_rpc.NODE_EVENTS.call(master, node_rpc.EventsParams(tuple(batch)))
        except Orchestr8Error as error:
            # Events are informational, so unlike statuses they are dropped after one attempt. The audit log needs
            # those of purges, which wait for the next report.
            get_logger().info("failed to send events", why=error.message, events=len(batch))
            purges = [event for event in batch if event.purged is not None]
        for event in batch:
            if self._events and self._events[0] is event:
                self._events.popleft()
        if self._events and not purges:
            self._woken.set()
        self._events.extend(purges)


class RecordPodEvent(Protocol):
    """Records a ``Normal`` or ``Warning`` Event for a pod, or for one of its containers if ``container`` is set."""

    def __call__(self, pod: Pod, type_: str, reason: str, message: str, container: str = "") -> None: ...


def pod_event_recorder(outbox: Outbox) -> RecordPodEvent:
    """Return a function that records Events about pods in the outbox."""

    def record(pod: Pod, type_: str, reason: str, message: str, container: str = "") -> None:
        meta, field_path = pod.metadata, f"spec.containers{{{container}}}" if container else ""
        outbox.event(EventSubject("Pod", meta.name, meta.namespace, meta.uid, field_path), type_, reason, message)

    return record
