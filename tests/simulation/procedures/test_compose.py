"""`compose up` with services that exit, and after edits."""

from __future__ import annotations

import json

from orchestr8.api.workloads.replicas import ReplicaSet
from tests.simulation.procedures.harness import simulated_cluster
from tests.support.compose import edits


def write_project(directory, text):
    """Return the command for the project "shop"."""
    (directory / "compose.yaml").write_text(text)
    return f"compose -p shop -f {directory}/compose.yaml"


async def test_service_that_has_finished_stays_finished(tmp_path, autojump_clock):
    def pods(service):
        return [each.metadata.name for each in cluster.pods(service, "shop")]

    def recorded():
        sets = cluster.view.list(ReplicaSet, "shop")
        return [each.metadata.annotations.get("orchestr8.io/completed-pods") for each in sets]

    async with simulated_cluster(tmp_path) as cluster:
        base = {"image": cluster.push("registry.test/busybox:1"), "volumes": ["data:/data"]}
        seed = {"command": "sh -c 'echo first customer >> /data/rows; sleep 2'", "depends_on": ["store"]}
        services = {"store": base | {"restart": "unless-stopped"}, "seed": base | seed}
        compose = write_project(tmp_path, json.dumps({"services": services, "volumes": {"data": None}}))
        await cluster.run(f"{compose} up")
        (pod,), store = pods("seed"), pods("store")
        await cluster.wait_for("the completion is recorded", lambda: pod in recorded())
        assert "Exited (0)" in await cluster.run(f"{compose} ps seed")
        await cluster.run(f"delete pod {pod} -n shop")
        assert "seed has finished" in await cluster.run(f"{compose} up")
        assert pods("seed") == [] and cluster.storage.read("data", "shop") == ["first customer"]
        await cluster.run(f"{compose} up --force-recreate seed")
        await cluster.wait_for("it runs once more", lambda: len(cluster.storage.read("data", "shop")) == 2)
        assert pods("store") == store


async def test_up_suggests_restart_no_for_a_service_that_exits(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        compose = write_project(tmp_path, "services: {once: {image: web, command: 'true', restart: always}}")
        await cluster.attempt(f"{compose} up")  # the service is briefly ready while it runs, so this may succeed
        assert '`restart: "no"`' in await cluster.fail(f"{compose} up")


async def test_random_edits_end_as_a_fresh_start_would_with_the_data_kept(tmp_path, autojump_clock):
    async def state():
        """Return the objects, without the configs that only earlier revisions use."""
        found = json.loads(await cluster.run(f"get {','.join(edits.KINDS).lower()} -n shop -o json"))["items"]
        specs = str([each.get("spec") for each in found])
        return edits.comparable(
            each for each in found if each["kind"] != "ConfigMap" or each["metadata"]["name"] in specs
        )

    def data():
        """Return what `db` has in each of its mounts."""
        (pod,) = cluster.pods("db-", "shop")
        claims = {each.name: each.persistent_volume_claim for each in pod.spec.volumes}
        mounts = {each.mount_path: claims[each.name] for each in pod.spec.containers[0].volume_mounts}
        return [cluster.storage.read(mounts[path].claim_name, "shop") for path in ("/files", "/data")]

    async with simulated_cluster(tmp_path) as cluster:
        image = cluster.push("registry.test/store:1", volumes=("/data",))
        first, *later = edits.versions(seed=3, count=4, image=image)
        writer = json.loads(first)
        writer["services"]["db"]["command"] = ["sh", "-c", "echo named >> /files/a; echo declared >> /data/b; serve"]
        compose = write_project(tmp_path, json.dumps(writer))
        await cluster.run(f"{compose} up")
        for text in later:
            await cluster.run(f"{write_project(tmp_path, text)} up --remove-orphans")
            assert data() == [["named"], ["declared"]]
        edited = await state()
        await cluster.run(f"{compose} down")
        assert await state() == {} and "motd" not in await cluster.run("get configmaps -n shop -o json")
        await cluster.run(f"{compose} up")
        assert edited and await state() == edited and data() == [["named"], ["declared"]]
