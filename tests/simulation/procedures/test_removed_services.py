"""`deploy` removes the services that have left a Compose file, and keeps their data."""

from __future__ import annotations

import json

from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.projects import CRASH, deploy

COUNTS_STARTS = f"echo start >> /data/starts; {SERVER}"


def running(cluster):
    return sorted(each.spec.containers[0].name for each in cluster.pods() if each.is_ready)


async def names(cluster, kinds="deploy,svc,netpol,secret"):
    return {each["metadata"]["name"] for each in json.loads(await cluster.run(f"get {kinds} -o json"))["items"]}


async def test_removed_service_goes_after_a_successful_release_and_its_claim_stays(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        web = {"image": cluster.push("registry.test/web:1")}
        cache = {"image": cluster.push("registry.test/cache:1", COUNTS_STARTS), "volumes": ["cached:/data"]}
        debug = web | {"profiles": ["debug"]}
        volumes = {"volumes": {"cached": {}}}
        await cluster.run(f"deploy --image {web['image']} --name neighbour")
        await cluster.run(
            deploy(tmp_path, {"web": web, "cache": cache, "debug": debug}, **volumes) + " --profile debug"
        )

        bad = {"image": cluster.push("registry.test/web:bad", CRASH)}
        await cluster.fail(deploy(tmp_path, {"web": bad, "debug": debug}))
        assert running(cluster) == ["cache", "debug", "neighbour", "web"]
        assert cluster.storage.read("cached") == ["start"], "it was never stopped"

        assert "cache deleted (dry run)" in await cluster.run(deploy(tmp_path, {"web": web}) + " --dry-run")
        await cluster.run(deploy(tmp_path, {"web": web, "debug": debug}) + " --profile ''")
        assert running(cluster) == ["debug", "neighbour", "web"]
        assert not [each for each in await names(cluster) if "cache" in each]

        await cluster.run(deploy(tmp_path, {"web": web, "cache": cache}, **volumes))
        assert running(cluster) == ["cache", "neighbour", "web"] and cluster.storage.read("cached") == ["start"] * 2


async def test_renamed_service_takes_over_its_data_and_port(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        image = cluster.push("registry.test/db:1", COUNTS_STARTS)
        db, volumes = {"image": image, "volumes": ["rows:/data"], "ports": ["8080:80"]}, {"volumes": {"rows": {}}}
        await cluster.run(deploy(tmp_path, {"db": db}, **volumes))
        before = await names(cluster)

        bad = db | {"image": cluster.push("registry.test/db:bad", CRASH)}
        assert "running again" in await cluster.fail(deploy(tmp_path, {"postgres": bad}, **volumes))
        assert running(cluster) == ["db"] and await names(cluster) == before

        output = await cluster.run(deploy(tmp_path, {"postgres": db}, **volumes))
        assert output.index("/db deleted") < output.index("/postgres created")
        assert running(cluster) == ["postgres"] and cluster.storage.read("rows") == ["start"] * 3


async def test_rollback_does_not_start_a_release_without_its_services(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        (tmp_path / "cache.env").write_text("PASSWORD=secret\n")
        one, two = ({"image": cluster.push(f"registry.test/web:{each}")} for each in (1, 2))
        await cluster.run(deploy(tmp_path, {"web": one, "mail": one, "cache": one | {"env_file": "cache.env"}}))
        before = await names(cluster)
        await cluster.run(deploy(tmp_path, {"web": two, "mail": two}))

        refusal = " ".join((await cluster.fail("rollout undo app/shop", 4)).split())
        assert "ran with cache" in refusal
        for command in refusal.partition("first run: ")[2].split(" && "):
            await cluster.shell(command)
        await cluster.run("rollout undo app/shop --wait")
        await cluster.run("rollout status deploy/cache")
        assert running(cluster) == ["cache", "mail", "web"] and await names(cluster) == before
        assert all(each.spec.containers[0].image.startswith(one["image"]) for each in cluster.pods())
