"""Tests that a pod does not start while its RuntimeClass is missing or names an unavailable runtime."""

from __future__ import annotations

import pytest
from trio.testing import MockClock

from orchestr8.api.cluster.runtime_class import RuntimeClass
from orchestr8.api.meta import ObjectMeta
from tests.support.agent.world import pod, world


@pytest.mark.parametrize(
    ("handler", "why"),
    [
        ("kata", 'no runtime for "kata" is configured: containers run with crun or runc'),
        ("", 'RuntimeClass "apart" not found'),
    ],
)
async def test_a_pod_waits_until_its_class_names_the_hosts_runtime(
    autojump_clock: MockClock, handler: str, why: str
) -> None:
    async with world() as w:
        w.cluster.put(RuntimeClass(metadata=ObjectMeta(name="apart"), handler=handler))
        w.cluster.put(pod(runtime_class_name="apart"))
        await w.cluster.until(lambda: ("FailedCreatePodSandBox", why) in w.cluster.events)
        assert not await w.runtime.list_sandboxes()
        w.cluster.put(RuntimeClass(metadata=ObjectMeta(name="apart"), handler="crun"))
        await w.cluster.until(lambda: w.cluster.ready("uid-web"))
