"""`compose up` and `deploy` with services that exit or are unhealthy, and after edits."""

from __future__ import annotations

import json

import trio

from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.master.access.operation_requests import operations_in
from tests.fakes.processes import Process
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.support.compose import edits


def write_project(directory, text):
    """Return the command for the project "shop"."""
    (directory / "compose.yaml").write_text(text)
    return f"compose -p shop -f {directory}/compose.yaml"


async def test_service_that_has_finished_stays_finished(tmp_path, autojump_clock):
    def pods(service):
        return [each.metadata.name for each in cluster.pods(service, "shop")]

    def recorded():
        sets = cluster.view.list(ReplicaSet, "shop")
        return [each.metadata.annotations.get("orchestr8.io/completed-pods") for each in sets]

    async with simulated_cluster(tmp_path) as cluster:
        base = {"image": cluster.push("registry.test/busybox:1"), "volumes": ["data:/data"]}
        seed = {"command": "sh -c 'echo first customer >> /data/rows; sleep 2'", "depends_on": ["store"]}
        services = {"store": base | {"restart": "unless-stopped"}, "seed": base | seed}
        compose = write_project(tmp_path, json.dumps({"services": services, "volumes": {"data": None}}))
        await cluster.run(f"{compose} up")
        (pod,), store = pods("seed"), pods("store")
        await cluster.wait_for("the completion is recorded", lambda: pod in recorded())
        assert "Exited (0)" in await cluster.run(f"{compose} ps seed")
        await cluster.run(f"delete pod {pod} -n shop")
        assert "seed has finished" in await cluster.run(f"{compose} up")
        assert pods("seed") == [] and cluster.storage.read("data", "shop") == ["first customer"]
        await cluster.run(f"{compose} up --force-recreate seed")
        await cluster.wait_for("it runs once more", lambda: len(cluster.storage.read("data", "shop")) == 2)
        assert pods("store") == store


async def test_up_suggests_restart_no_for_a_service_that_exits(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        compose = write_project(tmp_path, "services: {once: {image: web, command: 'true', restart: always}}")
        await cluster.attempt(f"{compose} up")  # the service is briefly ready while it runs, so this may succeed
        assert '`restart: "no"`' in await cluster.fail(f"{compose} up")


async def test_random_edits_end_as_a_fresh_start_would_with_the_data_kept(tmp_path, autojump_clock):
    async def state():
        """Return the objects, without the configs that only earlier revisions use."""
        found = json.loads(await cluster.run(f"get {','.join(edits.KINDS).lower()} -n shop -o json"))["items"]
        specs = str([each.get("spec") for each in found])
        return edits.comparable(
            each for each in found if each["kind"] != "ConfigMap" or each["metadata"]["name"] in specs
        )

    def data():
        """Return what `db` has in each of its mounts."""
        (pod,) = cluster.pods("db-", "shop")
        claims = {each.name: each.persistent_volume_claim for each in pod.spec.volumes}
        mounts = {each.mount_path: claims[each.name] for each in pod.spec.containers[0].volume_mounts}
        return [cluster.storage.read(mounts[path].claim_name, "shop") for path in ("/files", "/data")]

    async with simulated_cluster(tmp_path) as cluster:
        image = cluster.push("registry.test/store:1", volumes=("/data",))
        first, *later = edits.versions(seed=3, count=4, image=image)
        writer = json.loads(first)
        writer["services"]["db"]["command"] = ["sh", "-c", "echo named >> /files/a; echo declared >> /data/b; serve"]
        compose = write_project(tmp_path, json.dumps(writer))
        await cluster.run(f"{compose} up")
        for text in later:
            await cluster.run(f"{write_project(tmp_path, text)} up --remove-orphans")
            assert data() == [["named"], ["declared"]]
        edited = await state()
        await cluster.run(f"{compose} down")
        assert await state() == {} and "motd" not in await cluster.run("get configmaps -n shop -o json")
        await cluster.run(f"{compose} up")
        assert edited and await state() == edited and data() == [["named"], ["declared"]]


def deploy_service(directory, name, **keys):
    """Return the command for a project with the one service "web"."""
    write_project(directory, json.dumps({"services": {"web": {"image": "web", **keys}}}))
    return f"deploy {directory} --name {name}"


async def test_a_deployed_service_must_keep_running_or_succeed(tmp_path, autojump_clock, monkeypatch):
    def start(process, argv, *others, **named):
        """Run the next script at each start of the service. The last one is repeated."""
        if "scripted" in argv:
            argv = ["sh", "-c", attempts.pop(0) if attempts[1:] else attempts[0]]
        original(process, argv, *others, **named)

    def deploy(name, *scripts, **keys):
        attempts[:] = scripts
        return deploy_service(tmp_path, name, command="scripted", **keys)

    attempts, original = [], Process.__init__
    monkeypatch.setattr(Process, "__init__", start)
    checked = {"healthcheck": {"test": ["CMD", "true"]}}
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy("succeeds", "sleep 1"))
        for name, keys in (("recovers", {}), ("recovers-checked", checked)):
            await cluster.run(deploy(name, "exit 3", SERVER, **keys))
            assert [each.status.container_statuses[0].restart_count for each in cluster.pods("web", name)] == [1]
        for _ in range(2):  # the second release changes nothing, but retries the pod
            assert "code 3" in await cluster.fail(deploy("late", "sleep 2; exit 3"))
        assert "code 3" in await cluster.fail(deploy("checked", "exit 3", **checked))
        timed_out = await cluster.fail(f"{deploy('hurried', 'exit 3')} --timeout 8s", exit_code=7)
        assert "code 3" in timed_out.partition("error:")[2]


