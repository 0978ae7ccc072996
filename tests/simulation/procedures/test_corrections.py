"""A wrong port fails quickly, and a correction replaces a release that is failing to roll out."""

from __future__ import annotations

import json

import msgspec
import pytest
import trio

from orchestr8.api.application import API_VERSION
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.access.operation_requests import operations_in
from orchestr8.master.state.application_members import find_application
from orchestr8.util.listening_sockets import ListeningSocket
from orchestr8.worker.agent.host.base import ProbeFailed
from tests.simulation.combinations.images import dockerfile
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.scenario import Scenario
from tests.simulation.procedures import projects
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, running_commands, served, settled_spec


def listen(cluster, *ports, loopback=(), status=200):
    """Let every container listen on these ports from now on. Only /missing has the ``status``."""

    def respond(request):
        if request.port not in ports:
            raise ProbeFailed(f"dial tcp {request.host}:{request.port}: connection refused")
        return status if request.path == "/missing" else 200

    sockets = {*map(ListeningSocket, ports), *(ListeningSocket(each, True) for each in loopback)}
    for worker in cluster.world.workers.values():
        worker.host.http, worker.host.sockets = respond, lambda pid: sockets


def expose(cluster, *ports):
    for store in (each.runtime.images for each in cluster.world.workers.values()):
        for name, each in store.published.items():
            store.published[name] = each._replace(image=msgspec.structs.replace(each.image, ports=ports))


async def output_of(command):
    return " ".join((await command.result()).output.split())


def patch(**spec):
    return f"patch app shop --type merge -p '{json.dumps({'spec': spec})}'"


