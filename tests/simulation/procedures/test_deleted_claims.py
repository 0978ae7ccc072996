"""A deleted claim is reported and never silently replaced, and `revert` and `deploy` bring its data back."""

from __future__ import annotations

import json

from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.workloads.replicas import Deployment
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import Query, Request
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.support.apiserver.local_api import ADMIN
from tests.support.problems.advice import fixes, workload

COUNTS_STARTS = f"echo start >> /data/starts; {SERVER}"


def claim(name):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "16Mi"}}}
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


async def trashed(cluster):
    return [each["entry"]["id"] for each in json.loads(await cluster.run("volume list --deleted -o json"))["items"]]


@fixes("ClaimTerminating", "ClaimDeleted")
async def test_deleted_claim_is_reported_and_never_replaced_silently(tmp_path, autojump_clock):
    async def output_of(line):
        return " ".join((await cluster.attempt(line)).output.split())

    def claim_problems(problems):
        return [each for each in problems if each["hurts"].endswith("claim default/db-data")]

    async def follow(problem):
        await cluster.shell(f"{problem['remedy'].partition('  # ')[0]} --yes")
        assert not claim_problems(await cluster.problems())

    async def lose_claim():
        await cluster.run("delete pvc db-data --wait=false")
        await cluster.run(f"delete pod {cluster.pods()[0].metadata.name}")
        (problem,) = await cluster.until(lambda found: "trash-" in str(found) and claim_problems(found))
        (entry,) = await trashed(cluster)
        assert entry in problem["cause"]
        return problem, entry

    async with simulated_cluster(tmp_path) as cluster:
        image = cluster.push("registry.test/db:1", COUNTS_STARTS)
        deploy = f"deploy --image {image} --volume /data:32Mi --storage-class local"
        await cluster.run(deploy)
        (first,), precious = cluster.pods(), cluster.storage.lines("db-data")
        await cluster.run("delete pvc db-data --wait=false")
        (problem,) = await cluster.until(claim_problems)
        assert "deleted while in use" in await output_of("why pvc/db-data")
        assert "Terminating" in await cluster.run("volume list")
        for options, is_listed in (("-n default", True), ("-n kube-system", False), ("-n kube-system -A", True)):
            assert ("db-data" in await cluster.run(f"volume list {options}")) == is_listed
        assert "revert pvc/db-data" in await cluster.fail(deploy, 4)
        await follow(problem)
        assert [each.metadata.uid for each in cluster.pods()] == [first.metadata.uid]
        assert not cluster.view.get(PersistentVolumeClaim, "default", "db-data").metadata.deletion_timestamp

        problem, entry = await lose_claim()
        assert entry in await cluster.run("volume list --deleted -n default")
        assert entry not in await cluster.run("volume list --deleted -n kube-system")
        (waiting,) = cluster.pods()
        for target in ("pvc/db-data", waiting.metadata.name, "deploy/db"):
            assert entry in await output_of(f"why {target}")
        await follow(problem)
        await cluster.run("rollout status deploy/db")
        assert cluster.storage.lines("db-data")[:-1] == precious != []

        _, entry = await lose_claim()
        (tmp_path / "claim.json").write_text(json.dumps(claim("db-data")))
        assert f"--from {entry}" in await output_of(f"apply -f {tmp_path}/claim.json --dry-run")


async def test_compose_project_gets_its_deleted_volume_back(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        service = {"image": cluster.push("registry.test/web:1", COUNTS_STARTS), "volumes": ["site:/data"]}
        (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"web": service}, "volumes": {"site": {}}}))
        deploy = f"deploy {tmp_path} --name=shop -n default"
        await cluster.run(deploy)
        await cluster.run("delete deploy/web pvc/site")
        assert "--deleted-data restore" in await cluster.fail(deploy, 2)
        assert not cluster.view.list(PersistentVolumeClaim) and not cluster.view.list(Deployment)
        await cluster.run(f"{deploy} --deleted-data=restore")
        assert cluster.storage.read("site") == ["start", "start"]


async def test_compose_up_starts_beside_deleted_data_only_after_down_v(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        service = {"image": cluster.push("registry.test/web:1", COUNTS_STARTS), "volumes": ["site:/data"]}
        (tmp_path / "compose.yaml").write_text(json.dumps({"services": {"web": service}, "volumes": {"site": {}}}))
        compose = f"compose -f {tmp_path}/compose.yaml -p shop -n default"
        await cluster.run(f"{compose} up")
        await cluster.run(f"{compose} down -v")
        await cluster.run(f"{compose} up")
        await cluster.run(f"{compose} up --force-recreate")
        assert cluster.storage.read("site") == ["start", "start"]

        await cluster.run("delete deploy/web pvc/site")
        assert "--deleted-data restore" in await cluster.fail(f"{compose} up", 2)
        assert not cluster.view.list(PersistentVolumeClaim) and not cluster.view.list(Deployment)
        await cluster.run(f"{compose} up --deleted-data restore")
        assert cluster.storage.read("site") == ["start"] * 3

        await cluster.run(f"{compose} down -v")
        await cluster.run("revert pvc/site --yes")
        await cluster.run("delete pvc/site")
        assert "--deleted-data restore" in await cluster.fail(f"{compose} up", 2)
        await cluster.run(f"{compose} up --deleted-data ignore")
        assert cluster.storage.read("site") == ["start"]


async def test_deploy_does_not_start_empty_while_the_trash_with_its_data_is_unreachable(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        deploy = f"deploy --image {cluster.push('registry.test/db:1', COUNTS_STARTS)} --volume /data:32Mi"
        await cluster.run(deploy)
        node = cluster.pods()[0].spec.node_name
        await cluster.run("delete deploy/db pvc/db-data")
        await cluster.until(lambda _: not cluster.view.list(PersistentVolume))
        await cluster.world.workers[node].lose_power()
        assert f"cannot read the trash of {node}" in await cluster.fail(deploy)
        assert not cluster.view.list(PersistentVolumeClaim)
        await cluster.run(f"{deploy} --name neighbour")


async def test_revert_restores_every_claim_although_its_pod_is_already_waiting(tmp_path, autojump_clock):
    """The leader creates all volumes before it fills them, so the pod reaches the node before the last one is back."""
    names = [f"data-{number}" for number in range(4)]
    script = "; ".join([*(f"echo {name} >> /{name}/name" for name in names), SERVER])
    volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in names]
    objects = [*map(claim, names), workload("Pod", "db", volumes, command=["sh", "-c", script], volumeMounts=mounts)]
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run("create namespace shop")
        await cluster.run("apply -n shop --wait -f -", "\n---\n".join(map(json.dumps, objects)))
        await cluster.run("delete namespace shop")
        await cluster.wait_for("all data is in the trash", lambda: len(cluster.storage.trashed_lines()) == len(names))
        await cluster.run("revert namespace/shop --yes")
        await cluster.run("wait pod/db -n shop --for condition=Ready")
        assert [cluster.storage.read(name, "shop") for name in names] == [[name, name] for name in names]


async def test_revert_of_a_namespace_brings_back_its_git_source(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run("create namespace shop")
        body = b'{"url": "https://git.example.org/web.git"}'
        request = Request("PUT", "/orchestr8/v1/sources/shop/web", Query.parse(""), {}, body, ADMIN)
        await ApiHandler(cluster.world.api()[0]).handle(request)
        await cluster.run("delete namespace shop")
        assert "source/web" in await cluster.run("revert namespace/shop --yes")
        assert "git.example.org/web" in await cluster.run("source list -n shop")
