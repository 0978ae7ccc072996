"""Nothing discards the files that an application of version 0.3 has in a VOLUME without a claim."""

from __future__ import annotations

import pytest
import trio
import yaml

from orchestr8.applications.objects import DeployOptions, application_objects
from orchestr8.errors import NotFound
from tests.fakes.anonymous_volumes import FakeAnonymousVolumes
from tests.simulation.procedures.container_files import with_files
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.projects import CLAIM, CRASH
from tests.simulation.procedures.shop import deploy, mounts, served, settled_spec, writer
from tests.simulation.procedures.tags import TAG, finish_update
from tests.simulation.procedures.versions import restart_with

DATA = ("/data",)


async def start_old(cluster, name="shop", image="", script=SERVER, **options):
    image = image or cluster.push(f"registry.test/{name}:old", script, volumes=DATA)
    await cluster.apply(*application_objects(DeployOptions(name=name, image=image, **options)))
    await cluster.run(f"rollout status deploy/{name}")


async def write(cluster, name="shop"):
    (pod,) = cluster.pods(f"{name}-")
    runtime = cluster.world.workers[pod.spec.node_name].runtime
    (sandbox,) = (each for each in await runtime.list_sandboxes() if each.pod_uid == pod.metadata.uid)
    assert runtime.anonymous_volumes.append(sandbox.containers[-1].id, "/data/db", b"precious\n")


async def test_only_a_release_replaces_the_pod_and_it_keeps_the_files(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1, prepare=with_files) as cluster:
        await start_old(cluster, "blog")
        await start_old(cluster)
        await cluster.run("set env deploy/shop A=b")
        await cluster.run("rollout status deploy/shop")
        await write(cluster)
        (pod,) = cluster.pods("shop-")
        for command in ("set env app/shop A=c", "rollout restart deploy/shop", "rollback app/shop --yes"):
            assert "`--volume data:/data`" in await cluster.fail(command, 4)
        assert "has files in /data" in (await cluster.attempt(f"drain {pod.spec.node_name}")).output
        await cluster.run("uncordon w1 w2")
        await cluster.run("rollout restart deploy/blog")
        assert [each.metadata.uid for each in cluster.pods("shop-")] == [pod.metadata.uid]

        await cluster.fail(deploy(cluster, "bad", "--volume data:/data", script=CRASH, volumes=DATA))
        assert served(cluster) == ["old"] and mounts(cluster) == {"/data": "shop-data"}
        await cluster.run(deploy(cluster, "v2", script=writer("/data"), volumes=DATA))
        assert cluster.storage.read("shop-data") == ["precious", "v2"]
        assert not any(each.runtime.anonymous_volumes.kept for each in cluster.world.workers.values())


@pytest.mark.parametrize("entrance", ["edit", "update", "dropped"])
async def test_every_release_carries_the_files_over(tmp_path, autojump_clock, entrance):
    async with simulated_cluster(tmp_path, masters=1, prepare=with_files) as cluster:
        await start_old(cluster, image=cluster.push(TAG, volumes=DATA))
        await write(cluster)
        await settled_spec(cluster)
        if entrance == "edit":
            await cluster.patch("app shop", env={"A": "b"})
        elif entrance == "update":
            await cluster.patch("app shop", updates={"everySeconds": 60})
            await trio.sleep(35)
            assert not mounts(cluster), "an option that replaces no pod changes only itself"
            cluster.push(TAG, f"echo 2; {SERVER}", volumes=DATA)
            await finish_update(cluster, 1)
        else:
            await cluster.run(deploy(cluster, "v2"))
        await settled_spec(cluster)
        assert cluster.storage.read(mounts(cluster)["/data"]) == ["precious"]


async def test_each_refusal_names_a_way_that_keeps_the_files(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1, prepare=with_files) as cluster:
        await start_old(cluster, script=writer("/data"), replicas=2, env={"VERSION": "old"})
        metadata = {"name": "shop-data", "labels": {"orchestr8.io/application": "shop"}}
        await cluster.apply(CLAIM | {"metadata": metadata})
        release = deploy(cluster, "v2", "--replicas 1", volumes=DATA)
        assert "scale deploy/shop -n default --replicas 1" in await cluster.fail(release, 4)
        await cluster.run("scale deploy/shop --replicas 1")
        await cluster.run("rollout status deploy/shop")
        assert "`--volume data-2:/data`" in await cluster.fail(release, 4)

        worker = yaml.safe_load(await cluster.run("create deployment mail --from app/shop --dry-run -o yaml -- work"))
        await cluster.apply(worker)
        await cluster.run("rollout status deploy/mail")
        await write(cluster, "mail")
        assert "scale deploy/mail -n default --replicas 0" in await cluster.fail(f"{release} --volume data-2:/data", 4)
        await cluster.run("scale deploy/mail --replicas 0")
        await cluster.run("rollout status deploy/mail")
        await cluster.run(f"{release} --volume data-2:/data")
        assert cluster.storage.read("shop-data-2") == ["old", "old"], "it has started once more, on its claim"


async def test_an_earlier_node_cannot_tell_so_only_an_ephemeral_path_passes(tmp_path, autojump_clock, monkeypatch):
    async def unknown_method(*_):
        raise NotFound("unknown stream")

    monkeypatch.setattr(FakeAnonymousVolumes, "directories", unknown_method)
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await start_old(cluster)
        await cluster.run(f"deploy --image {cluster.push('registry.test/blog:1')}")
        await cluster.run(f"deploy --image {cluster.push('registry.test/blog:2')}")
        release = deploy(cluster, "v2", volumes=DATA)
        assert "deploy again once that node responds" in await cluster.fail(release, 4)
        for name in cluster.world.workers:
            await restart_with(cluster, name, "0.3.0")
        assert "must run 0.4.0 or later to keep the files" in await cluster.fail(release, 4)
        await cluster.run(f"{release} --ephemeral-path /data")


@pytest.mark.slow
async def test_the_files_survive_a_killed_leader(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, prepare=with_files) as cluster:
        for step in range(1, 6):  # the later steps are those of any release
            await start_old(cluster, name := f"shop{step}")
            await write(cluster, name)
            async with cluster.killing_leader_at(step):
                await cluster.run(f"deploy --image {cluster.push(f'registry.test/{name}:2', volumes=DATA)}")
            assert cluster.storage.read(f"{name}-data") == ["precious"]
        assert cluster.kills == 5
