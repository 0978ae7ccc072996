"""`rollback app/NAME --at TIME` restores objects and data, whatever has happened since, and can be undone."""

from __future__ import annotations

import re
from contextlib import asynccontextmanager
from random import Random

import pytest
import trio

from orchestr8.applications.databases.engines import ENGINES
from orchestr8.backup.restic.address import volume_repository
from orchestr8.master.history.ledger import Bounds
from orchestr8.worker.agent.host.volumes.base import VolumeFailed
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy
from tests.support.seeds import FIRST_SEED, seeds
from tests.support.vandal import RECORDED, destructive_commands, record_of

CLAIMS = FILES, _ = "shop-data", "db-postgres17"
INTERVAL = 10


def writing(text):
    """Return a server that writes once at its start."""
    return f"trap 'exit 0' TERM; echo {text} >> /data/log; serve"


def release(cluster, version, options=""):
    return deploy(cluster, version, options, script=writing(version))


@pytest.fixture
def shop(tmp_path, inline_threads, monkeypatch):
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",), start=writing("row")))
    monkeypatch.setattr("orchestr8.worker.agent.storage.disk_keeper.PERIODIC_SNAPSHOT_SECONDS", INTERVAL)

    @asynccontextmanager
    async def start(masters=1, volume=VOLUME):
        async with simulated_cluster(tmp_path, masters=masters) as cluster:
            await cluster.run("database create postgres db --version 17 --storage-class disk")
            await cluster.run("create secret generic keys --from-literal KEY=good")
            await cluster.run(release(cluster, "v1", f"{volume} --port 80 --database db --env-from keys"))
            await cluster.run("create cronjob report --from deploy/shop --schedule @yearly -- true")
            yield cluster

    return start


async def settled_time(cluster):
    await trio.sleep(INTERVAL + 7)
    time = cluster.world.clock.now().isoformat(timespec="seconds")
    await trio.sleep(1)  # a restore point of the same second would stand for that time
    return time


async def observe(cluster):
    return record_of(await cluster.run(RECORDED)), [cluster.storage.lines(each) for each in CLAIMS]


async def check_returned_to(cluster, record):
    objects, volumes = await observe(cluster)
    assert {name: objects.get(name) for name in record[0]} == record[0]
    assert [lines[:-1] for lines in volumes] == record[1], "each server has written one more line at its start"
    assert [each.is_ready for each in cluster.pods()] == [True, True]


def undo_command(output):
    return re.search(r"To undo this \w+: orchestr8 (.*? rewind-\S+)", " ".join(output.split()))[1] + " --yes"


async def grant(cluster, role):
    await cluster.run(f"create rolebinding {role} --clusterrole {role} --user {role}")
    return f"--as {role}"


@pytest.mark.parametrize("seed", seeds(1))
async def test_hundred_destructive_commands_of_an_editor_are_rewound(shop, seed, autojump_clock):
    async with shop() as cluster:
        editor, at, record = await grant(cluster, "edit"), await settled_time(cluster), await observe(cluster)
        bad = cluster.push("registry.test/shop:bad", writing("garbage"))
        others = (
            f"set image deploy/shop *={bad}",
            "database create postgres db --version 17 --deleted-data ignore --timeout 5s",
        )
        commands, succeeded = destructive_commands(Random(seed), CLAIMS, others), 0
        while succeeded < 100:
            succeeded += not (await cluster.attempt(f"{next(commands)} {editor}")).exit_code
            await trio.sleep(0.2)
        await trio.sleep(5)
        assert record_of(await cluster.run(RECORDED)) != record[0]
        # A plain Deployment that has taken the application's name could be another user's, so it needs --include.
        plan = " ".join((await cluster.run(f"rollback app/shop --at {at} --dry-run")).split())
        taken = re.findall(r"no longer belongs to the application\. To take it back too, add (--include \S+)", plan)
        await cluster.run(f"rollback app/shop --at {at} {' '.join(set(taken))} --yes")
        await check_returned_to(cluster, record)


async def test_only_an_administrator_purges_snapshots_and_only_those_of_the_claim(shop, autojump_clock):
    async with shop() as cluster:
        at = await settled_time(cluster)
        await cluster.run(release(cluster, "v2"))
        output, line = await cluster.run(f"rollback app/shop --at {at} --yes"), f"volume purge --snapshots {FILES}"
        present, rows = await observe(cluster), cluster.storage.last_restore_point(CLAIMS[1])

        assert (await cluster.attempt(f"{line} --yes {await grant(cluster, 'admin')}")).exit_code
        assert "--yes" in await cluster.fail(line, 1) and "not found" in await cluster.fail(f"{line} typo --yes", 3)
        assert cluster.storage.last_restore_point(FILES)
        assert re.search(rf"purged \d+ snapshots of {FILES}", await cluster.run(f"{line} --yes"))

        assert f"of claim {FILES} has been deleted" in await cluster.fail(undo_command(output), 4)
        assert (await observe(cluster), cluster.storage.last_restore_point(CLAIMS[1])) == (present, rows)


async def test_undo_is_refused_once_its_data_has_left_the_trash(tmp_path, inline_threads, monkeypatch, autojump_clock):
    monkeypatch.setitem(ENGINES, "postgres", ENGINES["postgres"]._replace(probe=("true",), start=writing("row")))
    async with simulated_cluster(tmp_path) as cluster:
        await cluster.set_backup_target()
        await cluster.run("database create postgres db --version 17 --storage-class local")
        await cluster.run(f"volume backup {CLAIMS[1]}")
        output = await cluster.run("database restore db --yes")
        await cluster.run(f"volume purge {CLAIMS[1]} --yes")
        rows = cluster.storage.lines(CLAIMS[1])

        assert "the trash has no data of claim db-postgres17" in await cluster.fail(undo_command(output), 4)
        assert cluster.storage.lines(CLAIMS[1]) == rows


