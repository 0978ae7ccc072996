"""The drains of `leave` and `node remove`, and the pair of commands that follows and cancels them."""

from __future__ import annotations

import re

import click
import pytest

from orchestr8.cli.hosts.nodes.drains import drain_for_removal
from orchestr8.cli.hosts.nodes.node import node as node_group
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.master.access.operation_requests import operations_in, unfinished_requests
from tests.simulation.procedures.harness import simulated_cluster

LEAVE = "node leave {0} --as=system:node:{0} --as-group=system:nodes"
REMOVE = "node remove {0}"


@pytest.fixture(autouse=True)
def leave_command(monkeypatch):
    """Provide the part of `leave` that talks to the cluster. The rest needs a real host."""

    @click.command()
    @click.argument("name")
    @click.option("--timeout", default=40)
    @with_cluster
    def leave(cluster, name, timeout):
        drain_for_removal(cluster, name, timeout, force=False, by_node=True)

    monkeypatch.setitem(node_group.commands, "leave", leave)


async def start_web(cluster):
    """Return the node of the only pod."""
    await cluster.run(f"create deployment web --image {cluster.push('registry.test/web:1')}")
    await cluster.run("rollout status deploy/web")
    return cluster.pods()[0].spec.node_name


async def interrupt_blocked(cluster, line):
    """Press Ctrl-C while a budget blocks the command's drain, and return the advised commands by verb."""
    client = cluster.start(line)
    await cluster.wait_for(
        "the budget blocks the drain",
        lambda: any("disruption budget" in each.status.step for each in unfinished_requests(cluster.view)),
    )
    client.interrupt()
    return dict(re.findall(r"To (follow|cancel) it: orchestr8 (rollout .*)", (await client.result()).output))


@pytest.mark.parametrize("line", [LEAVE, REMOVE])
async def test_evictions_outlive_their_client_and_the_leader(tmp_path, autojump_clock, line):
    async with simulated_cluster(tmp_path) as cluster:
        node = await start_web(cluster)
        await cluster.run("create poddisruptionbudget web --selector=app=web --min-available=1")
        advice = await interrupt_blocked(cluster, line.format(node))
        await cluster.kill_leader()
        await cluster.restart_masters()
        await cluster.run("delete poddisruptionbudget web")
        assert f"node/{node} drained\n" in await cluster.run(advice["follow"])
        assert node not in {each.spec.node_name for each in cluster.pods()}
        printed = (await cluster.run("get operations -A -o name")).strip()
        for what in (printed, printed.rpartition("/")[2], f"node/{node}"):
            assert (await cluster.run(f"rollout follow {what}")).endswith("succeeded\n")
        assert "too late" in await cluster.fail(advice["cancel"], 4)
        assert "no such drain is running" in await cluster.fail(f"rollout cancel node/{node}", 3)


@pytest.mark.parametrize("line", [LEAVE, REMOVE])
async def test_cancelled_evictions_leave_the_pod(tmp_path, autojump_clock, line):
    async with simulated_cluster(tmp_path) as cluster:
        node = await start_web(cluster)
        await cluster.run("create poddisruptionbudget web --selector=app=web --min-available=1")
        for cancel in ("{cancel}", "rollout cancel node/{node}", "rollout cancel {name}"):
            advice = await interrupt_blocked(cluster, line.format(node))
            (drain,) = unfinished_requests(cluster.view)
            assert "was cancelled" in await cluster.run(cancel.format(**advice, node=node, name=drain.name))
            assert "was cancelled" in await cluster.fail(advice["follow"], 4)
        assert [each.spec.node_name for each in cluster.pods()] == [node]


async def test_a_node_has_one_drain_at_a_time(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        leave = LEAVE.format(await start_web(cluster))
        await cluster.run("create poddisruptionbudget web --selector=app=web --min-available=1")
        advice = await interrupt_blocked(cluster, leave)
        assert advice["cancel"] in await cluster.fail(f"{leave} --timeout 60", 4)
        repeated = await cluster.fail(leave, 7)
        assert "which is already running" in repeated and len(operations_in(cluster.view)) == 1


async def test_a_node_leaves_whichever_step_kills_the_leader(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await start_web(cluster)
        for step in cluster.every_step():
            node = cluster.pods()[0].spec.node_name
            async with cluster.killing_leader_at(step):
                await cluster.run(LEAVE.format(node))
                assert node not in {each.spec.node_name for each in cluster.pods()}
            await cluster.run("rollout status deploy/web")
            await cluster.run(f"uncordon {node}")
        assert cluster.kills >= 4
