"""app/NAME for a Compose project."""

from __future__ import annotations

import json
import re

from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import last_good


async def test_services_of_a_release_are_rolled_back_together(tmp_path, autojump_clock):
    async def deploy(options="", **versions):
        services = {
            name: {
                "image": cluster.push(
                    f"registry.test/{name}:{each}", f"echo {name} started; echo {each} >> /data/rows; serve"
                ),
                "restart": "always",
            }
            for name, each in versions.items()
        }
        services["mail"]["profiles"], services["web"]["volumes"] = ["mail"], ["data:/data"]
        (tmp_path / "live.yaml").write_text(json.dumps({"name": "shop", "services": services, "volumes": {"data": {}}}))
        await cluster.run(f"deploy {tmp_path} {options}")

    def running():
        return " ".join(
            sorted(re.search(r"\w+:\d", each.spec.containers[0].image)[0] for each in cluster.pods("", "shop"))
        )

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await deploy("-f live.yaml --profile mail", cache=1, mail=1, web=1)
        assert "no earlier revision" in await cluster.fail("rollout undo app/shop -n shop", 3)
        assert (await cluster.run("logs app/shop -n shop")).count(" started") == 3
        assert (await cluster.run("why app/shop -n shop")).count("1 of 1 pods ready") == 3
        assert "deployment/mail" in await cluster.fail("scale app/shop -n shop --replicas 2", 2)
        await deploy(cache=2, mail=1, web=1)
        for _ in range(2):
            await deploy(cache=2, mail=3, web=3)
        await cluster.fail("rollback app/shop -n shop", 2)
        await cluster.run("rollout pause deploy/web -n shop")
        assert "is paused" in await cluster.fail("rollout undo app/shop -n shop", 4)
        await cluster.run("rollout resume deploy/web -n shop")
        for line in ("set env deploy/cache MODE=bad", "rollout restart deploy/web", "rollout status app/shop"):
            await cluster.run(f"{line} -n shop")
        assert "deployment/cache rolled back" in await cluster.run("rollout undo app/shop -n shop --wait")
        assert not cluster.pods("cache", "shop")[0].spec.containers[0].env
        assert running() == "cache:2 mail:3 web:3" and await last_good(cluster, "shop") == "web:3"
        for expected in ("cache:2 mail:1 web:1", "cache:1 mail:1 web:1"):
            await cluster.run("rollout undo app/shop -n shop --wait")
            assert running() == expected and await last_good(cluster, "shop") is None
        assert "no earlier revision" in await cluster.fail("rollout undo app/shop -n shop", 3)

        await deploy(cache=4, mail=1, web=4)
        assert running() == "cache:4 mail:1 web:4" and "4" in cluster.storage.read("data", "shop")
        await cluster.run("rollback app/shop -n shop --with-data --yes --wait")
        assert running() == "cache:1 mail:1 web:1" and cluster.storage.read("data", "shop").count("4") == 0
