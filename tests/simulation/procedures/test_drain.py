"""A drain that waits for a disruption budget, or whose leader is killed. test_maintenance.py in advice/ has reboots."""

from __future__ import annotations

from orchestr8.api.cluster.node import Node
from orchestr8.master.access.operation_requests import operations_in
from tests.simulation.procedures.harness import simulated_cluster


async def start_web(cluster, replicas):
    await cluster.run(f"create deployment web --image {cluster.push('registry.test/web:1')} --replicas {replicas}")
    await cluster.run("rollout status deploy/web")


async def test_blocked_drain_continues_under_a_new_leader(tmp_path, autojump_clock):
    def is_blocked():
        return any("disruption budget web" in each.status.step for each in operations_in(cluster.view))

    async with simulated_cluster(tmp_path) as cluster:
        await start_web(cluster, 1)
        await cluster.run("create poddisruptionbudget web --selector=app=web --min-available=1")
        (pod,) = cluster.pods()
        node, name = pod.spec.node_name, pod.metadata.name
        drain = cluster.start(f"drain {node} --pod-selector=app=web")
        await cluster.wait_for("the budget blocks the drain", is_blocked)
        await cluster.run("master transfer-leadership")
        await cluster.run("delete poddisruptionbudget web")
        result = await drain.result()
        assert result.exit_code == 0 and result.stdout.endswith(f"pod/{name} evicted\nnode/{node} drained\n")
        await cluster.run("rollout status deploy/web")
        assert [each.spec.node_name != node for each in cluster.pods()] == [True]


async def test_drain_empties_its_node_whichever_step_kills_the_leader(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await start_web(cluster, 1)
        for step in cluster.every_step():
            node = cluster.pods()[0].spec.node_name
            async with cluster.killing_leader_at(step):
                assert (await cluster.run(f"drain {node}")).endswith(f"node/{node} drained\n")
                assert node not in {each.spec.node_name for each in cluster.pods()}
            assert [each.metadata.name for each in cluster.view.list(Node) if each.spec.unschedulable] == [node]
            await cluster.run("rollout status deploy/web")
            await cluster.run(f"uncordon {node}")
        assert cluster.kills >= 4
