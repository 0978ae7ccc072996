"""The releases of a user who is revoked or may not cancel them, or of a service account that is deleted."""

from __future__ import annotations

from orchestr8.master.access.operation_requests import unfinished_requests
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy, running_commands, served

HANGS = "--release-command 'sleep 999'"


async def start_two_releases(cluster, user, second_user=""):
    """Return a release that has stopped the application for its command, and one that waits for it, with clients."""
    await cluster.run(deploy(cluster, "v1", VOLUME))
    first = cluster.start(deploy(cluster, "v2", f"{HANGS} {user}"))
    await cluster.wait_for("the command runs", lambda: running_commands(cluster))
    second = cluster.start(deploy(cluster, "v3", f"--release-command '' {second_user or user}"))
    await cluster.wait_for("the next release waits", lambda: len(unfinished_requests(cluster.view)) == 2)
    queued, committed = sorted(unfinished_requests(cluster.view), key=lambda each: each.status.committed)
    return committed.name, first, queued.name, second


async def test_revoking_a_user_cancels_the_queued_release_and_the_other_can_be_undone(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run("create rolebinding jo --clusterrole=edit --user=jo")
        committed, first, queued, second = await start_two_releases(cluster, "--as=jo")
        result = await cluster.attempt("certificate revoke jo")
        assert f"cancelled operation default/{queued}" in result.stdout, result.output
        assert f"operation default/{committed} continues" in result.stderr
        assert "because jo was revoked" in " ".join((await second.result()).output.split())

        await cluster.run(" ".join(result.stderr.rpartition("orchestr8 ")[2].split()))
        assert "previous release is running again" in " ".join((await first.result()).output.split())
        assert served(cluster) == ["v1"]

        await cluster.run("create rolebinding jo --clusterrole=edit --user=jo")
        await cluster.run(deploy(cluster, "v4", "--as=jo"))
        assert served(cluster) == ["v4"]


async def test_deleting_a_service_account_cancels_the_queued_release(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run("create serviceaccount ci")
        await cluster.run("create rolebinding ci --clusterrole=edit --serviceaccount=default:ci")
        committed, first, queued, second = await start_two_releases(cluster, "--as=system:serviceaccount:default:ci")
        warnings = " ".join((await cluster.attempt("delete serviceaccount ci")).stderr.split())
        await cluster.run("create serviceaccount ci")
        assert f"operation default/{queued} of service account ci is cancelled" in warnings
        assert f"operation default/{committed} of service account ci continues" in warnings
        assert "because service account default/ci was deleted" in " ".join((await second.result()).output.split())

        await cluster.run("delete rolebinding ci")
        refusal = await cluster.attempt(f"rollout follow {queued} --as=system:serviceaccount:default:ci")
        assert "cannot get" in refusal.stderr, "the new account is not the requester"
        await cluster.run("create rolebinding ci --clusterrole=edit --serviceaccount=default:ci")
        await cluster.run(f"rollout cancel {committed}")
        await first.result()
        assert served(cluster) == ["v1"]


async def test_teammates_queued_release_does_not_keep_a_user_from_cancelling(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.run("create rolebinding team --clusterrole=edit --user=jo --user=kim")
        _, first, queued, second = await start_two_releases(cluster, "--as=jo", "--as=kim")
        refusal = await cluster.fail("rollout cancel deploy/shop --as=jo", exit_code=5)
        assert queued in refusal and "kim" in refusal
        assert "was cancelled" in (await first.result()).output
        assert (await second.result()).exit_code == 0 and served(cluster) == ["v3"]
