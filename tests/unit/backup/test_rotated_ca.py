"""Tests of backups during a CA rotation."""

from __future__ import annotations

import random
from pathlib import Path

import trio
from trio.testing import MockClock

from orchestr8.backup import new_cluster, recovery_keys, schedule
from orchestr8.backup.manager import BackupManager
from orchestr8.backup.protocols import BackupLocation
from orchestr8.config import BackupSection, NetworkSection
from orchestr8.pki import authorities, ca
from orchestr8.pki.authorities import Authorities, Step
from orchestr8.pki.trust import Trust
from orchestr8.util.names import NameGenerator
from tests.support.backup import build
from tests.support.backup.master import FixedClock, LocalStore


async def test_backup_holds_both_cas_and_dropping_one_triggers_another(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    own = Authorities(build.authority()).begun(ca.create(build.NOW, is_successor=True), 1).at_step(Step.SIGN)
    trust, rng = Trust(own), random.Random(1)
    place = BackupLocation(BackupSection(), NetworkSection(), tmp_path / "backups", tmp_path / "pki")
    recovery_keys.save(place.pki, [build.KEY])
    manager = BackupManager(
        LocalStore(), place, trust, "m1", clock=FixedClock(build.NOW), names=NameGenerator(rng), rng=rng
    )

    async def newest(reason: str) -> Path:
        while True:
            entries = await manager.entries()
            if entries and entries[0].header.reason == reason:
                assert entries[-1].header.cluster in manager.clusters, "the first one can still be restored here"
                return place.directory / entries[0].name
            await trio.sleep(60)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(manager.run)
        during = await newest(schedule.FIRST)
        trust.use(own.at_step(Step.DROP), {})
        after = await newest(schedule.NEW_CA)
        nursery.cancel_scope.cancel()
    for file, wanted in ((during, own), (after, trust.authorities)):
        directory = tmp_path / file.stem
        await new_cluster.restore_into_new_cluster(
            file, [build.KEY], directory, "m1", "10.0.0.1:7443", force=False, now=build.NOW, rng=rng
        )
        assert authorities.encode(authorities.load(directory / "pki")) == authorities.encode(wanted)
