"""A plain rollback keeps an application's volumes and databases."""

from __future__ import annotations

import json

import pytest

from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.engines import ENGINES
from tests.simulation.procedures import projects
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, mounts, served, settled_spec, writer


@pytest.fixture(autouse=True)
def healthy_databases(monkeypatch):
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))


def databases(cluster, name="shop"):
    env = cluster.view.get(Deployment, "default", name).spec.template.spec.containers[0].env
    keys = {each.name: each.value_from.secret_key_ref for each in env if each.value_from}
    return {variable: each.name for variable, each in keys.items() if each.key == "DATABASE_URL"}


async def test_a_container_keeps_its_volume_and_database(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("database create postgres db")
        await cluster.run(f"deploy --image {cluster.push('registry.test/blog:1')} --volume /data")
        await cluster.run(deploy(cluster, "v1", script=writer("/data")))
        await cluster.run(deploy(cluster, "v2", f"{VOLUME} --database db", script=writer("/data")))
        route = "/orchestr8/v1/rewind/default/app/shop?to=revision/1&data=false"
        (plan,) = json.loads(await cluster.run(f"get --raw '{route}'"))["templates"]
        assert "shop:v1" in plan["earlier"] and "shop-data" in plan["earlier"] and "DATABASE_URL" in plan["earlier"]

        assert "need them: -e VERSION deployment" in await cluster.fail("rollback app/shop --yes --wait", 0)
        assert served(cluster) == ["v1"] and databases(cluster) == {"DATABASE_URL": "db"}
        await cluster.run(deploy(cluster, "v3", script=writer("/data")))
        assert cluster.storage.read("shop-data") == ["v2", "v1", "v3"] and not cluster.storage.read("blog-data")
        assert (await settled_spec(cluster)).databases == {"DATABASE_URL": "db"}


async def test_excluded_database_does_not_prevent_a_rollback_with_data(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("database create postgres db --version 17 --storage-class local")
        await cluster.run("annotate pvc --all orchestr8.io/backup=false")
        await cluster.run(deploy(cluster, "v1", f"{VOLUME} --database db", script=writer("/data")))
        await cluster.run(deploy(cluster, "v2", script=writer("/data")))
        printed = await cluster.run("rollback app/shop --with-data --yes --wait")
        assert "claim db-postgres17 is left as it is (excluded" in printed and "only in part" in printed
        assert cluster.storage.read("shop-data") == ["v1", "v1"]


async def test_a_database_can_still_be_removed_and_an_idle_rollback_says_so(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("database create postgres db")
        await cluster.run(deploy(cluster, "v1"))
        await cluster.run(deploy(cluster, "v1", "--database db"))
        await cluster.run("set env app/shop DATABASE_URL-")
        assert not databases(cluster)

        await cluster.run("set env app/shop VERSION-")  # with Secrets, each revision has its own digest
        await cluster.run("deploy --image registry.test/shop:v1")
        await cluster.run(f"deploy --image registry.test/shop:v1 {VOLUME}")
        assert "app/shop has this revision's template already" in await cluster.run("rollback app/shop --yes")
        assert mounts(cluster) == {"/data": "shop-data"}


async def test_a_moved_volume_returns_and_an_ephemeral_path_stays(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1", "--volume /old", volumes=("/cache",)))
        await cluster.run(deploy(cluster, "v2", "--volume data:/new --ephemeral-path /cache", volumes=("/cache",)))
        assert "--volume data:/new" in await cluster.fail("rollback app/shop --yes --wait", 0)
        assert mounts(cluster) == {"/old": "shop-data"}
        assert (await settled_spec(cluster)).ephemeral_paths == ("/cache",)


async def test_a_project_keeps_its_volumes_and_database(tmp_path, autojump_clock):
    def release(version, volumes, **rest):
        image = cluster.push(f"registry.test/shop:{version}", writer("/data"))
        web = {"image": image, "environment": {"VERSION": version}, "volumes": volumes}
        return projects.deploy(tmp_path, {"web": web}, volumes={"files": {}, "old": {}, "new": {}}, **rest)

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(release("v1", ["old:/srv"]))
        settings = {"x-orchestr8": {"databases": {"db": {"engine": "postgres", "services": ["web"]}}}}
        await cluster.run(release("v2", ["files:/data", "new:/srv"], **settings))
        printed = " ".join((await cluster.fail("rollback app/shop --yes --wait", 0)).split())
        assert "/srv keeps the claim new, although that revision had old" in printed
        assert mounts(cluster, "web") == {"/data": "files", "/srv": "new"}
        assert cluster.storage.read("files") == ["v2", "v1"] and databases(cluster, "web") == {"DATABASE_URL": "db"}

        await cluster.run(release("v3", ["old:/srv"]))
        assert mounts(cluster, "web") == {"/srv": "old"} and not databases(cluster, "web")
        assert len(cluster.view.get(Deployment, "default", "web").spec.template.spec.volumes) == 1