async def test_a_template_gets_time_for_its_first_migration(tmp_path, autojump_clock):
    service = {"image": "web", "command": "serve", "healthcheck": {"test": ["CMD", "false"], "interval": "5s"}}
    (tmp_path / "compose.yaml").write_text(json.dumps({"x-coolify": True, "services": {"web": service}}))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        started = trio.current_time()
        assert "failed its health check" in await cluster.fail(f"deploy {tmp_path} --name shop")
        assert 180 <= trio.current_time() - started < 195


async def test_only_a_new_pod_is_unhealthy_and_only_after_its_start_period_and_retries(tmp_path, autojump_clock):
    check = {"test": ["CMD", "false"], "interval": "5s", "retries": 2, "start_period": "30s"}
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        deploy, started = deploy_service(tmp_path, "shop", command="serve", healthcheck=check), trio.current_time()
        assert "failed its health check" in await cluster.fail(deploy)
        assert 40 <= trio.current_time() - started < 55
        await cluster.fail(f"{deploy} --timeout 50s", exit_code=7)


async def test_down_cancels_the_running_and_the_waiting_release(tmp_path, autojump_clock):
    def unfinished():
        return [each for each in operations_in(cluster.view) if not each.is_finished]

    async def up():
        assert "was cancelled" in await cluster.fail(f"{compose} up", exit_code=4)

    async with simulated_cluster(tmp_path, masters=1) as cluster:
        image, waits = cluster.push("registry.test/app:1"), {"setup": {"condition": "service_completed_successfully"}}
        services = {"setup": {"image": image}, "web": {"image": image, "depends_on": waits}}
        compose = write_project(tmp_path, json.dumps({"services": services}))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(up)
            await cluster.wait_for("the job runs", lambda: cluster.pods("setup", "shop"))
            nursery.start_soon(up)
            await cluster.wait_for("a second release waits", lambda: len(unfinished()) == 2)
            await cluster.fail(f"{compose} down stup", exit_code=3)
            await cluster.run(f"{compose} down --dry-run")
            assert [each.spec.cancel for each in unfinished()] == [False, False]
            await cluster.run(f"{compose} down")
            assert not unfinished() and not cluster.pods("", "shop")
        assert await cluster.run("get deploy,jobs,services -n shop -o name") == ""
