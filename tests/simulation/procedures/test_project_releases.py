"""`deploy` of a Compose project: the undo as a whole, the release command, lost leaders and large files."""

from __future__ import annotations

import json
import random

import pytest

from orchestr8.api.core.configuration import Secret
from orchestr8.applications.databases.engines import ENGINES
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.projects import CLAIM, CRASH, VOLUMES, deploy


def service(cluster, version, *script, **keys):
    return {"image": cluster.push(f"registry.test/shop:{version}", *script), "environment": {"V": version}, **keys}


def running(cluster):
    containers = (each.spec.containers[0] for each in cluster.pods() if each.is_ready)
    return sorted(f"{each.name} {each.image.rpartition(':')[2]}" for each in containers)


async def test_undo_does_not_call_a_release_running_that_never_worked(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for version in ("v1", "v2"):
            services = {"api": service(cluster, version), "db": service(cluster, "bad", CRASH, restart="always")}
            printed = " ".join((await cluster.fail(deploy(tmp_path, services))).split())
        assert "The previous release is in place, but db has no ready pod" in printed


async def test_one_crashing_service_undoes_the_whole_project(tmp_path, autojump_clock):
    async def specs():
        found = json.loads(await cluster.run("get deploy,ds,svc,netpol -o json"))["items"]
        return {
            (each["kind"], each["metadata"]["name"]): each["spec"] | {"clusterIP": "", "clusterIPs": []}
            for each in found
        }

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        first = {name: service(cluster, "v1") for name in ("api", "agent", "web")}
        first["api"] |= {"ports": ["8080:80"], "working_dir": "/old"}
        first["web"]["ports"] = ["80:8000"]  # this Service is deleted before the rollout, and the other one after it
        await cluster.run(deploy(tmp_path, first))
        before = await specs()

        second = {
            "api": service(cluster, "v2"),
            "agent": service(cluster, "v2", deploy={"mode": "global"}),
            "cache": service(cluster, "v2"),
            "web": service(cluster, "bad", CRASH, depends_on=["api", "agent", "cache"]),
        }
        failed = await cluster.fail(deploy(tmp_path, second))
        assert "no such table" in failed and "The previous release is running again" in failed
        assert running(cluster) == ["agent v1", "api v1", "web v1"] and await specs() == before
        assert "failed" in await cluster.run("rollout history deploy/api")

        await cluster.run(deploy(tmp_path, second | {"web": service(cluster, "v2")}))
        assert running(cluster) == ["agent v2", "agent v2", "api v2", "cache v2", "web v2"]
        after = await specs()
        assert ("Service", "api-published") not in after and "/old" not in str(after)


async def test_a_job_runs_after_a_restore_point_and_again_after_an_undo(tmp_path, autojump_clock):
    def project(version, *script):
        migrate = service(cluster, version, command=["sh", "-c", "echo $$V >> /data/log"], volumes=["data:/data"])
        after = {"migrate": {"condition": "service_completed_successfully"}}
        web = service(cluster, f"{version}{'bad' if script else ''}", *script, depends_on=after, volumes=["data:/data"])
        return deploy(tmp_path, {"migrate": migrate, "web": web}, volumes=VOLUMES)

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.apply(CLAIM)
        await cluster.run(project("v1"))
        assert "Changes of the project's jobs to data remain" in await cluster.fail(project("v2", CRASH))
        assert (running(cluster), cluster.storage.read("data")) == (["web v1"], ["v1", "v2"])
        await cluster.run("rollback deploy/web --with-data --yes")
        assert cluster.storage.read("data") == ["v1"]
        await cluster.run(project("v2"))
        assert (running(cluster), cluster.storage.read("data")) == (["web v2"], ["v1", "v2"])


@pytest.mark.slow
async def test_project_is_released_once_whichever_step_kills_the_leader(tmp_path, autojump_clock):
    def project(version, ending=""):
        web = service(cluster, version, depends_on=["api"], volumes=["data:/data"])
        settings = {"service": "web", "release_command": f"echo $$V >> /data/log{ending}"}
        return deploy(
            tmp_path, {"api": service(cluster, version), "web": web}, volumes=VOLUMES, **{"x-orchestr8": settings}
        )

    async with simulated_cluster(tmp_path) as cluster:
        await cluster.apply(CLAIM)
        await cluster.run(project("v0"))
        versions = ["v0"]
        for step in cluster.every_step():
            async with cluster.killing_leader_at(step):
                await cluster.run(project(version := f"v{step}"))
                assert running(cluster) == [f"api {version}", f"web {version}"]
            assert cluster.storage.last_restore_point("data") == versions
            versions.append(version)
            assert cluster.storage.read("data") == versions
        assert cluster.kills >= 15
        assert "The previous release is running again" in await cluster.fail(project("next", "; exit 1"))
        assert running(cluster) == [f"api {version}", f"web {version}"]


async def test_files_may_be_larger_than_an_operation(tmp_path, autojump_clock):
    contents = {name: random.Random(name).randbytes(800_000) for name in ("a", "b")}
    for name, content in contents.items():
        (tmp_path / name).write_bytes(content)
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        web, configs = service(cluster, "v1", configs=list(contents)), {name: {"file": name} for name in contents}
        await cluster.run(deploy(tmp_path, {"web": web}, configs=configs))
        secrets = [each for each in cluster.view.list(Secret, "default") if "digest-key" not in each.metadata.name]
        assert sorted(value for each in secrets for value in each.data.values()) == sorted(contents.values())


async def test_a_typo_does_not_replace_the_database(tmp_path, autojump_clock, monkeypatch):
    def project(name, key="x-orchestr8"):
        databases = {name: {"engine": "postgres", "storage_class": "local"}}
        return deploy(tmp_path, {"web": service(cluster, "v1")}, **{key: {"databases": databases}})

    def database():
        return cluster.pods("web-")[0].spec.containers[0].env[-1].value_from.secret_key_ref.name

    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        assert "NOT backed up" in await cluster.fail(project("db"), 0)
        assert "did you mean x-orchestr8?" in await cluster.fail(project("db", "x-orchestr"), 9)
        assert "an empty database in place of db" in await cluster.fail(project("dbb"), 4)
        assert database() == "db" and not cluster.pods("dbb")
        await cluster.run("database create postgres dbb --storage-class local")
        await cluster.run(project("dbb"))
        assert database() == "dbb"


async def test_project_does_not_replace_one_from_another_directory(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for name in ("shop", "blog"):
            (tmp_path / name / "site").mkdir(parents=True)
            (tmp_path / name / "site/compose.yaml").write_text(
                json.dumps({"services": {"web": service(cluster, name)}})
            )
        await cluster.run(f"deploy {tmp_path}/shop/site -n default")
        refused = await cluster.fail(f"deploy {tmp_path}/blog/site -n default", 4)
        assert "shop/site" in refused and "--name" in refused and running(cluster) == ["web shop"]
        await cluster.run(f"deploy {tmp_path}/shop/site -n default --dry-run")
