"""Decides how long a pod may be active, and how long a deleted one goes on serving. Pure.

A pod is active for spec.activeDeadlineSeconds at most, counted from when its node took it.

A deleted pod that is an endpoint of a Service goes on serving for a short time, which is part of its grace period: a
program that closes its port at once would refuse the connections that nodes still send it. That this node's
EndpointSlices call it terminating does not end the wait. Other nodes may hear of it later, or be slow to load their
rules, and a Service without a ready endpoint goes on using the terminating ones.

Source: Kubernetes, "Pod Lifecycle" and the PodSpec reference.
"""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Iterable

from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.pods.pod import Pod

SECONDS_MAX = 2.0  # for the change to reach the other nodes and their kernels
LOOK_SECONDS = 0.05  # between two looks at the slices
DEADLINE_REASON = "DeadlineExceeded"
DEADLINE_MESSAGE = "Pod was active on the node longer than the specified deadline"


def serves_at_most_until(now: float, grace_seconds: float) -> float:
    """Return until when a pod that is deleted now goes on serving at the latest."""
    return now + min(SECONDS_MAX, grace_seconds / 2)


def serves_until(latest: float, pod_uid: str, slices: Iterable[EndpointSlice], now: float) -> float:
    """Return until when the pod goes on serving: ``latest``, or ``now`` if no Service has any use for it."""
    states = [
        endpoint.conditions
        for part in slices
        for endpoint in part.endpoints
        if endpoint.target_ref is not None and endpoint.target_ref.uid == pod_uid
    ]
    return latest if any(state is None or state.ready is not False or state.serving for state in states) else now


def active_seconds_left(pod: Pod, now: dt.datetime) -> float:
    """Return how long the pod may still run; infinity without a deadline, or when it has ended anyhow."""
    allowed, since = pod.spec.active_deadline_seconds, pod.status.start_time
    if allowed is None or since is None or pod.has_finished:
        return math.inf
    return (since + dt.timedelta(seconds=allowed) - now).total_seconds()
