"""Simulated workers for a trial: scheduled pods become ready, and deleted pods terminate. Pure.

A simulation cannot know whether an image exists or a program works. Pods that were scheduled before the trial keep the
status that their nodes reported.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address
from itertools import count

from orchestr8.api.cluster.node import Node
from orchestr8.api.fields import change
from orchestr8.api.machinery.conditions import replace_condition
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.api.pods.status import PodIP
from orchestr8.master.controllers import Controller, Moment
from orchestr8.master.controllers.node.host_loss import SimulatedHeartbeats
from orchestr8.store.command import Key
from orchestr8.store.index import node_of
from orchestr8.store.plan import NOTHING, Plan, Remove, UpdateStatus
from orchestr8.store.view import Change, View
from orchestr8.util.clock import to_seconds

_FIRST_ADDRESSES = (ip_address("240.0.0.0"), ip_address("100::"))  # reserved ranges; no traffic is sent to them


class Workers(SimulatedHeartbeats):
    """All simulated nodes. ``seconds`` is the current time, in seconds since the trial started."""

    def __init__(self, view: View) -> None:
        super().__init__(view)
        self._numbers = count(1)

    def controller(self) -> Controller:
        return Controller("workers", _affected, lambda view: (), self._decide, frozenset({"Pod"}))

    def _decide(self, view: View, key: Key, now: Moment) -> Plan:
        pod = view.get(Pod, key.namespace, key.name)
        node = view.get(Node, "", pod.spec.node_name or "") if pod is not None else None
        if pod is None or node is None or not node.is_ready or node.metadata.name in self.silent_since:
            return NOTHING
        if pod.metadata.deletion_timestamp is None:
            return Plan((UpdateStatus(self._started(pod, now)),))
        if pod.has_finished or not pod.metadata.finalizers:
            return Plan((Remove(pod, grace_period_seconds=0),))
        return Plan((UpdateStatus(change(pod, status=change(pod.status, phase="Failed"))),))

    def _started(self, pod: Pod, now: Moment) -> Pod:
        conditions, at, number = pod.status.conditions, to_seconds(now.wall), next(self._numbers)
        for name in ("Initialized", "ContainersReady", "Ready"):
            conditions = replace_condition(conditions, PodCondition(type=name, status="True", last_transition_time=at))
        ips = tuple(PodIP(ip=str(first + number)) for first in _FIRST_ADDRESSES)
        status = change(pod.status, phase="Running", conditions=conditions, pod_ip=ips[0].ip, pod_ips=ips)
        return change(pod, status=status)


def _affected(changed: Change, view: View) -> Iterator[Key]:
    """Yield a pod that was just scheduled or is terminating."""
    if changed.after is not None and node_of(changed.after):
        was_placed = changed.before is not None and node_of(changed.before)
        if not was_placed or changed.after.obj.metadata.deletion_timestamp is not None:
            yield changed.key
