"""Variables and copied files reach the containers, but no viewer."""

from __future__ import annotations

import base64
import json

import trio

from orchestr8.api.core.configuration import Secret
from orchestr8.applications.objects import DeployOptions, application_objects
from orchestr8.master.access.identity import Identity
from orchestr8.master.applications.requester import RequesterApi
from tests.fakes.processes import Process
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.projects import CRASH, deploy

MARK = "hunter2"
PLACES = (
    *("env", "passed", "command", "entrypoint", "shell_check", "check", "start", "stop"),
    *("label", "content", "named", "job", "release"),
)


async def readable(cluster, namespace="default"):
    """Return every object that a viewer may list, and what the commands tell them about the application."""
    await cluster.attempt(f"create rolebinding max --clusterrole view --user max -n {namespace}")
    kinds = (await cluster.run("api-resources --namespaced=true --verbs list -o name")).split()
    lines = [f"get {kind} -o json --show-managed-fields" for kind in kinds]
    lines += [f"{verb} app/shop" for verb in ("describe", "why", "history", "rollout history", "rollout follow")]
    results = [await cluster.attempt(f"{line} -n {namespace} --as max") for line in (*lines, "history")]
    text = "".join(each.output for each in results)
    assert all(f'"kind": "{kind}"' in text for kind in ("Application", "ReplicaSet", "Event")), text
    stored = (each for kind in ("Operation.orchestr8.io", "ConfigMap") for each in cluster.view.stored_list(kind))
    return text + "".join(each.json.decode() for each in stored)


def record_processes(monkeypatch):
    def start(process, argv, env, *others, **named):
        started.append((list(argv), dict(env)))
        original(process, argv, env, *others, **named)

    started, original = [], Process.__init__
    monkeypatch.setattr(Process, "__init__", start)
    return started


def write_variables(directory, suffix=""):
    (directory / ".env").write_text("".join(f"{each.upper()}='{MARK}-{each}{suffix}'\n" for each in PLACES))


async def test_no_value_of_a_project_is_readable(tmp_path, autojump_clock, monkeypatch):
    started = record_processes(monkeypatch)
    write_variables(tmp_path)
    for name in ("web.env", "settings.ini", "app.conf"):
        (tmp_path / name).write_text(f"FILE={MARK}-{name}")
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        image = cluster.push("registry.test/shop:1")
        web = {
            "image": image,
            "environment": ["DATABASE_URL=db://$$$$:${ENV}@db", "PASSED", "PLAIN=visible"],
            "env_file": "web.env",
            "entrypoint": ["serve", "--key=$ENTRYPOINT"],
            "command": "--password '$COMMAND $$(x)' && echo $COMMAND",
            "healthcheck": {"test": ["CMD", "echo", "$CHECK"]},
            "post_start": [{"command": "echo $START"}],
            "pre_stop": [{"command": ["echo", "$STOP"]}],
            "labels": {"auth.users": "admin:$LABEL"},
            "volumes": ["./settings.ini:/settings.ini:ro"],
            "configs": ["file", "content", "named"],
        }
        db = {"image": image, "healthcheck": {"test": "echo $SHELL_CHECK"}, "deploy": {"labels": ["key=$LABEL"]}}
        job = {"image": image, "command": ["echo", "$JOB"], "restart": "no"}
        configs = {"file": {"file": "app.conf"}, "content": {"content": "$CONTENT"}, "named": {"environment": "NAMED"}}
        rest = {"configs": configs, "x-orchestr8": {"service": "web", "release_command": "true $RELEASE"}}
        line = deploy(tmp_path, {"web": web, "db": db, "job": job}, **rest)
        await cluster.run(line)
        await cluster.run("rollout restart deploy/web")
        await cluster.run("rollout status deploy/web")

        commands = [argv for argv, _ in started]
        server = ["serve", f"--key={MARK}-entrypoint", "--password", f"{MARK}-command $(x)"]
        variables = next(env for argv, env in started if argv == server)
        assert variables["DATABASE_URL"] == f"db://$$:{MARK}-env@db" and variables["PASSED"] == f"{MARK}-passed"
        assert all(["echo", f"{MARK}-{each}"] in commands for each in ("check", "start", "stop", "job"))
        assert ["true", f"{MARK}-release"] in commands
        assert any(env.get("HEALTHCHECK_COMMAND") == f"echo {MARK}-shell_check" for _, env in started)
        secrets = str([each.data for each in cluster.view.list(Secret, "default")])
        assert all(f"{MARK}-{each}" in secrets for each in (*PLACES, "web.env", "settings.ini", "app.conf"))

        write_variables(tmp_path, "-new")
        await cluster.run(line)
        await cluster.fail(deploy(tmp_path, {"web": web, "db": {"image": cluster.push("a.test/b:1", CRASH)}}, **rest))
        text = await readable(cluster)
        assert "visible" in text and MARK not in text and base64.b64encode(b"FILE=hunter").decode()[:12] not in text


