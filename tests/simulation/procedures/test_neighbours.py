"""Commands on one application leave the others in its namespace alone."""

from __future__ import annotations

import json
import re

import pytest
import trio
import yaml

from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.state.application_members import find_application
from tests.simulation.procedures import projects
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import deploy, running_commands
from tests.simulation.procedures.tags import finish_update, images, move, updates


@pytest.fixture(autouse=True)
def _databases_start(monkeypatch):
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))


async def create_databases(cluster, *names):
    for name in names:
        await cluster.run(f"database create postgres {name} --storage-class disk")


async def deploy_blog(cluster, options=""):
    await cluster.run(f"deploy --image {cluster.push('registry.test/blog:1')} {options}")


def fingerprint(cluster, *names):
    """Return what any change or restart of these Deployments would alter."""
    specs = [cluster.view.get(Deployment, "default", name).spec for name in names]
    return specs, [each.metadata.uid for name in names for each in cluster.pods(f"{name}-")]


def existing(cluster, kind):
    return {each.name for each in cluster.view.stored_list(kind, "default")}


async def exported(cluster, options=""):
    result = await cluster.attempt(f"export app/shop {options}")
    return {f"{each['kind']}/{each['metadata']['name']}" for each in yaml.safe_load_all(result.stdout)}, result.stderr


