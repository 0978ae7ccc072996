"""Tests of the instant that an application's claims have in common. Times are Unix seconds."""

from __future__ import annotations

import pytest

from orchestr8.backup.restic.messages import BackupRecord
from orchestr8.errors import Conflict
from orchestr8.master.storage.recovery.instants import ClaimPast, choose_same_instant, describe_gap, span_at
from orchestr8.master.storage.recovery.points import ClaimArchive
from tests.support.backup.wal_records import base, time, upload


def files(name: str, *times: int, until: int = 0, is_continuous: bool = True) -> ClaimPast:
    backups = [BackupRecord(id=f"{name}{each}", at=time(each), is_continuous=is_continuous) for each in times]
    return ClaimPast(ClaimArchive(name, backups), time(until))


def database(uploaded: int, until: int = 0) -> ClaimPast:
    return ClaimPast(ClaimArchive("db", [base(10, 1)], [upload(uploaded, 1, 2)]), time(until))


@pytest.mark.parametrize(
    ("pasts", "gap", "instant", "times"),
    [
        ([database(900), files("a", 300, 600)], "a is 5m older than that of claim db", 600, [600, 600]),
        ([database(900), files("a", 20, until=900)], "", 900, [900, 20]),
        ([database(900), files("a", 20, until=840)], "a is 60s older than that of claim db", 840, [840, 20]),
        ([database(20, until=900), files("a", 600)], "", 600, [20, 600]),
        ([database(580), files("a", 300, 600)], "db is 20s older than that of claim a", 300, [300, 300]),
        ([files("a", 100, 600), files("b", 100, 300)], "b is 5m older than that of claim a", 300, [100, 300]),
    ],
    ids=["old files", "idle files", "files idle until", "idle database", "late archive", "half of a backup"],
)
def test_claims_return_to_their_last_common_instant(pasts, gap, instant, times):
    assert describe_gap([each.span for each in pasts]) == (gap and f"The data of claim {gap}.")
    at, points = choose_same_instant(pasts, time(1_000))
    assert (at, [each.at for each in points]) == (time(instant), [*map(time, times)])
    assert not describe_gap([span_at(past, point, at) for past, point in zip(pasts, points, strict=True)])
    for past, point in zip(pasts, points, strict=True):
        assert point.backup.replay is None or point.backup.replay.until == (at if past.newest.at > at else None)


def test_scheduled_backups_of_different_times_are_not_called_one_instant():
    pasts = [files("a", 100, 600, is_continuous=False), files("b", 300, is_continuous=False)]
    at, points = choose_same_instant(pasts, time(1_000))
    assert "a is 3m20s older" in describe_gap([span_at(*each, at) for each in zip(pasts, points, strict=True)])


def test_claim_without_an_early_enough_backup_is_named():
    with pytest.raises(Conflict, match="claim a has no backup from 1970-01-01 00:05:00 UTC or earlier"):
        choose_same_instant([files("a", 600), files("b", 300)], time(1_000))
