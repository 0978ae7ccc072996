"""`deploy --memory` and `--cpu`, and the same fields of an Application."""

from __future__ import annotations

import json

from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import deploy, settled_spec

WORKLOADS = ("deploy/shop", "deploy/early", "deploy/late", "cronjob/mail")


async def resources(cluster, target):
    document = json.loads(await cluster.run(f"get {target} -o json"))
    return document["spec"].get("jobTemplate", document)["spec"]["template"]["spec"]["containers"][0].get("resources")


async def limits(cluster):
    return [(await resources(cluster, each) or {}).get("limits", {}) for each in WORKLOADS]


async def test_limits_reach_every_workload_until_they_are_removed(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1"))
        await cluster.run("create deployment early --from app/shop -- work")
        await cluster.run("create cronjob mail --from app/shop --schedule @yearly -- send")
        await cluster.run(deploy(cluster, "v1", "--memory 1024Mi --cpu 500"))  # more than any node has
        await cluster.run("create deployment late --from app/shop -- work")
        await cluster.run(deploy(cluster, "v2", "--cpu 0.5"))
        assert await limits(cluster) == [{"memory": "1Gi", "cpu": "500m"}] * 4
        spec = await settled_spec(cluster)
        assert (spec.memory, spec.cpu) == ("1024Mi", "0.5")
        assert "1024Mi memory, 0.5 CPU" in await cluster.run("describe app shop")

        await cluster.run("set resources deploy/early --limits memory=2Gi")
        await cluster.patch("app shop", memory="0.25Gi", cpu=None)
        assert (await settled_spec(cluster)).memory == "0.25Gi"
        assert await limits(cluster) == [{"memory": each} for each in ("256Mi", "2Gi", "256Mi", "256Mi")]

        await cluster.run(deploy(cluster, "v2", "--memory ''"))
        assert await limits(cluster) == [{}, {"memory": "2Gi"}, {}, {}]
        assert not await resources(cluster, "deploy/shop") and not (await settled_spec(cluster)).memory
        await cluster.run(deploy(cluster, "v3", "--memory 1Gi"))
        assert "--memory 1Gi" in (await cluster.attempt("rollout undo deploy/shop")).stderr


async def test_bad_limits_and_earlier_ones(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for option in ("--memory 512m", "--memory 512", "--memory 1GB", "--cpu 0", "--cpu 1m", "--cpu 1Gi"):
            printed = await cluster.fail(deploy(cluster, "v1", option), 2)
            assert option.split()[0] in printed and "such as" in printed
        await cluster.run(deploy(cluster, "v1"))
        await cluster.run("create deployment early --from app/shop -- work")
        await cluster.run("set resources deploy/shop --requests memory=100Mi --limits memory=200Mi")
        await cluster.run(deploy(cluster, "v2"))
        assert not await resources(cluster, "deploy/early")
        await cluster.run(deploy(cluster, "v2", "--memory 64Mi"))
        assert await resources(cluster, "deploy/shop") == {"limits": {"memory": "64Mi"}, "requests": {"memory": "64Mi"}}
