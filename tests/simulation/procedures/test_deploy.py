"""The procedure of `deploy`: the release command, the undo, followers, and the loss of its client or its leader."""

from __future__ import annotations

import re

import pytest
import trio

from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.master.access.operation_requests import operations_in, sealed
from orchestr8.master.state.batches import put
from orchestr8.master.state.concealment import conceal, reveal
from orchestr8.store.command import Txn
from tests.simulation import steady
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import FAILING_CHECK, VOLUME, deploy, running_commands, served
from tests.support.problems.advice import fixes

MIGRATE = "--release-command 'echo $VERSION >> /data/log'"


async def test_release_command_env_file_and_followers(tmp_path, autojump_clock):
    async def image_of(target):
        return re.search(r"image: (\S+)", await cluster.run(f"get {target} -o yaml"))[1]

    async def output_of(line):
        result = await cluster.attempt(line)
        assert result.exit_code == 0, result.output
        return result.output

    def pod_uids():
        return {each.metadata.uid for each in cluster.pods("shop-") if each.is_ready}

    async with simulated_cluster(tmp_path) as cluster:
        (env_file := tmp_path / ".env").write_text("TOKEN=one\n")
        command = "--release-command 'echo migrating to $VERSION in $MODE $TOKEN; exit 0'"
        output = await output_of(deploy(cluster, "v1", f"-e MODE=red --env-file {env_file} {command}"))
        assert "| migrating to v1 in red one" in output and "starting" not in output.partition("rolled out")[2]
        v1, pods = await image_of("deploy/shop"), pod_uids()
        await cluster.run("create cronjob report --from deploy/shop --schedule @yearly")
        await cluster.run(f"create cronjob legacy --image {v1} --schedule @yearly")

        env_file.write_text("TOKEN=two\n")
        broken = command.replace("exit 0", "exit 1")
        failed = await cluster.fail(deploy(cluster, "v2", f"-e MODE=broken --env-file {env_file} {broken}"))
        assert "the new secret variables were not applied" in failed
        assert "| migrating to v2 in broken" in failed and "exited with code 1. The previous release is still" in failed
        assert (served(cluster), pod_uids(), await image_of("cronjob/report")) == (["v1"], pods, v1)

        output = await output_of(deploy(cluster, "v2", f"--env-file {env_file}"))
        assert output.count("| migrating to v2 in red two") == 1
        assert "cronjob/legacy still uses an earlier image" in output and served(cluster) == ["v2"]
        assert await image_of("cronjob/report") == await image_of("deploy/shop") != v1

        pods = pod_uids()
        assert "migrating" not in await output_of(deploy(cluster, "v2")) and pod_uids() == pods
        assert "migrating" not in await output_of(deploy(cluster, "v2", "--release-command '' -e MODE=broken"))
        assert pod_uids() != pods


@fixes("StoppedByRelease")
async def test_application_with_a_volume_is_snapshotted_first_and_serves_again_after_a_failure(
    tmp_path, autojump_clock
):
    async def roll_back_with_data():
        await cluster.run("rollback deploy/shop --with-data --yes")
        await cluster.run("rollout status deploy/shop")

    def state():
        return served(cluster), cluster.storage.read("shop-data")

    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", f"{VOLUME} {MIGRATE}"))
        failed = await cluster.fail(deploy(cluster, "v2", check=FAILING_CHECK))
        assert "the database is missing" in failed and "The previous release is running again" in failed
        assert state() == (["v1"], ["v1", "v2"])
        history = await cluster.run("rollout history deploy/shop")
        assert re.findall(r"(?m)^\d +\S+ +(\w+)", history) == ["failed", "current"]
        await roll_back_with_data()
        assert state() == (["v1"], ["v1"])

        await cluster.run(deploy(cluster, "v3"))
        client = cluster.start(deploy(cluster, "v4", "--release-command 'echo v4 >> /data/log; sleep 999'"))
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        (operation,) = re.findall(r"orchestr8 rollout cancel (\S+)", await cluster.fail("rollback deploy/shop", 4))
        assert f"rollout cancel {operation}" in (await cluster.attempt("why deploy/shop")).output
        assert f"{operation} was cancelled" in await cluster.run("rollout cancel deploy/shop")
        assert "ReadWriteOncePod" not in (await client.result()).output
        assert state() == (["v3"], ["v1", "v3", "v4"])
        await roll_back_with_data()
        assert state() == (["v3"], ["v1", "v3"])


async def test_release_survives_its_client_and_its_leader_and_the_next_one_waits(tmp_path, autojump_clock):
    async def interrupt(client):
        client.interrupt()
        return (await client.result()).output

    async with simulated_cluster(tmp_path) as cluster:
        client = cluster.start(deploy(cluster, "v1", "--release-command 'echo migrating; sleep 30'"))
        (pod,) = await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        (operation,) = re.findall(r"To follow it: orchestr8 rollout follow (\S+)", await interrupt(client))
        await cluster.kill_leader()
        await cluster.restart_masters()

        waiting = cluster.start(deploy(cluster, "v2"))
        await trio.sleep(5)  # the second release has had every chance to begin
        output = await interrupt(waiting)
        assert f"Waiting for operation {operation}" in output
        (later,) = re.findall(r"To cancel it: orchestr8 rollout cancel (\S+)", output)
        assert "was cancelled" in await cluster.run(f"rollout cancel {later}")

        assert [each.metadata.uid for each in running_commands(cluster)] == [pod.metadata.uid]
        assert not cluster.view.list(Deployment, "default")
        followed = await cluster.attempt(f"rollout follow {operation}")
        assert (followed.exit_code, followed.output.count("| migrating"), served(cluster)) == (0, 1, ["v1"])


