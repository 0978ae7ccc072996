"""The kind Application: adoption, `deploy`, edits through the API, and deletion."""

from __future__ import annotations

import json
import re

import pytest
import trio

from orchestr8.api.application import API_VERSION, DEFINITION, STORED_KIND
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.operation import RELEASE, REWIND
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.applications.objects import DeployOptions, application_objects
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.apiserver.admission import builtin
from orchestr8.master.sources.record import all_sources
from orchestr8.master.state.application_members import find_application
from tests.simulation.combinations.images import dockerfile
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import DATABASE, RELEASE_COMMAND
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import deploy, running_commands, served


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
        assert "NAME URL VERSION HEALTH DATA AT RISK UPDATE AGE shop" in table and "shop:1 Healthy" in table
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
        assert "kind: Application" not in await cluster.run("export - -n shop")
        for target in ("app/shop -n shop", "namespace/shop"):
            await cluster.run(f"delete {target}", "y\n")
            await cluster.wait_for("it is gone", lambda: not (shop(cluster, "shop") or cluster.pods("", "shop")))
            await cluster.run(f"revert {target} --yes")
            assert (await settled(cluster, namespace="shop")).spec == app.spec
        assert operations_in(cluster.view) == []
        await cluster.run(f"compose -p shop -f {tmp_path}/compose.yaml down")
        await cluster.wait_for("the project is gone", lambda: not shop(cluster, "shop"))


