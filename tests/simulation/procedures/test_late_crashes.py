"""A container without a probe is ready until it crashes. No operation takes that moment for success."""

from __future__ import annotations

import pytest
import trio

from tests.fakes.processes import Process
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy

_SCRIPT = f"echo the shop starts; {SERVER}"


async def start_shop(cluster, monkeypatch):
    """From then on, each new process of the shop crashes two seconds after its start."""
    for version in ("v1", "v2"):
        await cluster.run(deploy(cluster, version, VOLUME, script=_SCRIPT))
    await cluster.set_backup_target()
    await cluster.run("volume backup shop-data")
    run = Process.run

    async def crash(process):
        if _SCRIPT not in process.argv:
            return await run(process)
        await trio.sleep(2)
        return 3

    monkeypatch.setattr(Process, "run", crash)
    return cluster.pods("shop-")[0]


@pytest.mark.parametrize(
    "line",
    [
        "volume restore shop-data --from latest --yes",
        "volume move shop-data --to {other} --stop-pods",
        "rollback deploy/shop --with-data --yes",
    ],
)
async def test_operation_fails_if_the_restarted_container_crashes(tmp_path, autojump_clock, monkeypatch, line):
    async with simulated_cluster(tmp_path) as cluster:
        pod = await start_shop(cluster, monkeypatch)
        assert pod.spec.containers[0].readiness_probe is None
        message = await cluster.fail(line.format(other={"w1": "w2", "w2": "w1"}[pod.spec.node_name]))
        assert "The workload deployment/shop is down" in message


async def test_clone_names_the_workload_that_crashes(tmp_path, autojump_clock, monkeypatch):
    async with simulated_cluster(tmp_path) as cluster:
        await start_shop(cluster, monkeypatch)
        assert "the copy exists, but deployment/shop is not ready" in await cluster.fail("clone default copy", 7)
