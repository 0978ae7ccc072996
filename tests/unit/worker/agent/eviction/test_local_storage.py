"""Tests of ephemeral storage limits and the evictions that enforce them."""

from __future__ import annotations

import pytest
from trio.testing import MockClock

from orchestr8.api.pods.pod import Container, EmptyDirVolumeSource, Pod, ResourceRequirements, Volume
from orchestr8.worker.agent.eviction.local_storage import exceeded_limit, is_limited
from tests.support.agent.world import container, pod, world

MIB = 1 << 20


def limited(name: str, mib: int, **fields: str) -> Container:
    return container(name, resources=ResourceRequirements(limits={"ephemeral-storage": f"{mib}Mi"}), **fields)


TWO = pod(containers=(limited("a", 10), limited("b", 20)))
SCRATCH = pod(volumes=(Volume(name="v", empty_dir=EmptyDirVolumeSource(size_limit="5Mi")),))


@pytest.mark.parametrize(
    ("wanted", "containers", "volumes", "why"),
    [
        (TWO, {"a": 10, "b": 20}, {}, ""),
        (TWO, {"a": 11}, {}, "Container a exceeded its local ephemeral storage limit '10Mi'."),
        (TWO, {"a": 9, "b": 15}, {"v": 7}, "exceeds the total limit of containers 30Mi."),
        (pod(containers=(limited("a", 10), container("b"))), {"b": 11}, {}, "total limit of containers 10Mi."),
        (SCRATCH, {"main": 100}, {"v": 5}, ""),
        (SCRATCH, {}, {"v": 6}, 'Usage of EmptyDir volume "v" exceeds the limit "5Mi".'),
        (pod(containers=(limited("a", 10),), init_containers=(limited("i", 30),)), {"i": 25}, {}, ""),
        (
            pod(containers=(limited("a", 10),), init_containers=(limited("s", 5, restart_policy="Always"),)),
            {"a": 8, "s": 4},
            {"v": 4},
            "total limit of containers 15Mi.",
        ),
    ],
)
def test_message_names_the_exceeded_storage_limit(
    wanted: Pod, containers: dict[str, int], volumes: dict[str, int], why: str
) -> None:
    used = {name: amount * MIB for name, amount in containers.items()}
    assert is_limited(wanted)
    message = exceeded_limit(wanted, used, {name: amount * MIB for name, amount in volumes.items()})
    assert message.endswith(why) and bool(message) == bool(why)


def test_pod_without_disk_limits_is_not_checked() -> None:
    in_memory = Volume(name="v", empty_dir=EmptyDirVolumeSource(size_limit="5Mi", medium="Memory"))
    assert not is_limited(pod(volumes=(in_memory,)))


async def test_only_the_pod_over_its_limit_is_evicted(autojump_clock: MockClock) -> None:
    async with world() as w:
        w.cluster.put(pod("greedy", containers=(limited("main", 10),)))
        w.cluster.put(pod("modest", containers=(limited("main", 10),)))
        await w.cluster.until(lambda: w.cluster.ready("uid-greedy") and w.cluster.ready("uid-modest"))
        w.runtime.stats.written["uid-greedy"] = 11 * MIB
        w.runtime.stats.written["uid-modest"] = 9 * MIB
        await w.cluster.until(lambda: w.cluster.phase("uid-greedy") == "Failed")
        assert w.cluster.statuses["uid-greedy"].reason == "Evicted"
        assert w.cluster.ready("uid-modest")
