from __future__ import annotations

import datetime as dt
import random

import pytest

from orchestr8.api.cluster.node import Node
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.backup_status import PERIOD_SECONDS, BackupCost, ChangeWatch, VolumeBackupStatus
from orchestr8.master.storage.backups.continuous.groups import WatchedVolume
from orchestr8.master.storage.backups.continuous.pace import choose_periods
from orchestr8.master.storage.listing import BoundClaim
from tests.support.seeds import FIRST_SEED

NOW = dt.datetime(2030, 1, 1, tzinfo=dt.UTC)


def volume(node="w1", *, is_busy=True, period=PERIOD_SECONDS, **cost):
    at = NOW if is_busy else NOW - dt.timedelta(days=1)
    watch = ChangeWatch(at=at, period_seconds=period, cost=BackupCost(**cost))
    return WatchedVolume(BoundClaim(None, None, Node(metadata=ObjectMeta(name=node))), VolumeBackupStatus(), watch, at)


@pytest.mark.parametrize(
    ("groups", "periods"),
    [
        ([[volume(processor=7)], [volume("w2", processor=7)]], [210, 210]),
        ([[volume(processor=0.35)], [volume(processor=70)]], [210, 2_100]),
        ([[volume(processor=0.1), volume("w2", processor=73.5)]], [2_100]),
        ([[volume(processor=70, pause=9, earlier_pause=9, is_busy=False, period=2_100)]], [210]),
        ([[volume(pause=30, earlier_pause=2)], [volume(pause=10, earlier_pause=12)]], [210, 1_000]),
        ([[volume(check=15.75, is_busy=False)]], [2_100]),
        ([[volume(processor=80, period=2_100)], [volume("w2", processor=100, period=2_100)]], [2_100, 2_858]),
        ([[volume(processor=1e6)]], [43_200]),
    ],
)
def test_only_a_costly_group_is_slowed(groups, periods):
    assert choose_periods(groups, NOW) == pytest.approx(periods, abs=1)


def test_no_node_exceeds_its_budget():
    rng = random.Random(FIRST_SEED)
    for _ in range(50):
        groups = [
            [volume(rng.choice("ab"), processor=rng.lognormvariate(-1, 1), check=rng.random() / 20) for _ in range(2)]
            for _ in range(rng.randrange(1, 60))
        ]
        paced = [
            (each, period) for group, period in zip(groups, choose_periods(groups, NOW), strict=True) for each in group
        ]
        for node in "ab":
            costs = ((each.watch.cost, period) for each, period in paced if each.node == node)
            assert sum((cost.processor + cost.check * 210 / 45) / period for cost, period in costs) < 0.043
