"""The conversion in `volume protect`. The hosts declare DRBD but never start it, so no second copy is built."""

from __future__ import annotations

import re
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.replication import REPLICATION_FEATURE, read_replication
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from tests.fakes.volumes import _NoReplicas
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.storage import _Volumes

WRITER = "trap '{}' TERM; while true; do echo line >> /data/log; sleep 0.4; done"


@pytest.fixture
def start_cluster(tmp_path, inline_threads, monkeypatch):
    features = _Volumes.features

    async def with_drbd(volumes):
        return *await features(volumes), REPLICATION_FEATURE

    async def hang(*_, **__):
        await trio.sleep_forever()

    monkeypatch.setattr(_Volumes, "features", with_drbd)
    monkeypatch.setattr(_NoReplicas, "__getattr__", lambda *_: hang)

    @asynccontextmanager
    async def start():
        async with simulated_cluster(tmp_path) as cluster:
            yield cluster
            assert all(each.is_finished for each in operations_in(cluster.view))

    return start


async def deploy_writer(cluster, name, on_term=""):
    """Return the claim, once it has data. By default, the pod stops only at the end of its grace period."""
    image, count = cluster.push(f"registry.test/{name}:1", WRITER.format(on_term)), len(cluster.storage.writes)
    await cluster.run(f"deploy --image {image} --volume /data:64Mi --storage-class local")
    await cluster.wait_for("the application writes", lambda: len(cluster.storage.writes) > count)
    return f"{name}-data"


async def interrupt_conversion(cluster, claim):
    """Press Ctrl-C while the pod is stopping, and return the advised commands by verb."""
    client = cluster.start(f"volume protect {claim} --yes")
    await cluster.wait_for(
        "the pod is stopping",
        lambda: any(each.status.step == "stopping the pods" for each in unfinished_requests(cluster.view)),
    )
    client.interrupt()
    return dict(re.findall(r"To (follow|cancel) it: orchestr8 (rollout .*)", (await client.result()).output))


def is_converted(cluster, claim):
    volume = cluster.storage.volume(claim)
    assert storage.BUSY not in volume.metadata.annotations
    return storage.class_of(volume) == "replicated" and read_replication(volume) is not None


@pytest.mark.parametrize("line", ["{follow}", "volume protect shop-data --yes --no-wait"])
async def test_conversion_outlives_its_client(start_cluster, autojump_clock, line):
    async with start_cluster() as cluster:
        claim = await deploy_writer(cluster, "shop")
        await cluster.run(line.format(**await interrupt_conversion(cluster, claim)))
        assert is_converted(cluster, claim) and cluster.storage.lines(claim) == cluster.storage.writes
        assert [each.spec.type for each in operations_in(cluster.view)].count("Move") == 1


async def test_cancelled_conversion_starts_the_pod_again(start_cluster, autojump_clock):
    async with start_cluster() as cluster:
        claim = await deploy_writer(cluster, "shop")
        advice = await interrupt_conversion(cluster, claim)
        assert "was cancelled" in await cluster.run(advice["cancel"])
        await cluster.wait_for("a new pod is ready", lambda: any(each.is_ready for each in cluster.pods()))
        assert not is_converted(cluster, claim) and cluster.storage.lines(claim) == cluster.storage.writes


@pytest.mark.slow
async def test_conversion_finishes_whichever_step_kills_the_leader(start_cluster, autojump_clock):
    async with start_cluster() as cluster:
        for step in cluster.every_step():
            earlier = len(cluster.storage.writes)
            claim = await deploy_writer(cluster, f"shop{step}", "exit 0")
            async with cluster.killing_leader_at(step):
                await cluster.run(f"volume protect {claim} --yes --no-wait")
            assert is_converted(cluster, claim) and cluster.storage.lines(claim) == cluster.storage.writes[earlier:]
        assert cluster.kills >= 3