async def test_commands_change_neither_a_neighbour_nor_a_shared_database(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await create_databases(cluster, "common", "posts")
        await deploy_blog(cluster, "--database common --database POSTS=posts")
        await cluster.run(deploy(cluster, "one", "--database common --port 80"))
        before = fingerprint(cluster, "blog", "common", "posts")
        for line in (
            *("scale app/shop --replicas 0 --wait", "scale app/shop --replicas 2 --wait", "rollout restart app/shop"),
            *("rollout status app/shop", "set env app/shop COLOR=red", "set resources app/shop --requests cpu=1m"),
            *("set image app/shop *=registry.test/shop:one", "rollout status app/shop"),
            *("expose app/shop --name other", deploy(cluster, "two")),
        ):
            await cluster.run(line)
        for line in ("logs app/shop", "why app/shop", "timeline app/shop", "describe app shop"):
            output = await cluster.run(line)
            assert "blog" not in output and "posts" not in output, line
        for options in ("", "--no-secrets"):
            names, _ = await exported(cluster, options)
            assert {"Deployment/shop", "Deployment/common"} <= names
            assert not [each for each in names if "blog" in each or "posts" in each]
        output = await cluster.fail("delete app/shop", 0)
        assert "the database common is kept for app/blog" in output and "database delete" not in output
        assert fingerprint(cluster, "blog", "common", "posts") == before
        assert "app/blog uses this database" in await cluster.fail("database delete common --yes", 0)


async def test_export_leaves_out_the_objects_of_a_neighbour(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("create secret generic keys --from-literal KEY=1")
        await deploy_blog(cluster, "--env-from keys")
        await cluster.run("create secret generic token --from-literal TOKEN=1")
        await cluster.run("label secret token orchestr8.io/application=blog")
        await cluster.run(deploy(cluster, "one", "--env-from keys --env-from token"))
        names, warnings = await exported(cluster)
        (values,) = (each for each in names if each.startswith("Secret/shop-env-values-"))
        assert names == {"Deployment/shop", "Secret/shop-digest-key", "Secret/keys", values}
        assert "skipped secret/token, which app/shop needs, because it belongs to app/blog" in warnings


@pytest.mark.parametrize("command", ["delete app/shop", "compose -p shop -n default down -v"])
async def test_deletion_keeps_what_a_neighbour_uses(tmp_path, autojump_clock, command):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        web = {"image": cluster.push("registry.test/shop:1"), "configs": ["menu", "own"], "volumes": ["files:/files"]}
        configs = {name: {"content": name} for name in ("menu", "own")}
        await cluster.run(projects.deploy(tmp_path, {"web": web}, configs=configs, volumes={"files": {}}))
        menu, own = sorted(existing(cluster, "ConfigMap") - {"kube-root-ca.crt"})
        (claim,) = existing(cluster, "PersistentVolumeClaim")
        await deploy_blog(cluster)
        volumes = [
            {"name": "menu", "configMap": {"name": menu}},
            {"name": "files", "persistentVolumeClaim": {"claimName": claim}},
        ]
        await cluster.run(
            f"patch deploy blog -p '{json.dumps({'spec': {'template': {'spec': {'volumes': volumes}}}})}'"
        )
        await cluster.run("rollout status app/blog")
        before = fingerprint(cluster, "blog")

        output = await cluster.fail(command, 0)
        assert output.count("kept for app/blog") == 2 and menu in output and "delete pvc" not in output
        await cluster.wait_for("shop is gone", lambda: not find_application(cluster.view, "default", "shop"))
        assert existing(cluster, "ConfigMap") & {menu, own} == {menu}
        assert not cluster.view.stored("PersistentVolumeClaim", "default", claim).obj.metadata.deletion_timestamp
        assert fingerprint(cluster, "blog") == before


async def test_a_release_keeps_an_old_file_that_a_neighbour_uses(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        web = {"image": cluster.push("registry.test/shop:1")}
        configs = {name: {"content": name} for name in ("menu", "own")}
        services = {"web": web, "old": web | {"configs": ["menu", "own"]}}
        await cluster.run(projects.deploy(tmp_path, services, configs=configs))
        menu, own = sorted(existing(cluster, "ConfigMap") - {"kube-root-ca.crt"})
        await deploy_blog(cluster)
        patch = {"spec": {"template": {"spec": {"volumes": [{"name": "menu", "configMap": {"name": menu}}]}}}}
        await cluster.run(f"patch deploy blog -p '{json.dumps(patch)}'")
        projects.deploy(tmp_path, {"web": web})
        await cluster.run(f"compose -f {tmp_path}/compose.yaml -p shop -n default up --remove-orphans")
        assert existing(cluster, "ConfigMap") & {menu, own} == {menu}


async def test_a_release_holds_only_its_own_database(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster, trio.open_nursery() as nursery:
        await create_databases(cluster, "orders", "posts")
        await deploy_blog(cluster, "--database posts")
        nursery.start_soon(cluster.run, deploy(cluster, "one", "--database orders --release-command 'sleep 60'"))
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        assert "would break operation release-shop" in await cluster.fail("scale deploy/orders --replicas 0", 4)
        await cluster.run("scale deploy/posts --replicas 0")


async def test_updates_skip_a_shared_database_and_do_not_wait_for_a_neighbour(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster, trio.open_nursery() as nursery:
        await create_databases(cluster, "common")
        tag = cluster.view.get(Deployment, "default", "common").spec.template.spec.containers[0].image
        await deploy_blog(cluster, "--database common")
        move(cluster, 1)
        await cluster.run("deploy --image registry.test/shop:2 --database common --every 1m")
        before = fingerprint(cluster, "common")
        move(cluster, 2, tag)
        await trio.sleep(200)
        assert updates(cluster) == []

        nursery.start_soon(deploy_blog, cluster, "-e VERSION=2 --release-command 'sleep 280'")
        await cluster.wait_for("the neighbour's command runs", lambda: cluster.pods("blog-release-"))
        second = move(cluster, 2)
        await finish_update(cluster, 1)
        assert images(cluster, "shop") == [second]
        assert "deployment/blog" in [each.spec.target for each in unfinished_requests(cluster.view)]
        assert fingerprint(cluster, "common") == before


async def test_history_omits_what_operations_create_for_themselves(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "one", "--release-command true"))
        await cluster.run(deploy(cluster, "two", "--rehearse"))
        await cluster.run(f"run inspect-images-mine --image {cluster.push('registry.test/blog:1')}")
        await cluster.run("delete pod inspect-images-mine")
        timeline = await cluster.run("timeline -A --limit 1000")
        assert set(re.findall(r"pod/(inspect-images-\w+|shop-release)", timeline)) == {"inspect-images-mine"}
        assert "clone-isolation" not in timeline, "an object of the rehearsal"
        await cluster.fail(deploy(cluster, "three", "--no-rehearse --release-command false"))
        assert "exited with code 1" in await cluster.run("timeline -n default")
