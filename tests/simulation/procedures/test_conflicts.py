"""Operations that wait for each other, and the direct edits that they refuse."""

from __future__ import annotations

import json
import re

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage import volume as storage
from orchestr8.master.access.operation_requests import unfinished_requests
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, running_commands, served

CLAIM = "shop-data"


def migration(seconds):
    return f"--release-command 'echo $VERSION >> /data/log; sleep {seconds}'"


async def until_step(cluster, type_, words):
    def find():
        return [
            each for each in unfinished_requests(cluster.view) if each.spec.type == type_ and words in each.status.step
        ]

    return (await cluster.wait_for(f"a {type_} shows '{words}'", find))[0]


async def succeeded(client):
    result = await client.result()
    assert result.exit_code == 0, result.output
    return result.output


def nodes_of_shop(cluster):
    """Return the node of the volume, and the other one."""
    node = storage.node_of(cluster.storage.volume(CLAIM))
    return node, *(cluster.world.workers.keys() - {node})


def cordoned(cluster):
    return [each.metadata.name for each in cluster.view.list(Node) if each.spec.unschedulable]


async def test_move_restore_and_release_wait_for_a_release_in_their_order(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", f"{VOLUME} {migration(0)}"))
        await cluster.run(f"annotate pvc/{CLAIM} orchestr8.io/backup=false")
        await cluster.set_backup_target()
        await cluster.run(f"volume backup {CLAIM}")
        _, target = nodes_of_shop(cluster)
        first = cluster.start(deploy(cluster, "v2", migration(40)))
        release = await until_step(cluster, "Release", "running the release command")
        move = cluster.start(f"volume move {CLAIM} --to {target} --stop-pods")
        await until_step(cluster, "Move", f"waiting for operation {release.name}")
        restore = cluster.start(f"volume restore {CLAIM} --from latest --yes")
        await until_step(cluster, "Restore", "waiting for operation")
        last = cluster.start(deploy(cluster, "v3", f"{migration(0)} --timeout 20s"))
        await until_step(cluster, "Release", "waiting for operation")
        await cluster.kill_leader()
        await cluster.restart_masters()

        assert f"orchestr8 rollout cancel {release.name}" in await succeeded(move)
        for client in (first, restore, last):
            await succeeded(client)
        assert (served(cluster), cluster.storage.read(CLAIM)) == (["v3"], ["v1", "v3"])
        assert nodes_of_shop(cluster)[0] == target, "the restore has undone the move"


async def test_drain_waits_for_a_release_command_without_delaying_other_namespaces(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        node, other = nodes_of_shop(cluster)
        await cluster.run(f"cordon {other}")  # every release now needs the same node
        await cluster.run("create namespace blog")
        hung = cluster.start(deploy(cluster, "v2", f"{migration(9999)} --timeout 3h"))
        release = await until_step(cluster, "Release", "running the release command")
        assert f"timed out waiting for operation {release.name}" in await cluster.fail(f"drain {node} --timeout 5s", 7)

        drain = cluster.start(f"drain {node}")
        await until_step(cluster, "Drain", release.name)
        assert "Waiting" not in await succeeded(cluster.start(deploy(cluster, "b1", "-n blog")))
        assert cordoned(cluster) == [other] and running_commands(cluster)
        await cluster.run(f"rollout cancel {release.name}")
        assert "The previous release is running again" in (await hung.result()).output
        assert f"node/{node} drained" in await succeeded(drain)


async def test_edits_that_would_break_a_release_are_refused(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run("create secret generic db --from-literal URL=1")
        await cluster.run(deploy(cluster, "v1", f"{VOLUME} --env-from db"))
        await cluster.run(f"create deployment db --image {cluster.push('registry.test/db:1')}")
        await cluster.run("label deploy/db orchestr8.io/database=db")
        node, other = nodes_of_shop(cluster)
        client = cluster.start(deploy(cluster, "v2", migration(60)))
        release = await until_step(cluster, "Release", "running the release command")
        edited = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"}, "spec": {"replicas": 0}}
        (manifest := tmp_path / "db.json").write_text(json.dumps(edited))
        for line in (
            f"apply -f {manifest}",
            "scale deploy/shop --replicas 1",
            "delete deploy/shop",
            f"delete pvc/{CLAIM} --wait=false",
            f"cordon {node}",
            "set env deploy/db A=b",
            "scale deploy/db --replicas 0",
        ):
            advice = re.findall(rf"rollout (\w+) {release.name}", await cluster.fail(line, 4))
            assert advice == ["follow", "cancel"], line
        for line in (
            "label deploy/shop a=b",
            "scale deploy/db --replicas 2",
            f"cordon {other}",
            f"whatif drain {node}",
        ):
            assert "would break" not in (await cluster.attempt(line)).output
        await succeeded(client)
        await cluster.run("set env deploy/db A=b")
