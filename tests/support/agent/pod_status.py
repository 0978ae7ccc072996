"""Helpers that build a pod's status from sample observations."""

from __future__ import annotations

import datetime as dt

import msgspec

from orchestr8.api.pods.pod import Pod, PodStatus
from orchestr8.worker.agent.pods.observed import ObservedPod, ProbeState
from orchestr8.worker.agent.pods.status import pod_status
from orchestr8.worker.runtime.base import RuntimeContainer

NOW = dt.datetime(2026, 1, 1, 0, 5, 0, 123456, dt.UTC)


def status(wanted: Pod, seen: ObservedPod, *, now: dt.datetime = NOW, seconds: float = 100.0) -> PodStatus:
    return pod_status(wanted, seen, node_ips=("10.0.0.9",), now=now, now_seconds=seconds)


def ready(seen: ObservedPod, *states: RuntimeContainer) -> ObservedPod:
    verdicts = {known.name: ProbeState(container_id=known.id, started=True, ready=True) for known in states}
    return msgspec.structs.replace(seen, probes=verdicts)
