"""Tests that an empty source in a projected volume does not prevent its pod from starting."""

from __future__ import annotations

from trio.testing import MockClock

from orchestr8.api.pods.pod import ProjectedVolumeSource, Volume, VolumeProjection
from tests.support.agent.world import pod, world


async def test_pod_with_an_empty_projection_becomes_ready(autojump_clock: MockClock) -> None:
    empty = Volume(name="v", projected=ProjectedVolumeSource(sources=(VolumeProjection(),)))
    async with world() as w:
        w.cluster.put(pod("odd", volumes=(empty,)))
        await w.cluster.until(lambda: w.cluster.ready("uid-odd"))
