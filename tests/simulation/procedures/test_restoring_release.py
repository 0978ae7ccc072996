"""No pod starts on an empty claim while a release restores its data, whatever interrupts the release."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.operation import RELEASE, RESTORE
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.well_known import COPY_STATE, COPYING
from orchestr8.cli.applications.deploy import deleted_data
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.operations import requested
from orchestr8.master.storage.trash import earlier_data
from orchestr8.master.storage.trash.survey import survey_trash
from tests.simulation.procedures.harness import SERVER, simulated_cluster

IMAGE = "registry.test/db:1"
DEPLOY = f"deploy --image {IMAGE} --volume /data:512Mi --storage-class disk"
RESTORING = f"{DEPLOY} --deleted-data restore"


@asynccontextmanager
async def deployed(tmp_path, masters=1):
    async with simulated_cluster(tmp_path, masters=masters) as cluster:
        cluster.push(IMAGE, f"echo start >> /data/starts; {SERVER}")
        await cluster.set_backup_target()
        await cluster.run(DEPLOY)
        yield cluster


async def lose_claim(cluster, place):
    """Leave the data only in the trash or the backup target, and a pod that would start on any new claim."""
    if place == "backup":
        await cluster.run("volume backup db-data")
    await cluster.run("delete pvc db-data --wait=false")
    await cluster.run(f"delete pod {cluster.pods()[0].metadata.name}")
    await cluster.wait_for("the data is in the trash", lambda: not cluster.view.list(PersistentVolume))
    if place == "backup":
        await cluster.run("volume purge db-data --yes")


def has_every_write(cluster):
    """A restore would replace the line of a pod that has started too early."""
    return cluster.storage.lines("db-data") == cluster.storage.writes


def running(cluster, type_):
    return next((each.name for each in unfinished_requests(cluster.view) if each.spec.type == type_), None)


@pytest.mark.slow
@pytest.mark.parametrize("place", ["trash", "backup"])
async def test_restore_survives_the_loss_of_the_leader_at_every_step(tmp_path, autojump_clock, place):
    async with deployed(tmp_path, masters=3) as cluster:
        for step in cluster.every_step():
            await lose_claim(cluster, place)
            async with cluster.killing_leader_at(step):
                await cluster.run(RESTORING)
            assert has_every_write(cluster) and len(cluster.storage.writes) == step + 1


async def test_cancelled_restore_keeps_pods_and_later_releases_off_the_claim(tmp_path, autojump_clock):
    async with deployed(tmp_path) as cluster:
        await lose_claim(cluster, "backup")
        cluster.storage.slow_down(30)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.fail, f"{RESTORING} --timeout 10s")
            restore = await cluster.wait_for("the restore runs", lambda: running(cluster, RESTORE))
            await cluster.wait_for("the claim has an empty volume", lambda: cluster.view.list(PersistentVolume))
            await cluster.run(f"rollout cancel {restore}")
        refusal = await cluster.fail(f"{DEPLOY} --deleted-data ignore", 4)
        assert "db-data has no data" in refusal and len(cluster.storage.writes) == 1
        assert "volume restore" in await cluster.fail(f"{DEPLOY} --dry-run", 4)
        await cluster.shell(f"{refusal.split('`')[1]} --yes")
        assert "nothing was restored" in (await cluster.attempt(RESTORING)).output
        assert has_every_write(cluster) and len(cluster.storage.writes) == 2


async def test_restore_needs_no_turn_and_outlives_its_cancelled_release(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr(requested, "_IN_NAMESPACE", 1)
    async with deployed(tmp_path) as cluster:
        await lose_claim(cluster, "backup")
        cluster.storage.slow_down(30)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.fail, RESTORING, 4)
            await cluster.wait_for("the restore has created the volume", lambda: cluster.view.list(PersistentVolume))
            await cluster.run(f"rollout cancel {running(cluster, RELEASE)}")
        await cluster.run(DEPLOY)
        assert has_every_write(cluster) and len(cluster.storage.writes) == 2


async def test_request_to_restore_does_not_start_empty_while_the_trash_is_unreadable(
    tmp_path, autojump_clock, monkeypatch
):
    async def report_survey(*arguments, **options):
        survey = await survey_trash(*arguments, **options)
        has_surveyed.set()
        return survey

    has_surveyed = trio.Event()
    async with deployed(tmp_path) as cluster:
        worker = cluster.world.workers[cluster.pods()[0].spec.node_name]
        await lose_claim(cluster, "trash")
        await worker.kill()
        assert "cannot read the trash" in await cluster.fail(RESTORING)
        monkeypatch.setattr(earlier_data, "survey_trash", report_survey)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.fail, DEPLOY, 2)
            await has_surveyed.wait()
            await worker.start()
        assert not cluster.view.list(PersistentVolume)


async def test_restored_data_gets_a_restore_point_before_its_migration(tmp_path, autojump_clock):
    async with deployed(tmp_path) as cluster:
        await lose_claim(cluster, "trash")
        await cluster.run(f"{RESTORING} --release-command 'echo migrated >> /data/starts'")
        assert "migrated" in cluster.storage.read("db-data")
        assert set(cluster.storage.last_restore_point("db-data")) == {"start"}


async def test_editor_gets_data_from_the_trash_but_not_from_a_backup(tmp_path, autojump_clock):
    async with deployed(tmp_path) as cluster:
        await cluster.run("create rolebinding jo --clusterrole edit --user jo")
        await lose_claim(cluster, "trash")
        await cluster.run(f"{RESTORING} --as jo")
        assert cluster.storage.read("db-data") == ["start", "start"]
        await lose_claim(cluster, "backup")
        assert "`create` on operations" in await cluster.fail(f"{RESTORING} --as jo", 5)
        assert not cluster.view.list(PersistentVolumeClaim)


async def test_discarded_copy_of_a_docker_volume_is_not_restored(tmp_path, autojump_clock):
    async with deployed(tmp_path) as cluster:
        await cluster.run(f"annotate pvc db-data {COPY_STATE}={COPYING}")
        assert "orchestr8 delete pvc db-data" in await cluster.fail(DEPLOY, 4)
        await lose_claim(cluster, "trash")
        assert "unfinished copy" in await cluster.fail(RESTORING, 4)
        assert not cluster.view.list(PersistentVolumeClaim)


async def test_question_on_a_terminal_has_no_default(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setattr(deleted_data, "_has_terminal", lambda: True)
    async with deployed(tmp_path) as cluster:
        for typed, starts in (("restore\n", 2), ("\nyes\nignore\n", 1)):
            await lose_claim(cluster, "trash")
            result = await cluster.attempt(DEPLOY, typed)
            assert result.exit_code == 0 and "the trash of node" in result.output
            assert cluster.storage.read("db-data") == ["start"] * starts
