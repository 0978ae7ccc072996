"""After a total loss, production's data returns, a preview is created again, and a clone is kept."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import Mock

import click
import trio
from click.testing import CliRunner

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.volume import RESTORE_PENDING, PersistentVolume
from orchestr8.cli.deps import CommandDeps
from orchestr8.cli.hosts.setup import restored_cluster
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.master.clones.record import all_copies
from orchestr8.master.sources import record
from orchestr8.master.state.batches import put
from orchestr8.master.storage.transfer.manager import VolumeDataManager
from orchestr8.store.command import Txn
from tests.simulation.procedures.harness import SERVER, simulated_cluster
from tests.simulation.procedures.previews import follow_with_preview
from tests.support.cli.lockstep import LockstepClock


async def lose_all_volumes(cluster):
    """Empty the disks, and mark the volumes as `master init --restore` does."""
    marked = [
        with_metadata(each, annotations={**each.metadata.annotations, RESTORE_PENDING: "latest"})
        for each in cluster.view.list(PersistentVolume)
    ]
    for worker in cluster.world.workers.values():
        await worker.lose_power()
        worker.host.volumes.data.clear()
    await cluster.world.api()[0].store.propose(Txn("loss", (), tuple(map(put, marked))))
    for worker in cluster.world.workers.values():
        await worker.start()


async def wait_for_restore(cluster, monkeypatch):
    """Run the last step of `master init --restore`, and return its output."""
    clock = LockstepClock(cluster.world.clock)
    monkeypatch.setattr(restored_cluster, "time", SimpleNamespace(monotonic=clock.monotonic_seconds, sleep=clock.sleep))
    command = click.command()(with_cluster(restored_cluster.wait_until_serving))
    deps = CommandDeps(clock, cluster.world.random.randbytes)
    result = await cluster.in_lockstep(lambda: CliRunner().invoke(command, obj=deps, catch_exceptions=False))
    assert result.exit_code == 0, result.output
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
