"""Volumes are backed up together after each change. "shop" has two, beside an idle neighbour."""

from __future__ import annotations

import datetime as dt
import random
from contextlib import asynccontextmanager

import pytest
import trio

from orchestr8.api.application import STORED_KIND
from orchestr8.api.storage.backup_status import read_backup_status
from orchestr8.api.storage.volume import node_of
from orchestr8.master.volume_rules.volume_backups import protected_until
from tests.simulation.procedures.harness import simulated_cluster
from tests.simulation.procedures.shop import VOLUME, deploy
from tests.support.seeds import FIRST_SEED

CLAIMS = "shop-data", "shop-media"
FIVE_MINUTES = dt.timedelta(minutes=5)


@pytest.fixture
def start(tmp_path, inline_threads):
    @asynccontextmanager
    async def start(masters=1):
        async with simulated_cluster(tmp_path, masters=masters) as cluster:
            await cluster.set_backup_target()
            await cluster.run(f"deploy --image {cluster.push('registry.test/blog:1')} {VOLUME}")
            await cluster.run(deploy(cluster, "v1", VOLUME))
            await cluster.run(deploy(cluster, "v1", "--volume media:/media:64Mi --storage-class disk"))
            assert at_risk(cluster) == "everything"
            await trio.sleep(480)
            assert at_risk(cluster) == at_risk(cluster, "blog") == "<1m"
            yield cluster

    return start


def at_risk(cluster, name="shop"):
    return cluster.view.stored(STORED_KIND, "default", name).obj.status["atRisk"]


def backups(cluster, claim):
    return cluster.storage.backups[f"volumes/default/{claim}"]


def saved(cluster, claim):
    return [line.rpartition(" #")[0] for line in backups(cluster, claim)[-1][1].decode().splitlines()]


async def test_every_write_is_saved_within_five_minutes_and_the_report_is_never_too_good(start, autojump_clock):
    async with start() as cluster:
        rng, written, idle = random.Random(FIRST_SEED), [], len(backups(cluster, "blog-data"))
        for number in range(60):
            for claim in CLAIMS:
                cluster.storage.write(claim, str(number))
            written.append(cluster.world.clock.now())
            await trio.sleep(rng.choice([3, 3, 17, 50]))
            now, (first, second) = cluster.world.clock.now(), (saved(cluster, each) for each in CLAIMS)
            assert first == second
            if missing := written[len(first) :]:
                assert now - missing[0] <= {"<1m": dt.timedelta(minutes=1), "<5m": FIVE_MINUTES}[at_risk(cluster)]
                assert protected_until(cluster.view, cluster.storage.volume(CLAIMS[0]), now) <= missing[0]
        first, second = ([record.at for record, _ in backups(cluster, each)[2:]] for each in CLAIMS)
        assert first == second and 2 < len(first) <= (written[-1] - written[0]) / dt.timedelta(seconds=210) + 2
        assert all(record.is_continuous for record, _ in backups(cluster, CLAIMS[0])[1:])
        assert len(backups(cluster, "blog-data")) == idle


async def test_an_idle_cluster_uploads_and_writes_nothing_and_stays_up_to_date(start, autojump_clock):
    async with start() as cluster:
        counts = {name: len(each) for name, each in cluster.storage.backups.items()}
        volumes = [cluster.storage.volume(each) for each in CLAIMS]
        await trio.sleep(900)
        assert {name: len(each) for name, each in cluster.storage.backups.items()} == counts
        assert [cluster.storage.volume(each) for each in CLAIMS] == volumes
        assert "3 of 3 up to date (at most 60s of writes at risk" in await cluster.fail("status --check", 0)
        cluster.storage.write("shop-media", "late")
        await trio.sleep(60)
        assert saved(cluster, "shop-media") == ["late"]
        assert len(backups(cluster, "shop-data")) == counts["volumes/default/shop-data"]


async def test_manual_backups_of_one_volume_do_not_delay_the_other(start, autojump_clock):
    async with start() as cluster:
        for number in range(3):
            for claim in CLAIMS:
                cluster.storage.write(claim, str(number))
            await cluster.run("volume backup shop-data")
            await trio.sleep(90)
        assert saved(cluster, "shop-media")


async def test_a_claim_with_a_schedule_keeps_it_and_shows_the_risk(start, autojump_clock):
    async with start() as cluster:
        await cluster.run("annotate pvc/shop-media 'orchestr8.io/backup-schedule=@every 24h'")
        for claim in CLAIMS:
            cluster.storage.write(claim, "new")
        await trio.sleep(660)
        assert [saved(cluster, each) for each in CLAIMS] == [["new"], []]
        assert at_risk(cluster) == "<15m"


@pytest.mark.parametrize("had_quorum", [True, False])
async def test_a_new_leader_trusts_the_last_one_only_while_that_was_in_contact(start, autojump_clock, had_quorum):
    async with start(masters=3) as cluster:
        await trio.sleep(300)
        volume, lost_at = cluster.storage.volume("shop-data"), cluster.world.clock.now()
        await cluster.kill_leader()
        if not had_quorum:
            follower = next(each for each in cluster.world.masters.values() if each.running)
            await follower.kill()
            await trio.sleep(300)
        await cluster.world.workers[node_of(volume)].lose_power()
        if not had_quorum:
            await follower.start()
        await cluster.restart_masters()
        await trio.sleep(120)
        watch = read_backup_status(volume := cluster.storage.volume("shop-data")).watch
        until = protected_until(cluster.view, volume, cluster.world.clock.now())
        assert until == watch.unsaved_since <= lost_at
        assert not had_quorum or lost_at - until < dt.timedelta(seconds=75)
