"""Reports one pod's status to the masters, with the events and timings that follow from its changes."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from orchestr8.api.encoding import codec
from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.worker.agent.context import AgentContext
from orchestr8.worker.agent.outbox import PodName, RecordPodEvent
from orchestr8.worker.agent.pods.node_resources import NodeResources
from orchestr8.worker.agent.pods.observed import ObservedPod
from orchestr8.worker.agent.pods.status import new_backoffs, pod_status, with_foreign_conditions
from orchestr8.worker.runtime.base import Sandbox


class PodStatusPublisher:
    """``status`` is the last published status. ``remember`` saves the final status across agent restarts."""

    def __init__(
        self,
        context: AgentContext,
        node: NodeResources,
        pod: Pod,
        sandbox: Sandbox | None,
        record_event: RecordPodEvent,
        remember: Callable[[PodName, PodStatus], None],
    ) -> None:
        self.status = pod.status
        self._name = PodName.of(pod)
        self._context = context
        self._node = node
        self._record_event = record_event
        self._remember = remember
        # None once its start is timed
        self._admitted_at = context.clock.monotonic_seconds() if sandbox is None else None
        if sandbox is not None:
            since = pod.status.start_time or sandbox.created_at.replace(microsecond=0)
            self.status = msgspec.structs.replace(pod.status, start_time=since)

    def with_own_status(self, pod: Pod) -> Pod:
        """Return the pod with our last published status instead of the master's possibly stale copy.

        Conditions that other writers own are taken from the master's copy.
        """
        return msgspec.structs.replace(pod, status=with_foreign_conditions(self.status, pod.status))

    def publish(self, pod: Pod, observed: ObservedPod, now_seconds: float, *, is_abandoned: bool) -> None:
        """Compute the new status, and report it unless the pod is abandoned."""
        node_ips = self._node.node_ips()
        now = self._context.clock.now()
        status = pod_status(self.with_own_status(pod), observed, node_ips=node_ips, now=now, now_seconds=now_seconds)
        before, self.status = self.status, status
        if self._admitted_at is not None and before.phase != status.phase == "Running":
            self._context.timings.pod_starts.observe(now_seconds - self._admitted_at)
            self._admitted_at = None
        if status.has_finished:
            self._node.devices.release(self._name.uid)
        if is_abandoned:
            return
        for container, type_, message in new_backoffs(pod, before, status, observed.problems):
            self._record_event(pod, type_, "BackOff", message, container)
        if status.has_finished and not before.has_finished:
            self._remember(self._name, status)
        urgent = status.phase != before.phase or status.is_ready != before.is_ready
        deleted = pod.metadata.deletion_timestamp is not None
        self._context.outbox.pod_status(self._name, codec.encode(status), deleted=deleted, urgent=urgent)
