"""Tests of choosing the base backup and the uploads for a time. Times are Unix seconds."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import Conflict
from orchestr8.master.storage.recovery.points import ClaimArchive, DataHistory, count_needed_backups
from tests.support.backup.wal_records import DAY, base, time, upload


def chosen(at: int, *archives: ClaimArchive) -> str:
    backup = DataHistory(archives, time(1_000)).replay_until(time(at)).backup
    return " ".join([backup.id, *(backup.replay.uploads if backup.replay else ())])


def test_backup_of_an_abandoned_branch_is_no_base_after_a_rollback():
    uploads = [upload(20, 1, 2), upload(50, 2, 3, (1, 50, True), parent="u20")]
    uploads.append(upload(90, 2, 4, (1, 25), (60, 90), parent="u20"))  # rolled back to a snapshot of second 25
    archive = ClaimArchive("db", [base(10, 1), base(30, 2)], uploads)
    assert [chosen(each, archive) for each in (30, 31, 59, 60)] == ["b10 u20 u50", "b30 u50", "b30 u50", "b10 u20 u90"]
    assert DataHistory([archive], time(100)).ranges() == [(time(11), time(90))]


@pytest.mark.parametrize(
    "later", [upload(90, 5, 6), upload(90, 5, 6, parent="deleted"), upload(90, 2, 6, (1, 15), (61, 90), parent="u20")]
)
def test_time_in_a_gap_is_refused_with_the_nearest_ones_in_its_zone(later):
    history = DataHistory([ClaimArchive("db", [base(10, 1), base(60, 5)], [upload(20, 1, 2), later])], time(100))
    with pytest.raises(Conflict, match=r"--at '1970-01-01 02:00:20\+02:00' or --at '1970-01-01 02:01:01\+02:00'"):
        history.replay_until(time(40).astimezone(dt.timezone(dt.timedelta(hours=2))))
    assert history.replay_until(time(20)).is_exact and history.replay_until(time(61)).is_exact


@pytest.mark.parametrize("run", [1, 55], ids=["undeleted", "new database"])
def test_replay_for_an_earlier_volume_ends_before_the_backups_of_its_successor(run):
    backups = [base(10, 1), base(60, 2, run)]
    archive = ClaimArchive("db", backups, [upload(20, 1, 2), upload(90, 2, 3, (run, 90), parent="u20")])
    points = [archive.newest_point(each) for each in backups]
    assert [(each.backup.id, each.at) for each in points] == [("b10", time(20)), ("b60", time(90))]


def test_idle_time_counts_only_if_the_volume_confirms_it():
    contents = [base(10, 1)], [upload(20, 1, 1)]
    assert chosen(900, ClaimArchive("db", *contents, head="u20")) == "b10 u20"
    with pytest.raises(Conflict):
        chosen(900, ClaimArchive("db", *contents))


def test_archive_reaches_only_beyond_the_seconds_before_its_last_write():
    running = ClaimArchive("db", [base(5, 1)], [upload(30, 1, 1, (1, 20))])
    assert [running.reaches_beyond(time(each)) for each in (19, 20, 25)] == [True, False, False]
    restarted = ClaimArchive("db", [base(5, 1)], [upload(30, 1, 1, (1, 10, True), (21, 20))])
    assert not restarted.reaches_beyond(time(15))


def test_archive_does_not_reach_beyond_a_time_in_a_gap():
    archive = ClaimArchive("db", [base(10, 1), base(60, 5)], [upload(20, 1, 2), upload(59, 5, 6)])
    assert [archive.reaches_beyond(time(each)) for each in (19, 40)] == [True, False]


def test_later_upload_cannot_claim_the_past():
    archive = ClaimArchive("db", [base(10, 1)], [upload(50, 1, 1), upload(60, 1, 1, (1, 15), (16, 60))])
    assert chosen(40, archive) == "b10 u50"


def test_each_time_belongs_to_the_major_version_that_ran():
    old = ClaimArchive("db-postgres17", [base(10, 1)], [upload(20, 1, 1, (1, 20, True))])
    new = ClaimArchive("db-postgres18", [base(45, 7, run=40)], [upload(60, 7, 7, (40, 60))])
    assert [chosen(each, new, old) for each in (39, 46)] == ["b10 u20", "b45 u60"]
    history = DataHistory([new, old], time(1_000))
    assert [history.claim_at(time(each)) for each in (39, 46)] == ["db-postgres17", "db-postgres18"]


def test_without_an_archive_the_nearest_earlier_backup_names_the_major_version():
    old = ClaimArchive("db-postgres17", [BackupRecord(id="old", at=time(10))])
    history = DataHistory([ClaimArchive("db-postgres18", [BackupRecord(id="new", at=time(20))]), old], time(100))
    assert history.replay_until(time(20)) is None
    assert [history.claim_at(time(each))[-2:] for each in (10, 20, 21)] == ["18", "17", "18"]


def test_uploads_stay_from_the_last_base_before_seven_days():
    uploads = [upload(day * DAY, day, day + 1) for day in (1, 3, 5, 8)] + [
        upload(9 * DAY, 8, 9, replaces=f"u{8 * DAY}")
    ]
    for days, expired in (((0, 2, 6), (1, 8)), ((10,), (1, 3, 8))):
        archive = ClaimArchive("db", [base(day * DAY, day) for day in days], uploads)
        assert archive.expired_uploads(time(11 * DAY)) == [f"u{day * DAY}" for day in expired]


def test_every_base_of_seven_days_is_kept_with_the_one_before():
    bases = [base(second, 1) for second in (DAY, 2 * DAY, 9 * DAY, 9 * DAY + 60, 9 * DAY + 120)]
    assert count_needed_backups(bases, time(10 * DAY)) == 4
    assert count_needed_backups([*bases, BackupRecord(id="plain", at=time(10 * DAY))], time(20 * DAY)) == 0
