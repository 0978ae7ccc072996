from __future__ import annotations

import datetime as dt

from orchestr8.backup.restic.messages import Retention
from orchestr8.backup.restic.snapshots import Snapshot, Summary, complete_backups, expired_snapshots

START = dt.datetime(2030, 1, 1, 3, tzinfo=dt.UTC)
NOTHING = Retention(last=0, daily=0, weekly=0, monthly=0)


def run(day: int, volume: str = "v", *, receipt_bytes: int | None = 65) -> list[Snapshot]:
    time, tags = START + dt.timedelta(days=day), (f"run={day}", f"volume={volume}")
    files = Snapshot(id=f"files{day}", time=time, hostname="orchestr8", tags=tags)
    if receipt_bytes is None:
        return [files]
    earlier, summary = time - dt.timedelta(milliseconds=1), Summary(receipt_bytes)
    return [files, Snapshot(id=f"receipt{day}", time=earlier, hostname="orchestr8-receipt", tags=tags, summary=summary)]


def test_only_files_with_a_confirmed_receipt_count() -> None:
    snapshots = [*run(4), *run(1), *run(2, receipt_bytes=None), *run(3, receipt_bytes=0)]
    assert [each.id for each in complete_backups(snapshots)] == ["files1", "files4"]


def test_incomplete_runs_and_other_volumes_never_displace_a_backup() -> None:
    foreign = Snapshot(id="foreign", time=START, hostname="laptop")
    snapshots = [foreign, *run(0, "earlier"), *run(1), *run(2, receipt_bytes=None), *run(3), *run(4, receipt_bytes=0)]
    assert [each.id for each in expired_snapshots(snapshots, "v", NOTHING)] == ["files1", "receipt1", "files2"]
    assert expired_snapshots(run(1, receipt_bytes=None), "v", NOTHING) == []


def test_retention_keeps_the_newest_backup_of_each_period() -> None:
    snapshots = [each for day in range(70) for each in run(day)]
    expired = expired_snapshots(snapshots, "v", Retention(last=1, daily=2, weekly=3, monthly=6))
    kept = [each.time.strftime("%m-%d") for each in complete_backups(snapshots) if each not in expired]
    assert kept == ["01-01", "01-31", "02-28", "03-03", "03-10", "03-11"]