async def test_rollback_waits_for_the_port_of_a_slow_start_as_a_deploy_does(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        listen(cluster, 80)
        await cluster.run(deploy(cluster, "v1", "--port 80"))
        for line in (deploy(cluster, "v2"), "rollback app/shop --yes --wait"):
            listen(cluster)
            command = cluster.start(line)
            await trio.sleep(8)  # the time that the server takes to open its port
            listen(cluster, 80)
            printed = await output_of(command)
            assert "waiting for port 80" in printed and "refus" not in printed, printed
        assert served(cluster) == ["v1"]


async def test_wrong_port_fails_in_seconds_and_names_the_open_ones(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        listen(cluster, 3000, 9090, loopback=[5005])
        for version, port in (("v1", 80), ("v3", 8000)):
            started = trio.current_time()
            failed = await cluster.fail(deploy(cluster, version, f"--port {port}"))
            assert f"port {port} refuses connections from other pods" in failed and "deploy with --port 3000," in failed
            assert "listens on 3000, 9090, 127.0.0.1:5005" in failed and trio.current_time() - started < 20
            await cluster.run(deploy(cluster, "v2", "--port 3000"))
        assert "The previous release is still running" in failed and served(cluster) == ["v2"]


@pytest.mark.parametrize(
    ("first", "loopback", "exposed", "warning"),
    [
        ((), (), (), ""),
        ((9090, 5005), (), (), ""),
        ((), (27017,), (), ""),
        ((), (8000,), (), "listen on 0.0.0.0"),
        ((7000,), (), (7000, 8000), "Unless it is still starting"),
    ],
)
async def test_slow_starter_may_open_another_port_first(tmp_path, autojump_clock, first, loopback, exposed, warning):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        listen(cluster, *first, loopback=loopback)
        line = deploy(cluster, "v1", "--port 8000")
        expose(cluster, *exposed)
        client = cluster.start(line)
        await trio.sleep(90)
        listen(cluster, 8000)
        output = await output_of(client)
        assert served(cluster) == ["v1"] and (await client.result()).exit_code == 0
        assert warning in output and ("warning" in output) == bool(warning), output


@pytest.mark.parametrize("entrance", ["deploy", "edit", "rollback app/shop --yes", "rollout undo deploy/shop"])
async def test_correction_replaces_a_failing_release(tmp_path, autojump_clock, entrance):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        listen(cluster, 8000, status=404)
        await cluster.run(deploy(cluster, "v0", f"--port 8000 {VOLUME}"))
        await cluster.run(deploy(cluster, "v1"))
        await cluster.run(f"deploy --image {cluster.push('registry.test/blog:1')} --port 8000")
        neighbour, started = cluster.pods("blog-"), trio.current_time()
        failing = cluster.start(deploy(cluster, "v2", "--health-path /missing"))
        await cluster.run("deploy --image registry.test/blog:1")
        await trio.sleep(15)
        assert [each.status.is_failing for each in operations_in(cluster.view) if not each.is_finished] == [True]

        lines = {"deploy": deploy(cluster, "v2", "--health-path /"), "edit": patch(healthPath="/")}
        await cluster.run(lines.get(entrance, entrance))
        await settled_spec(cluster)
        assert served(cluster) == ["v2" if entrance in lines else "v1"] and trio.current_time() - started < 45
        assert ("was replaced by" if entrance in lines else "was cancelled") in await output_of(failing)
        assert cluster.pods("blog-") == neighbour


@pytest.mark.parametrize("fault", ["loopback", "port", "crash"])
async def test_correction_of_a_first_release_does_not_wait_for_its_broken_pod(tmp_path, autojump_clock, fault):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        listen(cluster, *[3000] * (fault == "port"), loopback=[8000] * (fault == "loopback"))
        image = {"script": "exit 3"} if fault == "crash" else {}
        first = cluster.start(deploy(cluster, "v1", "--port 8000", **image))
        await trio.sleep(5)
        second = cluster.start(deploy(cluster, "v2", "--port 8080"))
        assert (await first.result()).exit_code
        listen(cluster, 8080)
        started, result = trio.current_time(), await second.result()
        assert result.exit_code == 0 and "Waiting for operation" in result.output, result.output
        assert trio.current_time() - started < 15


async def test_correction_waits_for_the_release_command_but_not_for_a_silent_pod(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        listen(cluster)
        first = cluster.start(deploy(cluster, "v1", f"--port 80 {VOLUME} --release-command 'sleep 100; echo done'"))
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        started = trio.current_time()
        cluster.start(deploy(cluster, "v2", "--port 8000"))
        output = await output_of(first)
        assert "| done" in output and "listens on no port. The release was replaced by" in output
        assert trio.current_time() - started < 140


async def test_pod_that_may_migrate_as_it_starts_is_not_replaced(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        listen(cluster, 8000)
        await cluster.run(deploy(cluster, "v1", f"--port 8000 {VOLUME}"))
        listen(cluster)
        first = cluster.start(deploy(cluster, "v2"))
        await trio.sleep(10)
        second = cluster.start(deploy(cluster, "v3"))
        await trio.sleep(150)
        assert "would overwrite the rollback" in await cluster.fail("rollout undo deploy/shop", 4)
        listen(cluster, 8000)
        assert "may be migrating its data" in await output_of(first)
        assert [(await each.result()).exit_code for each in (first, second)] == [0, 0]


async def test_job_of_a_project_is_not_interrupted(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        image, started = cluster.push("registry.test/shop:v1"), trio.current_time()
        web = {"image": image, "healthcheck": {"test": "false", "start_period": "15m"}}
        job = {"image": image, "command": ["sh", "-c", "sleep 60"], "restart": "no"}
        needs = {"a": {"condition": "service_healthy"}, "migrate": {"condition": "service_completed_successfully"}}
        after = {"image": image, "depends_on": needs}
        first = cluster.start(projects.deploy(tmp_path, {"a": web, "migrate": job, "work": after}))
        await cluster.wait_for("the job runs", lambda: cluster.pods("migrate-"))
        cluster.start(projects.deploy(tmp_path, {"a": {"image": image}}))
        output = await output_of(first)
        assert "was replaced by" in output and cluster.view.get(Job, "default", "migrate").status.succeeded
        assert trio.current_time() - started < 80


def manifest(image, **spec):
    spec = {"source": {"image": image}, **spec}
    return {"apiVersion": API_VERSION, "kind": "Application", "metadata": {"name": "shop"}, "spec": spec}


async def test_missing_database_or_secret_is_refused_unless_the_manifest_has_it(tmp_path, autojump_clock):
    def secret(name):
        return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"DATABASE_URL": "x"}}

    async def failure():
        def find():
            app = find_application(cluster.view, "default", "shop")
            return not app.has_new_spec and app.status.current_release.phase == "Failed" and app.status.current_release

        return (await cluster.wait_for("the release fails", find)).message

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        image = cluster.push("registry.test/shop:v1")
        await cluster.apply(manifest(image, databases={"DATABASE_URL": "db"}, envFrom=["keys"]))
        await trio.sleep(20)
        assert not cluster.view.list(Deployment, "default")
        await cluster.apply(secret("keys"), secret("db"))
        await settled_spec(cluster)
        pods = cluster.pods("shop-")

        await cluster.run(patch(databases={"DATABASE_URL": "typo"}))
        assert await failure() == "there is no database typo in namespace default"
        assert "secret typo does not exist" in await cluster.fail(deploy(cluster, "v2", "--env-from typo"), 3)
        await cluster.run("delete secret db")
        assert "there is no database db" in await cluster.fail(deploy(cluster, "v2"), 3)
        assert cluster.pods("shop-") == pods and not any(
            each.status.committed for each in operations_in(cluster.view) if each.status.error
        )


async def test_proxies_cannot_get_a_port_that_is_in_use(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        for field, port in (("httpPort", 443), ("httpsPort", 6443), ("httpPort", 22), ("httpPort", 8080)):
            change = json.dumps({"spec": {"ingress": {field: port}}})
            result = await cluster.attempt(f"patch clustersettings cluster --type merge -p '{change}'")
            assert (f"spec.ingress.{field}" in result.output) == bool(result.exit_code) == (port != 8080)


@pytest.mark.parametrize("editor", ["", "--as ann --as-group system:masters"])
async def test_edits_keep_only_their_own_user_s_secret_variables_of_a_failed_first_release(
    tmp_path, autojump_clock, editor
):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        (env_file := tmp_path / ".env").write_text("TOKEN=hidden\n")
        await cluster.fail(deploy(cluster, "v1", f"--env-file {env_file} --release-command 'exit 1'"))
        for version, command in (("v2", "exit 2"), ("v3", "echo [$TOKEN$VERSION]")):
            source = {"image": cluster.push(f"registry.test/shop:{version}")}
            await cluster.run(f"{patch(source=source, releaseCommand=command)} {editor}")
            await trio.sleep(20)
        await settled_spec(cluster)
        assert ("[]" if editor else "[hiddenv1]") in (await cluster.attempt("rollout follow app/shop")).output


async def test_edit_keeps_the_secret_variables_of_a_branch_that_was_never_released(tmp_path, autojump_clock):
    owners = []

    def prepare(cluster, monkeypatch):
        owners.append(Owner(cluster, Scenario(1, 1, ()), tmp_path, monkeypatch))

    async with simulated_cluster(tmp_path, masters=1, prepare=prepare) as cluster:
        (env_file := tmp_path / ".env").write_text("TOKEN=hidden\n")
        version = owners[0].images.new_version("shop")
        url = owners[0].images.commit(version, {"Dockerfile": dockerfile(version)})
        await cluster.fail(f"deploy {url} --env-file {env_file} --release-command wrong --timeout 20s", 7)
        await cluster.run(patch(releaseCommand=None))
        await settled_spec(cluster)
        assert [each.spec.env["TOKEN"] for each in owners[0].programs.listeners()] == ["hidden"]
