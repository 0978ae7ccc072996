"""Each VOLUME of a single container's image gets a claim, through every entrance."""

from __future__ import annotations

import trio

from orchestr8.api.application import API_VERSION
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.master.state.application_members import find_application
from tests.simulation.procedures import projects
from tests.simulation.procedures.container_files import with_files
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.shop import deploy, mounts, served, settled_spec, writer
from tests.simulation.procedures.tags import TAG, finish_update, updates

FILES = "/srv/files"


def claims(cluster):
    return sorted(each.metadata.name for each in cluster.view.list(PersistentVolumeClaim, "default"))


async def test_files_outlive_releases_a_dropped_volume_and_the_application(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(f"deploy --image {cluster.push('registry.test/blog:1', volumes=(FILES,))}")
        first = deploy(cluster, "v1", script=writer(FILES), volumes=(f"{FILES}/",))
        assert "no claim for a new VOLUME" in " ".join((await cluster.attempt(f"{first} --dry-run")).stderr.split())
        await cluster.run(first)
        assert claims(cluster) == ["blog-srv-files", "shop-srv-files"]
        filled = [each.host.volumes.filled for each in cluster.world.workers.values()]
        assert [path for each in filled for path in each.values()] == [FILES, FILES]
        assert "deployment.apps/shop unchanged" in await cluster.run(first)

        await cluster.run(deploy(cluster, "v2", f"--volume {FILES}:2Gi", script=writer(FILES), volumes=(FILES,)))
        await cluster.run(deploy(cluster, "v3", script=writer(FILES)))
        assert [(each.path, each.size) for each in (await settled_spec(cluster)).volumes] == [(FILES, "2Gi")]
        await cluster.run("delete app shop", "y\n")
        await cluster.run(deploy(cluster, "v4", script=writer(FILES), volumes=(FILES,)))
        assert cluster.storage.read("shop-srv-files") == ["v1", "v2", "v3", "v4"]
        assert claims(cluster) == ["blog-srv-files", "shop-srv-files"] and not cluster.storage.read("blog-srv-files")

        await cluster.run("delete app shop", "y\n")
        await cluster.run("delete pvc shop-srv-files", "y\n")
        await cluster.wait_for("the data is in the trash", cluster.storage.trashed_lines)
        again = deploy(cluster, "v5", script=writer(FILES), volumes=(FILES,))
        assert "shop-srv-files would start empty" in (await cluster.attempt(again)).output
        await cluster.run(f"{again} --deleted-data restore")
        assert cluster.storage.read("shop-srv-files") == ["v1", "v2", "v3", "v4", "v5"]


async def test_an_ephemeral_path_is_remembered_and_allows_replicas(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1, prepare=with_files) as cluster:
        first = deploy(cluster, "v1", "--replicas 2", volumes=("/cache",))
        assert "--ephemeral-path /cache" in await cluster.fail(first, 4)
        assert "must be an absolute path" in await cluster.fail(f"{first} --ephemeral-path cache", 2)
        assert "also has a volume" in await cluster.fail(deploy(cluster, "v1", "--volume /a --ephemeral-path /a/"), 2)
        assert not cluster.pods("shop-")
        await cluster.run(f"{first} --ephemeral-path /cache/")
        await cluster.run(deploy(cluster, "v2", volumes=("/cache",)))
        assert served(cluster) == ["v2", "v2"] and not claims(cluster)
        assert (await settled_spec(cluster)).ephemeral_paths == ("/cache",)

        await cluster.patch("app shop", ephemeralPaths=None, replicas=1)
        assert [each.path for each in (await settled_spec(cluster)).volumes] == ["/cache"]
        assert mounts(cluster) == {"/cache": "shop-cache"}
        await cluster.run(deploy(cluster, "v3", "--replicas 2 --ephemeral-path /cache", volumes=("/cache",)))
        assert served(cluster) == ["v3", "v3"] and not mounts(cluster) and claims(cluster) == ["shop-cache"]
        await cluster.run(deploy(cluster, "v4", "--replicas 1 --volume /cache", volumes=("/cache",)))
        assert mounts(cluster) == {"/cache": "shop-cache"} and not (await settled_spec(cluster)).ephemeral_paths


async def test_an_applied_application_keeps_its_volume(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        spec = {"source": {"image": cluster.push(TAG, writer(FILES), volumes=(FILES, "/tmp"))}}
        head = {"apiVersion": API_VERSION, "kind": "Application", "metadata": {"name": "shop"}}
        await cluster.apply(head | {"spec": spec | {"ephemeralPaths": ["/tmp"]}})
        await settled_spec(cluster)
        pods = cluster.pods("shop-")
        await cluster.patch("app shop", volumes=None)
        assert (await settled_spec(cluster)).volumes and cluster.pods("shop-") == pods
        await cluster.patch("app shop", volumes=[{"path": FILES, "size": "3Gi"}])
        await settled_spec(cluster)
        assert find_application(cluster.view, "default", "shop").status.current_release.phase == "Succeeded"
        assert mounts(cluster) == {FILES: "shop-srv-files"} and claims(cluster) == ["shop-srv-files"]
        assert "3Gi" in await cluster.run("get pvc shop-srv-files -o jsonpath={.spec.resources.requests.storage}")


async def test_nested_paths_share_a_claim_and_names_do_not_clash(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.apply(projects.CLAIM | {"metadata": {"name": "shop-logs"}})
        await cluster.run(deploy(cluster, "v1", "--volume /srv", script=writer(FILES)))
        await cluster.run(deploy(cluster, "v2", volumes=(FILES, "/data", "/logs", "/logs/old")))
        found = mounts(cluster)
        assert (found["/srv"], found[FILES]) == ("shop-data", "shop-data/files")
        assert any(FILES in each.host.volumes.filled.values() for each in cluster.world.workers.values())
        assert found["/data"].startswith("shop-data-") and found["/logs"].startswith("shop-logs-")
        assert found["/logs/old"] == f"{found['/logs']}/old"
        assert sorted(each.path for each in (await settled_spec(cluster)).volumes) == ["/data", "/logs", "/srv"]


async def test_an_update_may_add_a_volume_but_not_move_one(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(f"deploy --image {cluster.push(TAG)} --every 1m -e VERSION=1")
        await trio.sleep(35)
        cluster.push(TAG, writer(FILES), volumes=(FILES,))
        await finish_update(cluster, 1)
        assert cluster.storage.read("shop-srv-files") == ["1"]

        cluster.push(TAG, writer("/data"), volumes=("/data",))
        await finish_update(cluster, 2, "Failed")
        assert "--again --volume srv-files:/data" in updates(cluster)[-1].status.message
        move = f"deploy --image {TAG} --volume srv-files:/data -e VERSION=2"
        assert "without the volume that moves away" in await cluster.fail(move, 4), "the earlier image would stay"
        assert claims(cluster) == ["shop-srv-files"]
        await cluster.run(f"{move} --again")
        assert cluster.storage.read("shop-srv-files") == ["1", "2"] and mounts(cluster) == {"/data": "shop-srv-files"}


async def test_a_volume_with_the_name_of_another_applications_claim_does_not_start_empty(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1", script=writer("/data"), volumes=("/data",)))
        await cluster.run("delete app shop", "y\n")
        renamed = f"deploy --image {cluster.push(TAG)} --name store --volume shop-data:/data"
        assert "deploy with `--name shop`" in await cluster.fail(renamed, 2)
        assert claims(cluster) == ["shop-data"]
        await cluster.run(f"{renamed} --deleted-data ignore")
        assert claims(cluster) == ["shop-data", "store-shop-data"]


async def test_an_update_does_not_start_empty_beside_the_trash(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1", script=writer("/data"), volumes=("/data",)))
        await cluster.run("delete app shop", "y\n")
        await cluster.run("delete pvc shop-data", "y\n")
        await cluster.run(f"deploy --image {cluster.push(TAG)} --every 1m")
        await trio.sleep(35)
        cluster.push(TAG, volumes=("/data",))
        await finish_update(cluster, 1, "Failed")
        assert "shop-data would start empty" in updates(cluster)[-1].status.message


async def test_an_update_of_a_project_waits_for_a_deploy_to_claim_a_new_volume(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        command = projects.deploy(tmp_path, {"web": {"image": cluster.push(TAG)}})
        await cluster.run(f"{command} --every 1m")
        await trio.sleep(35)
        cluster.push(TAG, f"echo 2; {SERVER}", volumes=("/data",))
        await finish_update(cluster, 1, "Failed")
        assert "VOLUME /data, which has no claim" in updates(cluster)[-1].status.message
        await cluster.run(f"compose -p shop -f {tmp_path}/compose.yaml up --pull always -n default")
        assert list(mounts(cluster, "web")) == ["/data"]


async def test_a_full_quota_does_not_prevent_the_inspection(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1", volumes=("/data",)))
        await cluster.run("create quota small --hard pods=1")
        await cluster.run(deploy(cluster, "v2", volumes=("/data", "/uploads")))
        assert served(cluster) == ["v2"] and sorted(mounts(cluster)) == ["/data", "/uploads"]


async def test_a_new_image_that_cannot_be_inspected_is_refused(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(first := deploy(cluster, "v1"))
        await cluster.run("cordon w1 w2")
        assert "cannot be inspected for a VOLUME" in await cluster.fail(deploy(cluster, "v2", volumes=("/data",)))
        await cluster.run(first)
        assert served(cluster) == ["v1"]
