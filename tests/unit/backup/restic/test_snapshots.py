from __future__ import annotations

import datetime as dt

import msgspec
import pytest

from orchestr8.api.storage.backup_policy import BackupPolicy
from orchestr8.api.storage.file_notes import FileNotes
from orchestr8.backup.restic.messages import DATABASE_CHANGED, Retention
from orchestr8.backup.restic.snapshots import Snapshot, Summary, complete_backups, expired_snapshots, files_tags
from orchestr8.master.storage.backups.plan import retention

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


@pytest.mark.parametrize(
    ("history", "kept"),
    [
        (["quiet", "changed sound", "changed corrupt", "changed"], {1, 3}),
        (["quiet", "quiet", "changed", "changed"], {1, 3}),
        (["quiet sound", "quiet", "quiet corrupt"], {0, 1, 2}),
        (["changed corrupt", "quiet sound", "changed sound"], {2}),
        (["quiet", "quiet", "written", "written"], {1, 3}),
        (["quiet", "written sound"], {0, 1}),
    ],
)
def test_doubtful_backups_never_displace_the_last_sound_one(history: list[str], kept: set[int]) -> None:
    files, snapshots = FileNotes().adding("a,b.db", DATABASE_CHANGED), []
    others = {"sound": ["sound"], "written": files_tags("changed", FileNotes().adding("pg_control", "written"))}
    for day, words in enumerate(history):
        snapshots += run(day)
        for word in words.removeprefix("quiet").split():
            tags = (*snapshots[-1].tags[:2], *others.get(word, files_tags(word, files)))
            snapshots.append(Snapshot(id=f"{word}{day}", time=snapshots[-1].time, hostname="orchestr8-note", tags=tags))
    expired = expired_snapshots(snapshots, "v", Retention(last=1, daily=0, weekly=0, monthly=0))
    assert expired == [each for each in snapshots if int(each.tag("run")) not in kept]


def test_backups_from_both_sides_of_a_step_back_do_not_displace_each_other() -> None:
    snapshots = [each for day in (1, 2, 3, 400, 401, 402, 403) for each in run(day)]
    files, receipt = run(4)
    order = f"order={(START + dt.timedelta(days=403, seconds=1)).isoformat()}"
    snapshots += [msgspec.structs.replace(files, tags=(*files.tags, order)), receipt]
    assert complete_backups(snapshots)[-1].id == "files4"
    expired = expired_snapshots(snapshots, "v", Retention(last=1, daily=3, weekly=0, monthly=0))
    assert [each.id for each in expired] == ["files1", "receipt1", "files400", "receipt400"]


@pytest.mark.parametrize("keep", [msgspec.structs.replace(NOTHING, last=2), msgspec.structs.replace(NOTHING, hourly=2)])
def test_backups_after_the_masters_listing_displace_none_that_it_wanted_to_keep(keep: Retention) -> None:
    snapshots = [each for day in range(1, 6) for each in run(day)]
    assert [each.id for each in expired_snapshots(snapshots, "v", keep, "files3")] == ["files1", "receipt1"]


def test_jump_forward_prunes_nothing_that_the_policy_had_kept() -> None:
    snapshots = [each for day in range(220) for each in run(day)]
    expired = set(expired_snapshots(snapshots, "v", Retention()))
    snapshots = [*(each for each in snapshots if each not in expired), *run(600)]
    keep = retention(BackupPolicy(), [], START + dt.timedelta(days=600), dt.timedelta(days=380))
    assert expired_snapshots(snapshots, "v", Retention()) and not expired_snapshots(snapshots, "v", keep)


def test_continuous_backups_are_thinned_whatever_the_manual_ones_between_them() -> None:
    snapshots = []
    for number in range(9 * 24 * 15):  # every four minutes for nine days, pruned every ten hours
        time, tags = START + dt.timedelta(minutes=4 * number), (f"run={number}", "volume=v")
        kind = "manual" if number == 8 * 24 * 15 + 3 else "continuous"
        snapshots.append(Snapshot(id=f"{number:08}", time=time, hostname="orchestr8", tags=(*tags, kind)))
        snapshots.append(
            Snapshot(id=f"r{number}", time=time, hostname="orchestr8-receipt", tags=tags, summary=Summary(1))
        )
        if number % 150 == 89:
            records = [each.to_record() for each in complete_backups(snapshots)]
            keep = retention(BackupPolicy(), records, time, dt.timedelta())
            expired = {each.id for each in expired_snapshots(snapshots, "v", keep)}
            snapshots = [each for each in snapshots if each.id not in expired]
    kept = [each.to_record() for each in complete_backups(snapshots)]
    ages = [(kept[-1].at - each.at) // dt.timedelta(minutes=1) for each in reversed(kept) if not each.is_manual]
    assert ages[:15] == list(range(0, 60, 4)) and ages[15:183] == list(range(60, 169 * 60, 60))
    assert sum(each.is_manual for each in kept) == 1 and len(kept) < 190
