"""Tests of the worker's activity metrics, as read by the Prometheus parser."""

from __future__ import annotations

from typing import Any

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from orchestr8.api.pods.pod import Volume
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.node.kubelet_api.series import activity
from orchestr8.worker.agent.pods.observed import ObservedPod
from orchestr8.worker.runtime.base import RuntimeFailed
from orchestr8.worker.timings import Timings, timed
from tests.support.agent.world import pod


class Slow:
    async def stop_container(self, container_id: str, grace_seconds: float) -> None:
        await trio.sleep(grace_seconds)
        if container_id == "stuck":
            raise RuntimeFailed("it does not stop")


def values(text: bytes, name: str, by: str) -> dict[str, float]:
    samples = (each for family in text_string_to_metric_families(text.decode()) for each in family.samples)
    return {each.labels.get(by, ""): each.value for each in samples if each.name == name}


async def test_operations_are_counted_with_their_durations_and_failures(autojump_clock: object) -> None:
    timings, slow = Timings(), Slow()
    anything: Any = slow
    runtime = timed(anything, timings, Clock(0.0))
    await runtime.stop_container("quick", 0.01)
    with pytest.raises(RuntimeFailed):
        await runtime.stop_container("stuck", 1000)
    text, name = activity(timings, []), "kubelet_runtime_operations"
    assert values(text, f"{name}_total", "operation_type") == {"stop_container": 2}
    assert values(text, f"{name}_errors_total", "operation_type") == {"stop_container": 1}
    assert values(text, f"{name}_duration_seconds_sum", "") == {"": pytest.approx(1000.01)}
    buckets = values(text, f"{name}_duration_seconds_bucket", "le")
    assert [buckets[bound] for bound in ("0.005", "0.0125", "745.058059692383", "+Inf")] == [0, 1, 1, 2]


def test_unready_volumes_count_as_desired_but_not_actual() -> None:
    waiting = pod(volumes=(Volume(name="a"), Volume(name="b"))), ObservedPod(paths={"a": "/a", "/etc/hosts": "/h"})
    counts = values(activity(Timings(), [waiting]), "volume_manager_total_volumes", "state")
    assert counts == {"desired_state_of_world": 2, "actual_state_of_world": 1}
