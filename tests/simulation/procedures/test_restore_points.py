"""A migration runs only after its restore point: snapshots, or else backups."""

from __future__ import annotations

import datetime as dt
import re

import pytest

from orchestr8.applications.databases.engines import ENGINES
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from tests.simulation.procedures import storage
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.projects import CLAIM, VOLUMES, deploy
from tests.simulation.procedures.tags import TAG, finish_update, images, move, updates

MIGRATE = "echo migrated >> /data/log"
REFUSAL = "the migration was not run, because it has no restore point"


@pytest.fixture
def full(monkeypatch):
    """Return the set of the volumes whose snapshots fail."""

    async def create_snapshot(disks, request, create=storage._Snapshots.create_snapshot):
        if request.volume in volumes:
            raise VolumeFailed("No space left on device")
        return await create(disks, request)

    monkeypatch.setattr(storage._Snapshots, "create_snapshot", create_snapshot)
    return (volumes := set())


def volume_of(cluster, claim):
    return cluster.view.stored("PersistentVolumeClaim", "default", claim).obj.spec.volume_name


def container(cluster, number, name="shop", storage_class="disk"):
    image = cluster.push(f"registry.test/{name}:{number}")
    return f"deploy --image {image} --volume /data --storage-class {storage_class} --release-command '{MIGRATE}'"


async def test_a_failed_snapshot_stops_a_migration_of_its_own_application_only(tmp_path, autojump_clock, full):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(container(cluster, 1))
        await cluster.run(container(cluster, 1, "wiki"))
        full.add(volume_of(cluster, "shop-data"))
        report = await cluster.fail(container(cluster, 2))
        assert REFUSAL in report and "No space left" in report and "previous release is running again" in report
        assert cluster.storage.read("shop-data") == ["migrated"] and ":1@" in images(cluster, "shop")[0]

        await cluster.run(container(cluster, 2, "wiki"))
        assert cluster.storage.read("wiki-data") == ["migrated"] * 2
        await cluster.run("deploy --image registry.test/shop:2 --release-command ''")
        assert ":2@" in images(cluster, "shop")[0]


