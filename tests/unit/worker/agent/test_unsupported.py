"""Tests that a node starts no container of a pod that uses an unsupported feature."""

from __future__ import annotations

import pytest
from trio.testing import MockClock

from orchestr8.api.pods.pod import EmptyDirVolumeSource, Pod, PodSecurityContext, Volume
from tests.support.agent.world import pod, world

HUGE = Volume(name="v", empty_dir=EmptyDirVolumeSource(medium="HugePages"))
STRICT = PodSecurityContext(supplemental_groups_policy="Strict")


@pytest.mark.parametrize(
    ("asking", "field"),
    [
        (pod("odd", volumes=(HUGE,)), "spec.volumes[0].emptyDir.medium"),
        (pod("odd", security_context=STRICT), "spec.securityContext.supplementalGroupsPolicy"),
    ],
)
async def test_containers_wait_and_name_the_unsupported_field(
    autojump_clock: MockClock, asking: Pod, field: str
) -> None:
    async with world() as w:

        def messages() -> str:
            status = w.cluster.statuses.get("uid-odd")
            states = [each.state for each in status.container_statuses] if status is not None else []
            return " ".join(each.waiting.message or "" for each in states if each and each.waiting)

        w.cluster.put(asking)
        await w.cluster.until(lambda: f"{field}: Forbidden: not supported by orchestr8" in messages())
        assert not await w.containers("uid-odd")
