"""The commands that accept app/NAME."""

from __future__ import annotations

import json
import re

import trio
import yaml

from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import deploy, last_good, served


async def test_commands_accept_an_application(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for name in ("keys", "unrelated"):
            await cluster.run(f"create secret generic {name} --from-literal KEY=1")
        await cluster.run(
            deploy(cluster, "one", "--env-from keys -e TOKEN=hunter2", script="echo open for business; serve")
        )
        await cluster.run("create deployment worker --from app/shop -- serve")
        await cluster.run("scale app/shop --replicas 2 --wait")
        assert served(cluster) == ["one", "one"]
        assert (await cluster.run("logs app/shop")).count("open for business") == 2
        await cluster.run("set env app/shop COLOR=red")
        assert "deployment worker rolled out" in await cluster.run("rollout status app/shop")
        assert "COLOR=red" in await cluster.run("set env deploy/shop --list")
        described = " ".join((await cluster.run("describe app shop")).split())
        assert "Source: image registry.test/shop:one" in described and "deployment/worker serve" in described
        assert "Variables: COLOR, VERSION, TOKEN from secret/keys" in described
        assert "hunter2" not in described + await cluster.run("get app shop -o json")
        usage = await cluster.run("top app/shop --since 1h --no-headers")
        assert {line.partition("-")[0] for line in usage.splitlines()} == {"shop"}
        await cluster.run(f"deploy --image {cluster.push('registry.test/web:1')} --name blog --port 8080 --memory 1Gi")
        await cluster.run("create deployment stranger --image registry.test/web:1")
        await trio.sleep(30)
        assert [line.split() for line in (await cluster.run("top apps -A --sort-by memory")).splitlines()[1:]] == [
            ["default", "app/shop", "3", "30m", "15Mi", "-", "-", "-"],
            ["default", "app/blog", "1", "10m", "5120Ki", "-", "1Gi", "-"],
        ]
        assert (await cluster.run("top apps --no-headers")).split()[0] == "app/blog"
        assert "no applications" in await cluster.fail("top apps -n kube-public", 3)
        await cluster.run("delete app/blog deploy/stranger")
        assert "pod/worker-" in await cluster.run("timeline app/shop")
        assert "app/NAME" in await cluster.fail("logs app/")
        for line in ("get app", "describe app", "delete app", "top app"):
            assert "`-n default`" in await cluster.fail(f"{line} shop -n kube-public", 3)
        for line in ("logs", "why", "rollback", "rollout follow", "export", "scale --replicas 1"):
            assert "`-n default`" in await cluster.fail(f"{line} app/shop -n kube-public", 3)
        assert "`-n default`" in (await cluster.attempt("get apps -n kube-public")).stderr

        await cluster.fail(deploy(cluster, "bad", script="exit 1"))
        await cluster.run("wait app/shop --for jsonpath={.status.currentRelease.phase}=Failed")
        for target in ("app/shop", "deploy/shop"):
            assert "the last release failed" in await cluster.run(f"why {target}")
        await cluster.fail("rollout follow app/shop")

        await cluster.run("set resources app/shop --requests cpu=900")
        await cluster.fail("rollout status app/shop --timeout 3s", 7)
        await cluster.run("set resources app/shop --requests cpu=1m")
        await cluster.run("rollout status app/shop")
        await cluster.run("rollout undo app/shop --wait")  # skips the revision that no node can run
        assert served(cluster) == ["one", "one"]

        await cluster.run(f"export app/shop {tmp_path}/shop.yaml")
        names = {each["metadata"]["name"] for each in yaml.safe_load_all((tmp_path / "shop.yaml").read_text())}
        assert {"shop", "worker", "keys"} <= names and "unrelated" not in names
        await cluster.run("delete app/shop secret/keys")
        await cluster.wait_for("the pods are gone", lambda: not cluster.pods())
        await cluster.run(f"import {tmp_path}/shop.yaml")
        await cluster.wait_for("it serves again", lambda: served(cluster) == ["one", "one"])
        assert "Deployment worker" in await cluster.run("why app/shop")


async def test_apply_waits_for_the_release_and_fails_with_it(tmp_path, autojump_clock):
    def apply(version, **image):
        spec = {"source": {"image": cluster.push(f"registry.test/shop:{version}", **image)}}
        app = {"apiVersion": "ops.orchestr8.io/v1", "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}
        (tmp_path / "app.json").write_text(json.dumps(app))
        return f"apply --wait -f {tmp_path}/app.json"

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(apply("one"))
        assert served(cluster) == ["one"]
        for _ in range(2):
            assert "no such table" in await cluster.fail(apply("bad", script="echo no such table; exit 1"))
        await cluster.run(apply("one"))
        assert served(cluster) == ["one"]


async def test_a_release_that_was_rolled_back_is_not_the_last_good_one(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for version in ("v1", "v2"):
            await cluster.run(deploy(cluster, version))
        assert await last_good(cluster) == "shop:v2"
        await cluster.run("rollback app/shop --yes --wait")
        assert await last_good(cluster) is None
        await cluster.fail(deploy(cluster, "v3", script="exit 1"))
        assert await last_good(cluster) is None
        await cluster.run("rollback app/shop --to-revision 2 --wait")
        assert await last_good(cluster) == "shop:v2"

        await cluster.run("rollback app/shop --to-revision 5 --wait")
        await cluster.run(deploy(cluster, "v1", "-e MODE=safe"))
        assert await last_good(cluster) == "shop:v1", "a later release has kept the earlier image"


async def test_the_event_of_a_rollback_calls_it_so(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for version in ("v1", "v2"):
            await cluster.run(deploy(cluster, version))
        await cluster.run("rollback app/shop --yes --wait")
        events = await cluster.run("get events")
        assert sorted(re.findall(r"(\w+) of \S+/shop: succeeded", events)) == ["Release", "Release", "Rollback"]
