"""Bind mounts of Compose projects: their node, their backups, and who may reach a node's directory through them."""

from __future__ import annotations

import json

import trio

from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import node_of
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.projects import deploy

CLAIM, PATH = "shop-srv-shop-dir", "/srv/shop"


def service(cluster, source: str, line: str = "started") -> dict:
    script = f"sh -c 'echo {line} >> /data/rows; sleep 99999'"
    return {"image": cluster.push("registry.test/busybox:1"), "command": script, "volumes": [f"{source}:/data"]}


async def running_on(cluster, prefix: str = "db") -> str:
    def nodes():
        return [each.spec.node_name for each in cluster.pods(prefix) if each.status.phase == "Running"]

    return (await cluster.wait_for(f"{prefix} runs", nodes))[0]


def claim_for(name: str, path: str) -> dict:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    metadata = {"name": name, "annotations": {"orchestr8.io/host-directory": path}}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": metadata,
        "spec": spec | {"storageClassName": "host-directory"},
    }


def pod_with(cluster, claim: str, path: str = "") -> dict:
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    volumes += [{"name": "proof", "hostPath": {"path": path}}] if path else []
    spec = {"containers": [{"name": "main", "image": cluster.push("registry.test/web:1")}], "volumes": volumes}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": claim}, "spec": spec}


async def test_service_waits_for_its_directory_and_follows_its_restore(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.set_backup_target()
        (neighbour := tmp_path / "wiki").mkdir()
        (neighbour / "compose.yaml").write_text(json.dumps({"services": {"wiki": service(cluster, "./data", "page")}}))
        await cluster.run(f"deploy {neighbour} -n default")
        command = deploy(tmp_path, {"db": service(cluster, PATH), "app": service(cluster, "./data", "upload")})
        await cluster.run(command)
        assert cluster.storage.read("shop-data-dir") == ["upload"] and cluster.storage.read("wiki-data-dir") == ["page"]
        first = await running_on(cluster)
        (other,) = {"w1", "w2"} - {first}
        await cluster.run(f"volume backup {CLAIM}")

        await cluster.run(f"cordon {first}")
        assert "its volume is on a cordoned node" in await cluster.fail("rollout restart deploy/db", 4)
        await cluster.run(f"delete pod {cluster.pods('db')[0].metadata.name}")
        await trio.sleep(60)
        assert [each.spec.node_name for each in cluster.pods("db")] == [None]
        await cluster.run(f"volume restore {CLAIM} --from latest --to {other} --yes")
        assert await running_on(cluster) == other and cluster.storage.volume(CLAIM).spec.local.path == PATH
        await cluster.run(f"uncordon {first}")
        await cluster.run(command)
        assert cluster.storage.read(CLAIM) == ["started"] * 2 and await running_on(cluster) == other

        assert f"{PATH} on node {other} keeps the old files" in " ".join(
            (await cluster.attempt(f"volume move {CLAIM} --class disk --stop-pods")).output.split()
        )
        await cluster.run(command)
        assert "hostPath" not in await cluster.run("get deploy/db -o json")
        assert cluster.storage.read(CLAIM)[:3] == ["started"] * 3
        assert "cannot move to the class" in await cluster.fail(f"volume move {CLAIM} --class host-directory")
        await cluster.run("compose down -v -p shop -n default")
        assert cluster.storage.read("shop-data-dir")[0] == "upload"


async def test_claim_reaches_no_further_than_a_host_path_pod(tmp_path, autojump_clock):
    async def phase(name: str, path: str, listed: str) -> str:
        await cluster.apply(claim_for(name, path))
        await cluster.apply(pod_with(cluster, name, listed))
        await trio.sleep(30)
        return cluster.view.get(PersistentVolumeClaim, "default", name).status.phase

    async with simulated_cluster(tmp_path) as cluster:
        await cluster.set_backup_target()
        assert await phase("alone", "/srv/a", "") == "Pending"
        assert await phase("other", "/srv/a", "/srv/b") == "Pending"
        assert await phase("system", "/etc/ssh", "/etc/ssh") == "Pending"
        assert await phase("allowed", "/srv/a", "/srv/a") == "Bound"
        await cluster.run("volume backup allowed")

        assert await phase("inner", "/srv/a/b", "/srv/a/b") == "Bound"
        node = node_of(cluster.storage.volume("inner"))
        shared = await cluster.fail(f"volume restore allowed --from latest --to {node} --yes")
        assert "also has the files of another claim, inner -n default" in shared

        await cluster.run("delete pod allowed")
        await cluster.run("label namespace default pod-security.kubernetes.io/enforce=baseline")
        refused = await cluster.attempt("apply -f -", json.dumps(pod_with(cluster, "allowed")))
        assert "level baseline of namespace default forbids /srv/a" in " ".join(refused.output.split())
        for line in ("backup allowed", f"backup allowed -o {tmp_path}/a.tar", "restore allowed --from latest --yes"):
            assert "forbids /srv/a" in " ".join((await cluster.attempt(f"volume {line}")).output.split())


async def test_rewind_does_not_separate_the_claims_of_a_pod(tmp_path, autojump_clock):
    """After a move, the snapshots of the volume are in the first node's trash, and the directory has only backups."""
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.set_backup_target()
        for line in ("first", "second"):
            both = service(cluster, "./data", line) | {"volumes": ["./data:/data", f"{PATH}:/files"]}
            await cluster.run(deploy(tmp_path, {"db": both}))
            if line == "first":
                await cluster.run(f"volume backup {CLAIM}")
        await trio.sleep(2)
        at, (second,) = cluster.world.clock.now().isoformat(), {"w1", "w2"} - {await running_on(cluster)}
        await trio.sleep(2)
        await cluster.run(f"volume move {CLAIM} --to {second} --stop-pods")
        await cluster.run(f"rollback app/shop --at {at} --yes")
        assert await running_on(cluster) == second and cluster.storage.read("shop-data-dir")[0] == "first"


async def test_second_copy_of_a_project_does_not_start_on_its_directory(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        deploy(tmp_path, {"db": service(cluster, "./data")})
        up = f"compose -p shop -f {tmp_path}/compose.yaml up --bind-node w1"
        await cluster.run(f"{up} -n default")
        refusal = " ".join((await cluster.fail(up, 4)).split())
        assert "project shop in namespace default already runs with" in refusal and not cluster.pods("db", "shop")
        await cluster.run(f"{up} -n default")
        await cluster.run("compose down -p shop -n default")
        await cluster.run(up)