async def test_a_value_moves_between_the_template_and_the_secret(tmp_path, autojump_clock, monkeypatch):
    async def run(line):
        await cluster.run(line)
        await cluster.run("rollout status deploy/web")
        return started[-1][1]["A"]

    def project(value, config):
        web = {"image": cluster.push("registry.test/shop:1"), "environment": {"A": value}, "configs": ["conf"]}
        return deploy(tmp_path, {"web": web}, configs={"conf": {"content": config}})

    started = record_processes(monkeypatch)
    write_variables(tmp_path)
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        assert await run(project("plain", "plain")) == "plain"
        assert await run(project("$ENV", "$ENV")) == f"{MARK}-env"
        assert await run("rollback app/shop --yes") == "plain"
        write_variables(tmp_path, "-2")
        assert await run(f"{project('$ENV', '$ENV')} --again") == f"{MARK}-env-2"
        write_variables(tmp_path, "-3")
        assert await run(project("$ENV", "$ENV")) == f"{MARK}-env-3"
        assert await run("rollback app/shop --yes") == f"{MARK}-env-2"
        assert await run("set env deploy/web A=edited") == "edited"
        assert await run(f"{project('$ENV', '$ENV')} --again") == f"{MARK}-env-3"
        assert "edited" not in await cluster.run("get deploy/web -o json --show-managed-fields")
        assert await run(project("plain", "plain")) == "plain"


async def test_values_of_the_option_e_are_hidden_and_have_revisions(tmp_path, autojump_clock, monkeypatch):
    async def run(line):
        await cluster.run(line)
        await cluster.run("rollout status deploy/shop")
        return [started[-1][1].get(name) for name in ("A", "DATABASE_URL")]

    started = record_processes(monkeypatch)
    (tmp_path / "file.env").write_text("A=file")
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        line = f"deploy --image {cluster.push('registry.test/shop:1')}"
        first = [f"{MARK}$(B)$$", f"{MARK}-1"]
        assert await run(f"{line} -e 'A={first[0]}' -e DATABASE_URL={first[1]}") == first
        count = len(started)
        assert await run(f"{line} -e DATABASE_URL={first[1]}") == first
        assert not [argv for argv, env in started[count:] if "A" in env], "an equal value restarts nothing"
        await trio.sleep(60)
        before = cluster.world.clock.now().isoformat()
        await trio.sleep(60)
        second = f"{line} -e DATABASE_URL={MARK}-2 --env-file {tmp_path}/file.env"
        assert await run(second) == [first[0], f"{MARK}-2"]
        assert await run("rollback app/shop --yes") == first
        assert await run("set env app/shop A-") == [None, first[1]]
        assert await run(f"rollback app/shop --at {before} --yes") == first
        assert MARK not in await readable(cluster)
        assert base64.b64encode(first[1].encode()).decode() in await cluster.run("export app/shop -n default")


async def test_the_next_release_hides_what_an_earlier_version_wrote(tmp_path, autojump_clock, monkeypatch):
    started = record_processes(monkeypatch)
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        image = cluster.push("registry.test/shop:1")
        (deployment,) = application_objects(DeployOptions(name="shop", image=image, env={"OLD": f"{MARK}$$"}))
        await RequesterApi(cluster.world.api()[0], Identity("admin", ("system:masters",)), "default").write(deployment)
        await cluster.run("rollout status deploy/shop")
        await cluster.run("set env app/shop SET=1")
        await trio.sleep(10)
        await cluster.patch("app shop", env={"DECLARED": "2"})
        await trio.sleep(60)
        await cluster.run(f"deploy --image {image}")
        assert {"OLD": f"{MARK}$$", "SET": "1", "DECLARED": "2"}.items() <= started[-1][1].items()
        await trio.sleep(10)
        shown = await cluster.run("get app/shop deploy/shop -o json")
        assert json.loads(shown)["items"][0]["spec"]["env"] == {"SET": "1", "DECLARED": "2"} and MARK not in shown
