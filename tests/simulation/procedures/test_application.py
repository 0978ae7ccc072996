"""The kind Application: adoption, `deploy`, edits through the API, and deletion."""

from __future__ import annotations

import json

import trio

from orchestr8.applications.objects import DeployOptions, application_objects
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.state.application_members import find_application
from tests.simulation.procedures.harness import simulated_cluster


def shop(cluster, namespace="default"):
    return find_application(cluster.view, namespace, "shop")


async def settled(cluster, health="Healthy", namespace="default"):
    def find():
        app = shop(cluster, namespace)
        return app if app and not app.has_new_spec and app.status.health == health else None

    return await cluster.wait_for(f"the application is {health}", find)


async def test_objects_are_adopted_and_the_spec_follows_them(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        image = cluster.push("registry.test/shop:1")
        await cluster.apply(*application_objects(DeployOptions(name="shop", image=image, env={"A": "$(B)"})))
        assert (await settled(cluster)).obj.spec == {"source": {"image": image}, "env": {"A": "$(B)"}}
        table = " ".join((await cluster.run("get apps")).split())
        assert "NAME URL VERSION HEALTH LAST BACKUP AGE shop" in table and "shop:1 Healthy" in table
        assert cluster.view.stored("Deployment", "default", "shop").obj.metadata.generation == 1

        await cluster.run("set env deploy/shop A- C=d")
        await cluster.run("create cronjob mail --from deploy/shop --schedule @yearly -- send")
        await cluster.run("scale deploy/shop --replicas 0")
        app, jobs = await settled(cluster, "Stopped"), [{"name": "mail", "schedule": "@yearly", "command": ["send"]}]
        assert app.obj.spec == {"source": {"image": image}, "env": {"C": "d"}, "replicas": 0, "cronJobs": jobs}
        await trio.sleep(60)
        assert shop(cluster) == app and operations_in(cluster.view) == []

        await cluster.run("delete deploy shop")
        assert (await settled(cluster, "Down")).status.message == "its workloads were deleted"
        await cluster.run("delete cronjob mail")
        await cluster.wait_for("the application is gone", lambda: not shop(cluster))

        (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"web": {"image": image}}}))
        await cluster.run(f"compose -p shop -f {tmp_path}/compose.yaml up")
        app = await settled(cluster, namespace="shop")
        assert (app.spec.source.compose.project, app.status.workloads) == ("shop", ("deployment/web",))
        await cluster.run(f"compose -p shop -f {tmp_path}/compose.yaml down")
        await cluster.wait_for("the project is gone", lambda: not shop(cluster, "shop"))