def manifest(image, **spec):
    spec = {"source": {"image": image}, **spec}
    return {"apiVersion": API_VERSION, "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}


def patch(**spec):
    return f"patch app shop --type merge -p '{json.dumps({'spec': spec})}'"


async def released(cluster, phase="Succeeded"):
    await trio.sleep(1)
    await cluster.wait_for(
        "the release has ended", lambda: not shop(cluster).has_new_spec and shop(cluster).status.health != "Releasing"
    )
    release = shop(cluster).status.current_release
    assert release.phase == phase, release.message
    return release


def names(cluster, kind):
    return [each.name for each in cluster.view.stored_list(kind, "default")]


async def test_deploy_keeps_the_options_of_a_failed_first_release_but_not_of_an_update(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        (env_file := tmp_path / ".env").write_text("TOKEN=hidden\n")
        command = "--release-command 'echo $MODE $TOKEN; exit 1'"
        await cluster.fail(deploy(cluster, "v1", f"-e MODE=red --env-file {env_file} {command}"))
        app = await settled(cluster, "Down")
        assert not app.spec.env and "hidden" not in json.dumps(app.obj.content)
        assert "| red hidden" in await cluster.fail(deploy(cluster, "v1"))
        assert "| red hidden" in (await cluster.attempt(deploy(cluster, "v2", command.replace("1", "0")))).output
        good = await settled(cluster)

        await cluster.fail(deploy(cluster, "v3", f"-e MODE=bad {command}"))
        failed = await released(cluster, "Failed")
        assert shop(cluster).spec == good.spec and len(operations_in(cluster.view)) == 4
        await cluster.run("delete operations --all")
        await trio.sleep(1)
        status = shop(cluster).status
        assert (status.current_release, status.last_good_release) == (failed, good.status.last_good_release)
        assert status.last_good_release.operation == good.status.current_release.operation
        assert (status.health, status.version, status.kept_options) == ("Healthy", "shop:v2", "")


async def test_a_refused_first_deploy_leaves_no_application(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("create rolebinding kim --clusterrole edit --user kim")
        await cluster.run("create quota limit --hard persistentvolumeclaims=0")
        for options in ("--database db", "--env-from keys", "--volume /data", "--port 80 --host a.test --as kim"):
            refusal = await cluster.attempt(deploy(cluster, "v1", options))
            assert refusal.exit_code and "keeps these options" not in refusal.output
            assert shop(cluster) is None, refusal.output
        assert "keeps these options" in await cluster.fail(
            deploy(cluster, "v1", "-e MODE=red --release-command 'exit 1'")
        )
        assert (await cluster.attempt(deploy(cluster, "v1", "--env-from keys"))).exit_code
        await cluster.run("create secret generic keys")
        assert "| red" in (await cluster.attempt(deploy(cluster, "v1", "--release-command 'echo $MODE'"))).output


async def test_edits_are_released_and_a_deletion_keeps_the_data(tmp_path, autojump_clock):
    def container():
        return cluster.view.get(Deployment, "default", "shop").spec.template.spec.containers[0]

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run("create secret generic keys --from-literal K=v")
        first = manifest(
            cluster.push("registry.test/shop:v1"),
            env={"A": "1", "B": "$(A)"},
            envFrom=["keys"],
            replicas=1,
            volumes=[{"path": "/media", "name": "media"}, {"path": "/data"}],
            workers=[{"name": "queue"}, {"name": "mail"}],
            cronJobs=[{"name": "report", "schedule": "@yearly"}],
            releaseCommand="echo ran >> /data/log",
        )
        await cluster.apply(first)
        assert (await released(cluster)).generation == 1 and served(cluster) == ["v1"]
        await cluster.run("apply --server-side -f -", json.dumps(first))
        app = await settled(cluster)
        assert (app.obj.spec, app.generation, len(operations_in(cluster.view))) == (first["spec"], 1, 1)
        assert names(cluster, "Deployment") == ["mail", "queue", "shop"] and len(container().volume_mounts) == 2

        await cluster.run("set resources deploy/shop --limits memory=77Mi")
        edit = {"volumes": [{"path": "/data"}], "workers": [{"name": "mail", "replicas": 2}], "cronJobs": None}
        await cluster.run(patch(env={"B": None}, envFrom=None, releaseCommand=None, **edit))
        await released(cluster)
        assert ([each.name for each in container().env], container().env_from) == (["A"], ())
        assert [each.name for each in container().volume_mounts] == ["data"] and len(cluster.pods("mail")) == 2
        assert (names(cluster, "Deployment"), names(cluster, "CronJob")) == (["mail", "shop"], [])
        good = shop(cluster)
        assert (good.generation, good.spec.memory) == (3, "77Mi")  # the spec has followed `set resources` once

        crashing = cluster.push("registry.test/shop:v2", "exit 1")
        await cluster.run(patch(source={"image": crashing}, workers=None))
        await released(cluster, "Failed")
        assert (served(cluster), shop(cluster).spec.source.image, len(cluster.pods("mail"))) == (["v1"], crashing, 2)
        await cluster.run("revert app/shop --yes")
        await cluster.wait_for("the spec is back", lambda: shop(cluster).spec == good.spec)

        output = (await cluster.attempt("delete app shop")).output
        assert "claim shop-data is kept" in output and "claim shop-media is kept" in output
        await trio.sleep(10)
        assert (shop(cluster), names(cluster, "Deployment")) == (None, [])
        await cluster.run("revert app/shop --yes")
        assert (await settled(cluster)).spec.workers == good.spec.workers
        assert sorted(each.spec.type for each in operations_in(cluster.view)) == [RELEASE] * 3 + [REWIND]
        assert container().resources.limits["memory"] == "77Mi" and cluster.storage.read("shop-data") == ["ran"]


async def test_dollars_arrive_as_typed_through_every_entrance(tmp_path, autojump_clock):
    typed, stored = "pa$$word-$(FIRST)", "pa$$$word-$$(FIRST)"

    def container(kind, name):
        spec = cluster.view.stored(kind, "default", name).obj.spec
        spec = spec.job_template.spec if kind == "CronJob" else spec
        return (spec if kind == "Pod" else spec.template.spec).containers[0]

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1", f"-e 'FIRST={typed}'"))
        await cluster.run(f"set env app/shop 'SECOND={typed}'")
        await cluster.run(f"set env deploy/shop 'KUBECTL={typed}'")
        await cluster.run("rollout status app/shop")
        command = ["serve", typed]
        job = {"name": "report", "schedule": "@yearly", "command": command}
        await cluster.run(patch(env={"THIRD": typed}, workers=[{"name": "mail", "command": command}], cronJobs=[job]))
        await released(cluster)
        await cluster.run(f"create deployment queue --from app/shop --replicas 0 -- serve '{typed}'")
        await cluster.run(f"create cronjob tidy --from app/shop --schedule @yearly -- serve '{typed}'")
        await cluster.run(f"run once --from app/shop --env 'FOURTH={typed}' --command -- serve '{typed}'")

        variables = {each.name: each.value for each in container("Pod", "once").env}
        assert [variables[name] for name in ("SECOND", "THIRD", "FOURTH", "KUBECTL")] == [*[stored] * 3, typed]
        assert cluster.variables(cluster.view.stored("Deployment", "default", "mail").obj)["FIRST"] == typed
        for key in ("Deployment/mail", "Deployment/queue", "CronJob/report", "CronJob/tidy", "Pod/once"):
            assert container(*key.split("/")).command == ("serve", stored), key
        assert f"SECOND={typed}" in await cluster.run("set env app/shop --list")
        await cluster.wait_for("the spec follows", lambda: len(shop(cluster).spec.cron_jobs) == 2)
        spec = shop(cluster).spec
        assert {each.command for each in (*spec.workers, *spec.cron_jobs)} == {("serve", typed)}


async def test_too_many_workers_are_refused_with_the_limit(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1"))
        workers = [{"name": f"w{number}", "replicas": 0} for number in range(50)]
        assert "spec.workers: must have at most 49 items" in await cluster.fail(patch(workers=workers), 9)
        assert names(cluster, "Deployment") == ["shop"]


async def test_the_leader_acts_only_with_the_permissions_of_a_known_writer(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1"))
        await cluster.run(f"create role apps --verb get,patch,delete --resource {DEFINITION}")
        await cluster.run("create role deploy --verb get,update --resource deployments")
        await cluster.run("create rolebinding apps --role apps --user ann")
        for line in (patch(replicas=2), "delete app shop"):
            result = await cluster.attempt(f"{line} --as ann")
            assert result.exit_code and '"deployments"' in result.output
        await cluster.run("create rolebinding deploy --role deploy --user ann")
        await cluster.run("create rolebinding view --clusterrole view --user ann")
        refusal = await cluster.fail(f"{patch(cronJobs=[{'name': 'job', 'schedule': '@daily'}])} --as ann", 5)
        assert '"ann" cannot create resource "cronjobs"' in refusal
        await cluster.run(f"{patch(port=80)} --as ann")
        assert '"ann" cannot create resource "services"' in (await released(cluster, "Failed")).message

        with pytest.MonkeyPatch.context() as earlier_master:
            earlier_master.setattr(builtin, "admit_application", lambda request, obj: obj)
            await cluster.run(patch(replicas=3))
        assert "no valid seal" in (await released(cluster, "Failed")).message
        assert (shop(cluster).spec.replicas, served(cluster), names(cluster, "CronJob")) == (None, ["v1"], [])


@pytest.mark.slow
async def test_an_edit_and_a_deletion_survive_their_leader(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(f"wait crd/{DEFINITION} --for create")
        await cluster.run(f"wait crd/{DEFINITION} --for condition=Established")
        async with cluster.killing_leader_at(1):
            await cluster.apply(manifest(cluster.push("registry.test/shop:v1"), workers=[{"name": "mail"}]))
            await settled(cluster)
        assert len(operations_in(cluster.view)) == 1
        await cluster.run(patch(releaseCommand="sleep 200"))
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        async with cluster.killing_leader_at(1):
            await cluster.run("delete app shop --wait=false")
            await cluster.wait_for("nothing is left", lambda: not (shop(cluster) or cluster.pods()))
        assert sorted(each.status.phase for each in operations_in(cluster.view)) == ["Cancelled", "Succeeded"]
        assert cluster.kills == 2


@pytest.mark.slow
async def test_a_branch_with_host_names_and_a_database(tmp_path, autojump_clock):
    def prepare(cluster, monkeypatch):
        owners.append(Owner(cluster, Scenario(1, 1, ()), tmp_path, monkeypatch))

    def hosts():
        return [rule.host for each in cluster.view.list(Ingress) for rule in each.spec.rules]

    owners = []
    async with simulated_cluster(tmp_path, masters=1, prepare=prepare) as cluster:
        images = owners[0].images
        await cluster.run(f"database create postgres {DATABASE} --version 15 --storage-class disk")
        version = images.new_version("shop")
        source = {"git": {"url": images.commit(version, {"Dockerfile": dockerfile(version)})}}
        spec = {"hosts": ["a.test", "b.test"], "redirects": ["c.test"], "databases": {"DATABASE_URL": DATABASE}}
        await cluster.apply(manifest("", source=source, releaseCommand=RELEASE_COMMAND, **spec))
        assert (await released(cluster)).generation == 1 and hosts() == ["a.test", "b.test", "c.test"]
        assert (await settled(cluster)).generation == 1 and names(cluster, STORED_KIND) == ["shop"]

        result = await cluster.attempt(patch(hosts=["d.test", "c.test"], redirects=["b.test"]))
        assert "a.test will no longer be served" in result.output and (await released(cluster)).generation == 2
        app = await settled(cluster)
        assert (app.generation, app.status.urls) == (2, ("https://d.test", "https://c.test"))

        output = (await cluster.attempt("delete app shop")).output
        assert f"database {DATABASE} is kept" in output and "d.test is no longer served" in output
        await trio.sleep(10)
        assert (hosts(), all_sources(cluster.view), names(cluster, "Deployment")) == ([], (), [DATABASE])
        assert not any("tls" in each for each in names(cluster, "Secret"))
        await cluster.run("revert app/shop --yes")
        assert (await settled(cluster)).spec == app.spec

        await cluster.run("source remove shop")
        await cluster.wait_for("the source is an upload", lambda: shop(cluster).spec.source.upload)
        await cluster.run(patch(hosts=None, redirects=None))
        await released(cluster)
        assert hosts() == [] and (await settled(cluster)).status.version == app.status.version


async def test_the_advice_after_a_failed_edit_and_a_second_deploy_works(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        (file := tmp_path / "app.json").write_text(
            json.dumps(manifest(cluster.push("registry.test/shop:v1"), envFrom=["keys"]))
        )
        await cluster.wait_for(
            "the kind is defined", lambda: cluster.view.stored("CustomResourceDefinition", "", DEFINITION)
        )
        retry = re.search(r"orchestr8 (patch .*?}}')", await cluster.fail(f"apply -f {file} --wait", 3))[1]
        await cluster.run("create secret generic keys")
        await cluster.run(retry)
        await released(cluster)

        for line in ("scale app/shop --replicas 2", "set env app/shop MODE=wrong", "revert app/shop --yes"):
            await cluster.run(line)
            await cluster.run("rollout status app/shop")
            await released(cluster)
        assert (shop(cluster).spec.replicas, shop(cluster).spec.env) == (2, {})

        await cluster.run(f"set image deploy/shop shop={cluster.push('registry.test/shop:bad', 'exit 1')}")
        assert (await settled(cluster, "Degraded")).status.version == "shop:v1"
        await cluster.run("rollout undo app/shop")

        await cluster.run("delete app shop")
        await cluster.run(deploy(cluster, "v2", "--volume /data --storage-class local"))
        await cluster.run("delete pvc shop-data --wait=false")
        assert "orchestr8 revert pvc/shop-data" in (await settled(cluster, "Degraded")).status.remedy
        assert "deployment/shop: shop:v2 → shop:v1" in await cluster.run("revert app/shop --yes")
        await cluster.wait_for("the first application is back", lambda: served(cluster) == ["v1", "v1"])
