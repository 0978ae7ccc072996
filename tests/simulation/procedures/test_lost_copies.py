"""After a total loss, production's data returns, a preview is created again, and a clone is kept."""

from __future__ import annotations

import json
from types import SimpleNamespace
from unittest.mock import Mock

import click
import pytest
import trio
from click.testing import CliRunner

from orchestr8.api.cluster.node import Node
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.volume import RESTORE_PENDING, PersistentVolume
from orchestr8.cli.deps import CommandDeps
from orchestr8.cli.hosts.setup import restored_cluster
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output.failures import TIMED_OUT
from orchestr8.master.clones.record import all_copies
from orchestr8.master.sources import record
from orchestr8.master.state.batches import put
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.store.command import Txn
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.previews import follow_with_preview
from tests.support.cli.lockstep import LockstepClock
from tests.support.problems.advice import fixes


async def lose_all_volumes(cluster, lost=""):
    """Empty the disks, and mark the volumes as `master init --restore` does."""
    marked = [
        with_metadata(each, annotations={**each.metadata.annotations, RESTORE_PENDING: "latest"})
        for each in cluster.view.list(PersistentVolume)
    ]
    for worker in cluster.world.workers.values():
        await worker.lose_power()
        worker.host.volumes.data.clear()
    await cluster.world.api()[0].store.propose(Txn("loss", (), tuple(map(put, marked))))
    for name, worker in cluster.world.workers.items():
        if name != lost:
            await worker.start()


async def wait_for_restore(cluster, monkeypatch, exit_code=0):
    """Run the last step of `master init --restore`, and return its output."""
    clock = LockstepClock(cluster.world.clock)
    monkeypatch.setattr(restored_cluster, "time", SimpleNamespace(monotonic=clock.monotonic_seconds, sleep=clock.sleep))
    command = click.command()(with_cluster(restored_cluster.wait_until_serving))
    deps = CommandDeps(clock, cluster.world.random.randbytes)
    result = await cluster.in_lockstep(lambda: CliRunner().invoke(command, obj=deps, catch_exceptions=False))
    assert result.exit_code == exit_code, result.output
    return " ".join(result.output.split())


async def test_preview_is_created_again_from_restored_data_and_a_clone_is_kept(tmp_path, autojump_clock, monkeypatch):
    def previews(before=None):
        return [each for each in all_copies(cluster.view) if each.preview and each.is_complete and each != before]

    async def restore_slowly(*arguments, **options):
        await trio.sleep(80)  # longer than a clone retries
        return await restore(*arguments, **options)

    monkeypatch.setattr(
        "orchestr8.master.applications.checkout.fetched_commit", Mock(side_effect=record.SourceFailure("no git", ""))
    )
    async with simulated_cluster(tmp_path) as cluster:
        image = cluster.push("registry.test/shop:1", f"echo start >> /data/starts; {SERVER}")
        await cluster.run(f"deploy --image {image} --volume /data:32Mi --storage-class local")
        await cluster.set_backup_target()
        await cluster.run("volume backup shop-data")
        precious = cluster.storage.lines("shop-data")
        await cluster.run("clone default test")
        await follow_with_preview(cluster)
        (before,) = await cluster.wait_for("the preview exists", previews)
        clone = cluster.view.get(Namespace, "", "test")

        restore = VolumeDataManager.restore_backup
        monkeypatch.setattr(VolumeDataManager, "restore_backup", restore_slowly)
        await lose_all_volumes(cluster)
        printed = await wait_for_restore(cluster, monkeypatch)
        assert f"created again ({before.name})" in printed and "again (test)" in printed
        assert cluster.storage.lines("shop-data")[:-1] == precious
        (after,) = await cluster.wait_for("the preview exists again", lambda: previews(before))
        assert (after.name, after.uid != before.uid) == (before.name, True)
        assert cluster.storage.lines("shop-data", after.name)[: len(precious)] == precious != []
        assert cluster.view.get(Namespace, "", "test") == clone and cluster.storage.volume("shop-data", "test")


@fixes("HostPathMissing")
@pytest.mark.parametrize(("is_total", "new_node"), [(True, "w2"), (True, "none"), (False, "w2")])
async def test_project_that_mounts_a_file_of_a_lost_host_names_it(
    tmp_path, autojump_clock, monkeypatch, is_total, new_node
):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.set_backup_target()
        (project := tmp_path / "shop").mkdir()
        monkeypatch.chdir(project)
        (settings := project / "settings.ini").write_text("mode=shop")
        image = cluster.push("registry.test/shop:1", f"echo start >> /data/starts; {SERVER}")
        services = {"web": {"image": image, "volumes": ["data:/data", "./settings.ini:/settings.ini:ro"]}}
        (project / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
        await cluster.run("compose up -n default --bind-node w1")
        (claim,) = (each.spec.claim_ref.name for each in cluster.view.list(PersistentVolume))
        await cluster.run(f"volume backup {claim}")
        await cluster.world.workers["w1"].lose_power()
        await cluster.wait_for("w1 is lost", lambda: not cluster.view.get(Node, "", "w1").is_ready)
        await cluster.run("node remove w1 --force")
        await cluster.wait_for(
            "a new pod waits", lambda: [each.spec.node_name for each in cluster.pods("web")] == [None]
        )
        if is_total:
            await lose_all_volumes(cluster, lost="w1")

        cause = f"it mounts {settings} from node w1, which was removed from the cluster"
        assert f"web has no ready pod: {cause}" in await wait_for_restore(cluster, monkeypatch, TIMED_OUT)
        assert cause in " ".join((await cluster.attempt(f"volume restore {claim} --from latest --yes")).output.split())
        if not is_total:
            await cluster.run(f"volume restore {claim} --from latest --to w2 --yes")
        remedy = (await cluster.problem("HostPathMissing"))["remedy"].partition("  #")[0]
        await cluster.run(remedy.removeprefix("orchestr8 ").replace("NODE", new_node))
        assert "the restore is complete" in await wait_for_restore(cluster, monkeypatch)
        assert cluster.storage.lines(claim) == ["start #0", "start #1"]
