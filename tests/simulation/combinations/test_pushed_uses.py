"""A pushed Compose file uses only what its owner has deployed or allowed."""

from __future__ import annotations

import json
import re

from orchestr8.api.operation import RELEASE
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.operations.declarations import declare_release
from orchestr8.master.sources import record
from tests.simulation.combinations.images import Images, commit_id
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.projects import CLAIM, CRASH


async def test_a_push_gets_no_neighbours_data_and_no_new_port(tmp_path, autojump_clock, monkeypatch):
    def commit(script="serve", rest=None, **keys):
        web = {"image": "registry.test/shop:1", "command": ["sh", "-c", script], "ports": ["8080:80"]} | keys
        files = {"Dockerfile": "", "compose.yaml": json.dumps({"services": {"web": web}, **(rest or {})})}
        return images[0].commit(images[0].new_version("shop"), files)

    async def push(*arguments, **keys):
        def ended():
            last = record.all_sources(cluster.view)[0].application.releases[0]
            return last.commit == commit_id(images[0].newest("shop")) and last.finished_at and last

        commit(*arguments, **keys)
        return await cluster.wait_for("the release has ended", ended)

    async def refusal(*arguments, **keys):
        before = cluster.pods("web")
        release = await push(*arguments, **keys)
        assert release.phase == "Failed" and release.changed_nothing and cluster.pods("web") == before, release
        return release.message

    def note_declaration():
        for each in unfinished_requests(cluster.view) if cluster.view.stored("Deployment", "default", "own") else ():
            if each.spec.type == RELEASE:
                is_declared.add("own" in {use.name for use in declare_release(cluster.view, each)})

    images = []
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    prepare = lambda cluster, patch: images.append(Images(cluster, tmp_path, patch))  # noqa: E731
    async with simulated_cluster(tmp_path, masters=1, prepare=prepare) as cluster:
        cluster.push("registry.test/shop:1")
        await cluster.apply(CLAIM)
        await cluster.run("database create postgres db --storage-class local")
        await cluster.run("create secret generic shop-service-password-x --from-literal value=theirs")
        for kind in ("secret generic", "configmap"):
            await cluster.run(f"create {kind} mail --from-literal mail=theirs")
        url = commit()
        await cluster.run(f"deploy {url} -f compose.yaml --every 10s -n default")

        external = {"mail": {"external": True}}
        assert "use secret/mail" in await refusal(secrets=["mail"], rest={"secrets": external})
        assert "use configmap/mail" in await refusal(configs=["mail"], rest={"configs": external})
        assert "use pvc/data" in await refusal(volumes=["data:/d"], rest={"volumes": {"data": {"external": True}}})
        assert "does not belong" in await refusal(volumes=["own:/d"], rest={"volumes": {"own": {"name": "data"}}})
        assert "use database/db" in await refusal(rest={"x-orchestr8": {"databases": {"db": "postgres"}}})
        generated = {"environment": ["A=$SERVICE_PASSWORD_X"], "rest": {"x-coolify": True}}
        assert "use secret/shop-service-password-x" in await refusal(**generated)
        assert "use nodeport/81, port/8080/udp, port/9000" in await refusal(ports=["9000:80", "81", "8080:80/udp"])

        own = {"x-orchestr8": {"databases": {"own": {"engine": "postgres", "storage_class": "local"}}}}
        cluster.on_step, is_declared = note_declaration, set()
        assert not (await push(CRASH, own)).changed_nothing
        assert is_declared == {True}, "the release protects its new database from the start"
        cluster.on_step = lambda: None
        assert (await push(rest=own)).phase == "Succeeded", "the project has created that database"

        await refusal(secrets=["mail"], ports=["8080:80", "8099:80"], rest={"secrets": external})
        printed = await cluster.fail(f"deploy {url} -n default -e A=1 --again", 4)
        await cluster.run(re.search(r"orchestr8 (deploy https\S+ .* --again)", printed)[1])
        assert cluster.pods("web")[0].spec.volumes[0].secret.secret_name == "mail"
        assert "--allow secret/mail" in await cluster.run("describe app shop")
        assert (await push()).phase == (await push(secrets=["mail"], rest={"secrets": external})).phase == "Succeeded"
        assert (await push()).phase == "Succeeded"
        await cluster.run(f"deploy {url} -n default --allow ''")
        assert "use secret/mail" in await refusal(secrets=["mail"], rest={"secrets": external})
