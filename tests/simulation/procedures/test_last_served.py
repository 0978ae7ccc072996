"""A failed release returns to the last version that served, whatever its pods were doing when the release began."""

from __future__ import annotations

import json

from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import FAILING_CHECK, VOLUME, deploy, served


async def test_release_that_begins_during_a_restart_is_undone(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        (pod,) = cluster.pods("shop-")
        await cluster.run(f"cordon {pod.spec.node_name}")
        await cluster.run(f"delete pod {pod.metadata.name}")
        client = cluster.start(deploy(cluster, "v2", check=FAILING_CHECK))
        await cluster.wait_for(
            "v2 is written", lambda: any(":v2" in p.spec.containers[0].image for p in cluster.pods())
        )
        await cluster.run(f"uncordon {pod.spec.node_name}")
        assert "The previous release is running again" in " ".join((await client.result()).output.split())
        assert served(cluster) == ["v1"]


async def test_undo_skips_a_revision_that_never_served(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        await cluster.run("set image deploy/shop shop=registry.test/shop:typo")
        await cluster.wait_for("the site is down", lambda: not served(cluster))
        assert "running again" in await cluster.fail(deploy(cluster, "v2", check=FAILING_CHECK))
        assert served(cluster) == ["v1"]


async def test_nothing_is_undone_if_no_version_has_served(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        for version in ("v1", "v2"):
            assert "previous release" not in await cluster.fail(deploy(cluster, version, check=FAILING_CHECK))
        assert "shop:v2" in await cluster.run("get deploy/shop -o yaml")


async def test_rollback_offers_an_undone_revision_last(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for version in ("v1", "v2"):
            await cluster.run(deploy(cluster, version))
        await cluster.fail(deploy(cluster, "v3", script="sleep 1; exit 1"))
        rows = json.loads(await cluster.run("get --raw /orchestr8/v1/revisions/default/deployments/shop"))["revisions"]
        assert [(each["number"], each["outcome"]) for each in rows] == [(4, ""), (1, ""), (3, "failed")]