async def test_a_point_has_the_claim_that_a_release_is_first_to_use_and_no_neighbours(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.apply(CLAIM)
        await cluster.run(container(cluster, 1, "wiki"))
        web = {"image": cluster.push("registry.test/shop:1")}
        migrate = web | {"command": ["sh", "-c", MIGRATE], "volumes": ["data:/data"]}
        waits = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
        with_job = {"migrate": migrate, "web": web | waits}
        for services in (with_job, {"web": web}, with_job):
            await cluster.run(deploy(tmp_path, services, volumes=VOLUMES))
        assert cluster.storage.last_restore_point("data") == ["migrated"] != cluster.storage.read("data")
        with pytest.raises(ValueError, match="not enough values"):
            cluster.storage.last_restore_point("wiki-data")


@pytest.mark.parametrize("entrance", ["deploy", "up", pytest.param("update", marks=pytest.mark.slow)])
async def test_a_failed_snapshot_stops_a_job(tmp_path, autojump_clock, monkeypatch, full, entrance):
    def services(tag):
        return {
            "migrate": {"image": tag, "command": ["sh", "-c", MIGRATE], "volumes": ["data:/data"]},
            "web": {"image": tag, "depends_on": {"migrate": {"condition": "service_completed_successfully"}}},
        }

    monkeypatch.setattr("orchestr8.master.status.update_waits._RETRY_AFTER", dt.timedelta(seconds=100))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.apply(CLAIM)
        move(cluster, 1)
        await cluster.run(deploy(tmp_path, services(TAG), volumes=VOLUMES) + " --every 1m" * (entrance == "update"))
        before = images(cluster, "web")
        line = deploy(tmp_path, services(cluster.push("registry.test/shop:3")), volumes=VOLUMES)
        line = f"compose -p shop -f {tmp_path}/compose.yaml up -n default" if entrance == "up" else line
        if entrance == "update":
            move(cluster, 2)
            await cluster.wait_for("the rehearsal has its copy", lambda: cluster.pods("web-", namespace=None)[1:])
        full.add(volume_of(cluster, "data"))
        if entrance == "update":
            await finish_update(cluster, 1, "Failed")
        assert REFUSAL in (updates(cluster)[0].status.message if entrance == "update" else await cluster.fail(line))
        full.clear()
        assert (cluster.storage.read("data"), images(cluster, "web")) == (["migrated"], before)
        await (finish_update(cluster, 2) if entrance == "update" else cluster.run(line))
        assert cluster.storage.read("data") == ["migrated"] * 2


async def test_a_volume_without_snapshots_needs_a_backup(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(container(cluster, 1, storage_class="local"))
        await cluster.run(container(cluster, 1, "wiki"))
        await cluster.run(container(cluster, 2, "wiki"))
        pods, line = cluster.pods("shop-"), container(cluster, 2, storage_class="local")
        report = await cluster.fail(line)
        assert REFUSAL in report and "backup target set" in report
        assert cluster.storage.read("shop-data") == ["migrated"] and cluster.pods("shop-") == pods

        await cluster.set_backup_target()
        restore = re.search(r"volume restore \S+ -n default --from \S+", await said(cluster, line))[0]
        assert cluster.storage.read("shop-data") == ["migrated"] * 2
        await cluster.run(f"{restore} --yes")
        assert cluster.storage.read("shop-data") == ["migrated"]


async def test_a_failed_backup_stops_a_migration_unless_the_claim_is_excluded(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(container(cluster, 1, storage_class="local"))
        await cluster.set_backup_target()
        await cluster.run("annotate pvc/shop-data 'orchestr8.io/backup-command=exit 1'")
        report = await cluster.fail(line := container(cluster, 2, storage_class="local"))
        assert f"{REFUSAL}: the backup of claim shop-data failed" in report
        assert cluster.storage.read("shop-data") == ["migrated"]
        await cluster.run(re.search(r"annotate \S+ -n default \S+=false", report)[0])
        await cluster.run(line)
        assert cluster.storage.read("shop-data") == ["migrated"] * 2


async def test_a_first_release_saves_an_existing_volume(tmp_path, autojump_clock, full):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        assert "To return" not in await said(cluster, container(cluster, 1))
        with pytest.raises(ValueError, match="not enough values"):
            cluster.storage.last_restore_point("shop-data")
        await cluster.run("delete deploy/shop")
        await cluster.wait_for("the pod has ended", lambda: not cluster.pods("shop-"))

        full.add(volume_of(cluster, "shop-data"))
        assert REFUSAL in await cluster.fail(container(cluster, 2))
        full.clear()
        output = await said(cluster, container(cluster, 2))
        assert cluster.storage.last_restore_point("shop-data") == ["migrated"] != cluster.storage.read("shop-data")
        await cluster.run(f"{restore_command(output)} --yes")
        assert cluster.storage.read("shop-data") == ["migrated"]


async def test_a_failed_first_job_can_be_undone(tmp_path, autojump_clock):
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        await cluster.run(container(cluster, 1, "wiki"))
        await cluster.run("delete deploy/wiki")
        web = {"image": cluster.push("registry.test/shop:1")}
        migrate = web | {"command": ["sh", "-c", f"{MIGRATE}; exit 1"], "volumes": ["wiki-data:/data"]}
        waits = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
        line = deploy(tmp_path, {"migrate": migrate, "web": web | waits}, volumes={"wiki-data": {"external": True}})
        output = " ".join((await cluster.attempt(line)).output.split())
        assert cluster.storage.read("wiki-data")[1:]
        await cluster.run(f"{restore_command(output)} --yes")
        assert cluster.storage.read("wiki-data") == ["migrated"]


async def test_a_first_release_saves_an_existing_database(tmp_path, autojump_clock, monkeypatch):
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",)))
    async with simulated_cluster(tmp_path, masters=1) as cluster:
        line = f"deploy --image {cluster.push('registry.test/shop:1')} --release-command true --database"
        await cluster.run("database create postgres plain --version 17 --storage-class local")
        assert REFUSAL in await cluster.fail(f"{line} plain")

        await cluster.run("database create postgres db --version 17 --storage-class disk")
        before = cluster.storage.read("db-postgres17")
        output = await said(cluster, f"{line} db --name wiki")
        assert cluster.storage.last_restore_point("db-postgres17") == before
        assert "from restore point auto-" in await said(cluster, f"{restore_command(output)} --yes")
        assert "has no restore point" in await cluster.fail("volume restore db-postgres17 --from auto-0 --yes", 3)


def restore_command(output):
    return re.search(r"volume restore \S+ -n default --from auto-\S+", output)[0]


async def said(cluster, line):
    result = await cluster.attempt(line)
    assert not result.exit_code, result.output
    return " ".join(result.output.split())
