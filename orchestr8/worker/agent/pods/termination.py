"""Computes a pod's active deadline, and how long a deleted pod keeps serving. Pure.

A pod may be active for at most spec.activeDeadlineSeconds, counted from its start time on the node.

A deleted pod that is a Service endpoint keeps serving briefly, as part of its grace period. Otherwise a program that
closes its port immediately would refuse connections that nodes are still sending to it. The nodes confirm their rules
(confirmations.py), but a minimum delay remains for clients that confirm nothing: open requests, proxies that connect to
pods directly, and clients of headless Services. If no other pod can take over before this one stops, those clients have
nowhere to go, so the delay lasts only while connections are open. Finally, the pod keeps serving until its server has
accepted every connection. An overloaded server does not know about the others, and its exit would reset them.

Source: Kubernetes, "Pod Lifecycle" and the PodSpec reference.
"""

from __future__ import annotations

import datetime as dt
import math
from collections import defaultdict
from collections.abc import Iterable

from orchestr8.api.network.request_holds import CONFIRM_SECONDS_MAX, ServiceName, service_name
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.pods.pod import Pod
from orchestr8.api.storage.claim import PersistentVolumeClaim

SECONDS_MAX = 2.0  # the minimum delay, unless the grace period is short
_BACKLOG_SECONDS_MAX = 30.0  # half of the time for which the proxies hold the new requests
POLL_SECONDS = 0.05  # interval between checks of the EndpointSlices
DEADLINE_REASON = "DeadlineExceeded"
DEADLINE_MESSAGE = "Pod was active on the node longer than the specified deadline"


def serves_at_most_until(now: float, grace_seconds: float) -> float:
    """Return the latest time until which a pod that is deleted now keeps serving."""
    return now + min(SECONDS_MAX, grace_seconds / 2)


def awaits_nodes_until(now: float, grace_seconds: float) -> float:
    """Return the latest time until which a pod that is deleted now waits for the other nodes' confirmations."""
    return now + min(CONFIRM_SECONDS_MAX, grace_seconds / 2)


def awaits_backlog_until(now: float, grace_seconds: float) -> float:
    """Return the latest time until which a pod that is deleted now may accept the connections that wait for it."""
    return now + min(_BACKLOG_SECONDS_MAX, grace_seconds / 2)


def serves_until(latest: float, pod_uid: str, slices: Iterable[EndpointSlice], now: float) -> float:
    """Return until when the pod keeps serving: ``latest``, or ``now`` if it serves no Service."""
    states = [
        endpoint.conditions
        for part in slices
        for endpoint in part.endpoints
        if endpoint.target_ref is not None and endpoint.target_ref.uid == pod_uid
    ]
    return latest if any(state is None or state.ready is not False or state.serving for state in states) else now


def blocks_its_successor(uid: str, claims: Iterable[PersistentVolumeClaim], slices: Iterable[EndpointSlice]) -> bool:
    """Return whether the pod is alone in its Services, and has a claim that its replacement must wait for."""
    endpoints = defaultdict[ServiceName, set[str | None]](set)
    for part in slices:
        endpoints[service_name(part)].update(
            each.target_ref.uid if each.target_ref else None for each in part.endpoints
        )
    is_alone = all(each == {uid} for each in endpoints.values() if uid in each)
    return is_alone and any("ReadWriteOncePod" in each.spec.access_modes for each in claims)


def active_seconds_left(pod: Pod, now: dt.datetime) -> float:
    """Return how long the pod may still run, or infinity if it has no deadline or has finished."""
    allowed, since = pod.spec.active_deadline_seconds, pod.status.start_time
    if allowed is None or since is None or pod.has_finished:
        return math.inf
    return (since + dt.timedelta(seconds=allowed) - now).total_seconds()