@pytest.mark.parametrize(("exit_code", "version"), [(0, "v2"), (1, "v1")])
async def test_a_release_that_feb1bfb6_began_is_finished_or_undone(tmp_path, autojump_clock, exit_code, version):
    stored_fields = (
        "stage image details image_facts random previous changes_pods runs_command stops_pods was_available "
        "is_new_site has_restore_point template site"
    )
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        client = cluster.start(deploy(cluster, "v2", f"--release-command 'sleep 30; exit {exit_code}'"))
        await cluster.wait_for("the command runs", lambda: running_commands(cluster))
        await trio.sleep(5)
        (operation,) = (each for each in operations_in(cluster.view, "default") if not each.is_finished)
        state = reveal(cluster.view, operation.status.state, dict)
        old_state = conceal(cluster.view, {name: state[name] for name in stored_fields.split()}, "nonce")
        old = operation.with_status(state=old_state, main_workload="", uses=None, credential_issued_after=None)
        await cluster.world.stores()[0].propose(Txn("old", (), (put(sealed(cluster.view, old).obj),)))
        await cluster.kill_leader()
        await cluster.restart_masters()
        result = await client.result()
        assert (result.exit_code, served(cluster)) == (exit_code, [version]), result.output


async def test_deploy_succeeds_once_whichever_step_kills_the_leader(tmp_path, autojump_clock):
    """Each release stops the old pod, takes a snapshot, migrates, starts the new pod and updates a follower."""
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v0", f"{VOLUME} {MIGRATE}"))
        await cluster.run("create cronjob report --from deploy/shop --schedule @yearly")
        for step in cluster.every_step():
            async with cluster.killing_leader_at(step):
                await cluster.run(deploy(cluster, f"v{step}"))
                assert served(cluster) == [f"v{step}"]
            assert cluster.storage.read("shop-data") == [f"v{each}" for each in range(step + 1)]
            assert f"shop:v{step}@" in await cluster.run("get cronjob/report -o yaml")
            revisions = cluster.view.list(ReplicaSet, "default")
            assert sum(f"shop:v{step}@" in each.spec.template.spec.containers[0].image for each in revisions) == 1
            assert cluster.storage.last_restore_point("shop-data") == [f"v{each}" for each in range(step)]
        assert cluster.kills >= 12 and len(cluster.pods("shop-")) == 1


@pytest.mark.parametrize(
    ("options", "check", "cause"),
    [("--release-command false", None, "exited with code 1"), ("", FAILING_CHECK, "the database is missing")],
    ids=["release command", "rollout"],
)
async def test_failed_deploy_is_undone_whichever_step_kills_the_leader(tmp_path, autojump_clock, options, check, cause):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run(deploy(cluster, "v0"))
        (pod,), spec = cluster.pods("shop-"), cluster.view.get(Deployment, "default", "shop").spec
        for step in cluster.every_step():
            async with cluster.killing_leader_at(step):
                failed = await cluster.fail(deploy(cluster, f"v{step}", options, check=check))
                assert cause in failed and "The previous release is still running" in failed, failed
                assert [each.metadata.uid for each in cluster.pods("shop-")] == [pod.metadata.uid]
                assert cluster.view.get(Deployment, "default", "shop").spec == spec and served(cluster) == ["v0"]
        assert cluster.kills >= 8 and all(each.is_finished for each in operations_in(cluster.view))


def test_seed_determines_a_deploy(tmp_path_factory, inline_threads):
    """The state includes the key of the variables' digest, and the messages include every encrypted record."""

    def simulate(seed):
        async def life():
            async with simulated_cluster(tmp_path_factory.mktemp("home"), seed) as cluster:
                async with cluster.killing_leader_at(5):
                    results = [await cluster.attempt(deploy(cluster, "v1", f"--env-file {env_file} {MIGRATE}"))]
                results.append(await cluster.attempt(f"deploy {project}"))
                assert [each.exit_code for each in results] == [0, 0] and cluster.kills == 1
                state = [store.digest() for store in cluster.world.stores()]
                return [each.output for each in results], state, cluster.world.trace, trio.current_time()

        return steady.run(life, seed)

    project = tmp_path_factory.mktemp("wiki")
    (project / "compose.yaml").write_text("services: {web: {image: 'registry.test/web:1', environment: {A: b}}}")
    (env_file := project / "shop.env").write_text("TOKEN=one\n")
    assert simulate(1) == simulate(1) != simulate(2)


async def test_scale_says_that_a_volume_prevents_a_second_pod(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(deploy(cluster, "v1", VOLUME))
        warning = " ".join((await cluster.attempt("scale deploy/shop --replicas 2")).stderr.split())
        assert "only one pod can use the claim shop-data" in warning
        assert (await cluster.attempt(warning.partition("To go back: orchestr8 ")[2])).stderr == ""
