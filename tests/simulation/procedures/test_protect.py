"""The conversion in `volume protect`. The hosts declare DRBD but never start it, so no second copy is built."""

from __future__ import annotations

import json
import re
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.replication import REPLICATION_FEATURE, REPORTS, read_replication
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from tests.fakes.volumes import _NoReplicas
from tests.simulation.procedures import projects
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


async def finish_deletion(cluster, claim):
    """Delete a claim that no pod uses. The hosts never report on a copy, so do that for them."""
    volume = cluster.storage.volume(claim).metadata.name
    await cluster.run(f"delete pvc {claim} --wait=false")

    def find():
        return cluster.view.get(PersistentVolume, "", volume)

    record = await cluster.wait_for(
        "replication ends", lambda: (r := read_replication(find())).stage == "Removing" and r
    )
    report = {record.primary: {"epoch": record.epoch, "disk": "Missing"}}
    await cluster.run(f"annotate pv {volume} --overwrite '{REPORTS}={json.dumps(report)}'")
    await cluster.wait_for("the data is in the trash", lambda: find() is None)


@pytest.mark.parametrize("way", ["revert", "restore", "rewind"])
async def test_deleted_claim_returns_with_its_replication(start_cluster, way):
    async with start_cluster() as cluster:
        for name in ("shop", "blog"):
            image = cluster.push(f"registry.test/{name}:1", "echo start >> /data/log; trap 'exit 0' TERM; serve")
            await cluster.run(f"deploy --image {image} --volume /data:64Mi --storage-class disk")
            await cluster.run(f"scale deploy/{name} --replicas 0 --wait")
        await cluster.run("volume protect shop-data --yes --no-wait")
        await cluster.wait_for("it is protected", lambda: read_replication(cluster.storage.volume("shop-data")))
        await trio.sleep(5)
        at = cluster.world.clock.now().isoformat(timespec="seconds")
        await trio.sleep(5)
        await finish_deletion(cluster, "shop-data")
        await cluster.run("delete pvc blog-data")
        await cluster.wait_for("no volume is left", lambda: not cluster.view.list(PersistentVolume))
        for name in ("shop", "blog"):
            claim = f"{name}-data"
            if way == "restore":
                await cluster.apply(projects.CLAIM | {"metadata": {"name": claim}})
                items = json.loads(await cluster.run("volume list --deleted -o json"))["items"]
                (entry,) = (each["entry"]["id"] for each in items if each["entry"]["origin"]["claim"] == claim)
                await cluster.run(f"volume restore {claim} --from {entry} --yes")
            else:
                await cluster.run(
                    f"revert pvc/{claim} --yes" if way == "revert" else f"rollback app/{name} --at {at} --yes"
                )
            await cluster.run(f"wait pvc/{claim} --for jsonpath={{.status.phase}}=Bound")
            assert (read_replication(cluster.storage.volume(claim)) is not None) == (name == "shop")
        if way == "revert":
            assert "has already been restored with its data" in await cluster.run("revert pvc/shop-data --yes")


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