async def test_rewind_is_previewed_and_undone(shop, autojump_clock):
    async with shop() as cluster:
        at, first = await settled_time(cluster), await observe(cluster)
        await cluster.run("""patch secret/keys -p '{"stringData": {"KEY": "hunter2"}}'""")
        await cluster.run(release(cluster, "v2"))
        await cluster.run("create cronjob later --from deploy/shop --schedule @yearly -- true")
        second, viewer = await observe(cluster), await grant(cluster, "view")

        timeline = await cluster.fail("rollback app/shop", 2)
        assert re.search(
            r"change \S+ secret/keys.*release \S+ deployment/shop: shop:v2 \(revision 2, current\); undo", timeline
        )
        assert "secret/" not in await cluster.run(f"rollback app/shop --dry-run {viewer}")
        assert "cannot patch" in (await cluster.attempt(f"rollback app/shop --at {at} --yes {viewer}")).output
        assert "did not exist" in await cluster.fail("rollback app/shop --at '1h ago'", 3)
        assert "seven days" in await cluster.fail("rollback app/shop --at '200h ago'")
        plan = await cluster.fail(f"rollback app/shop --at {at}", 2)
        assert "cronjob/later is deleted" in plan and "secret/keys: data.KEY" in plan and "are set aside" in plan
        assert "aHVudGVyMg" not in plan + timeline and await observe(cluster) == second

        output = await cluster.run(f"rollback app/shop --at {at} --yes {await grant(cluster, 'edit')}")
        await check_returned_to(cluster, first)
        assert "later" not in await cluster.run("get cronjob")
        await cluster.run(undo_command(output))
        await check_returned_to(cluster, second)


@pytest.mark.slow
async def test_flood_of_changes_spares_the_settled_version(shop, monkeypatch, autojump_clock):
    monkeypatch.setattr("orchestr8.master.history.recorder.REVISION_BOUNDS", Bounds(30, 10**7, 4, 10**6))
    monkeypatch.setattr("orchestr8.master.history.ledger._SETTLED_MILLIS", 1000 * INTERVAL)
    async with shop() as cluster:
        times, record = [await settled_time(cluster)], await observe(cluster)
        for number in range(8):
            await cluster.run(f"label secret/keys --overwrite flood={number}")
            await trio.sleep(1)
            times.append(cluster.world.clock.now().isoformat())
        assert "history of secret/keys has overflowed" in await cluster.fail(f"rollback app/shop --at {times[2]}", 4)
        await cluster.apply(*({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"s{n}"}} for n in range(40)))
        await cluster.run(f"rollback app/shop --at {times[0]} --yes")
        await check_returned_to(cluster, record)


@pytest.mark.slow
async def test_failure_halfway_returns_to_the_present(shop, monkeypatch, autojump_clock):
    async with shop() as cluster:
        at = await settled_time(cluster)
        await cluster.run(release(cluster, "v2"))
        await cluster.run("rollout restart deploy/db")
        await cluster.run("rollout status deploy/db")
        present, disks = await observe(cluster), type(cluster.world.workers["w1"].host.volumes.disks)

        async def refuse_files(self, snapshot, roll_back=disks.roll_back):
            if snapshot.is_periodic and snapshot.volume == cluster.storage.volume(FILES).metadata.name:
                raise VolumeFailed("the snapshot is damaged")
            await roll_back(self, snapshot)

        monkeypatch.setattr(disks, "roll_back", refuse_files)
        assert "damaged. The application and its data are as before" in await cluster.fail(
            f"rollback app/shop --at {at} -y"
        )
        await check_returned_to(cluster, present)


@pytest.mark.slow
async def test_volume_without_snapshots_uses_its_backup(shop, autojump_clock):
    async with shop(volume="--volume /data --storage-class local") as cluster:
        at, present = await settled_time(cluster), await observe(cluster)
        refusal = await cluster.fail(f"rollback app/shop --at {at} --yes", 4)
        assert f"claim {FILES} has no snapshot or backup" in refusal and await observe(cluster) == present
        await cluster.run("annotate pvc --all orchestr8.io/backup=false")
        await cluster.set_backup_target()
        await cluster.run(f"volume backup {FILES}")
        at, first = await settled_time(cluster), await observe(cluster)
        await cluster.run(release(cluster, "v2"))
        second, line = await observe(cluster), f"rollback app/shop --at {at} --yes"
        assert "needs the role admin" in (await cluster.attempt(f"{line} {await grant(cluster, 'edit')}")).output
        output = await cluster.run(line)
        ((backup, _),) = cluster.storage.backups[volume_repository("default", FILES)]
        result = " ".join(output.rpartition("app/shop rewound")[2].split())
        assert f"claim {FILES} to {backup.at.astimezone():%Y-%m-%d %H:%M:%S}" in result
        await check_returned_to(cluster, first)
        await cluster.run(undo_command(output))
        await check_returned_to(cluster, second)


@pytest.mark.slow
async def test_deleted_application_returns_with_the_leader_killed_at_every_fourth_step(shop, autojump_clock):
    async with shop(masters=3) as cluster:
        at, record = await settled_time(cluster), await observe(cluster)
        for step in cluster.every_step():
            await cluster.run("delete app/shop")
            await cluster.run(f"delete pvc/{FILES}")
            await trio.sleep(3)
            async with cluster.killing_leader_at(4 * step - FIRST_SEED % 4):
                await cluster.run(f"rollback app/shop --at {at} --yes")
            await check_returned_to(cluster, record)
