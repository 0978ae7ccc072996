"""Tests of the backup schedule: staggered daily backups, weekly verification and retention."""

from __future__ import annotations

import datetime as dt

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.backup import schedule

NOON = dt.datetime(2026, 11, 24, 12, 0, tzinfo=dt.UTC)
HOUR = dt.timedelta(hours=1)
times = st.datetimes(dt.datetime(2026, 1, 1), dt.datetime(2027, 1, 1), timezones=st.just(dt.UTC))
hours = st.integers(0, 23)


@given(times, hours, st.sampled_from(["m1", "m2", "m3"]))
def test_daily_slot_is_within_an_hour_of_the_configured_time(now: dt.datetime, hour: int, name: str) -> None:
    slot = schedule.last_slot(now, hour, name)
    assert dt.timedelta(0) <= now - slot < dt.timedelta(days=1)
    assert slot - slot.replace(hour=hour, minute=0, second=0) < HOUR
    assert schedule.last_slot(slot, hour, name) == slot
    assert schedule.last_slot(slot - dt.timedelta(seconds=1), hour, name) == slot - dt.timedelta(days=1)


def test_masters_have_different_slots() -> None:
    assert len({schedule.last_slot(NOON, 2, f"m{number}") for number in range(1, 6)}) == 5


@given(times, hours)
def test_next_backup_is_due_within_a_day(now: dt.datetime, hour: int) -> None:
    assert not schedule.due(now, now, hour, "m1")
    assert schedule.due(now + dt.timedelta(days=1), now, hour, "m1")


@pytest.mark.parametrize(
    "newest, expected",
    [
        (None, schedule.FIRST),
        ((NOON - 2 * HOUR, "0.1"), ""),
        ((NOON - 24 * HOUR, "0.1"), schedule.DAILY),  # the master was down at 02:00
        ((NOON - 2 * HOUR, "0.0"), schedule.UPGRADE),
    ],
)
def test_reason_for_a_due_backup(newest: tuple[dt.datetime, str] | None, expected: str) -> None:
    assert schedule.reason(NOON, newest, 2, "m1", "0.1") == expected


def test_verification_is_due_weekly() -> None:
    week = dt.timedelta(days=7)
    assert not schedule.verify_due(NOON, None, None)
    assert schedule.verify_due(NOON, NOON, None)
    assert schedule.verify_due(NOON, NOON, NOON - week)
    assert not schedule.verify_due(NOON, NOON, NOON - week + HOUR)


names = st.sets(st.sampled_from([f"orchestr8-202611{day:02}T000000Z-r1.o8b" for day in range(1, 29)]))


@given(names, st.integers(1, 20))
def test_retention_keeps_the_newest_backups(backups: set[str], keep: int) -> None:
    gone = schedule.backups_to_prune(backups, keep)
    assert sorted(backups - set(gone)) == sorted(backups)[-keep:]


@given(names, names, st.integers(1, 20))
def test_copy_plan_leaves_the_newest_backups_on_the_target(here: set[str], there: set[str], keep: int) -> None:
    upload, delete = schedule.to_copy(here, there, keep)
    assert sorted(there.union(upload) - set(delete)) == sorted(here | there)[-keep:]
    assert not there.intersection(upload) and there.issuperset(delete)
    assert upload == sorted(upload, reverse=True)
