"""Tests of cron schedules: a run is due at each matching local minute, including across clock changes."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from orchestr8.api.workloads.schedule import Schedule, parse, zone

NEW_YORK = "America/New_York"
# Lord Howe shifts by half an hour, St John's used to shift at 00:01, and Apia once skipped a whole day.
ZONES = ("UTC", NEW_YORK, "Europe/Berlin", "Australia/Lord_Howe", "America/St_Johns", "Pacific/Apia", "Asia/Kolkata")


def at(text: str) -> datetime:
    return datetime.fromisoformat(text)


@pytest.mark.parametrize(
    ("text", "after", "run"),
    [
        ("* * * * *", "2026-01-05T10:07:30", "2026-01-05T10:08:00"),
        ("*/15 * * * *", "2026-01-05T10:00:00", "2026-01-05T10:15:00"),
        ("5/20 * * * *", "2026-01-05T10:25:00", "2026-01-05T10:45:00"),
        ("0 9-17/4 * * *", "2026-01-05T13:00:00", "2026-01-05T17:00:00"),
        ("30 4 1,15 * *", "2026-01-05T10:00:00", "2026-01-15T04:30:00"),
        ("0 0 * * MON-fri", "2026-01-03T00:00:00", "2026-01-05T00:00:00"),  # from a Saturday
        ("0 0 13 * fri", "2026-01-05T00:00:00", "2026-01-09T00:00:00"),  # either day field may match
        ("0 0 13 * *", "2026-01-05T00:00:00", "2026-01-13T00:00:00"),
        # a step counts as restricting the day of the month
        ("0 0 */2 * mon", "2026-01-05T00:00:00", "2026-01-07T00:00:00"),
        ("0 0 ? jun,Dec ?", "2026-01-05T00:00:00", "2026-06-01T00:00:00"),
        ("0 0 29 2 *", "2096-03-01T00:00:00", "2104-02-29T00:00:00"),
        ("@hourly", "2026-01-05T10:00:00", "2026-01-05T11:00:00"),
        ("@daily", "2026-01-05T10:00:00", "2026-01-06T00:00:00"),
        ("@weekly", "2026-01-05T10:00:00", "2026-01-11T00:00:00"),
        ("@monthly", "2026-01-05T10:00:00", "2026-02-01T00:00:00"),
        ("@yearly", "2026-01-05T10:00:00", "2027-01-01T00:00:00"),
        ("@every 30s", "2026-01-05T01:00:00", "2026-01-05T01:01:00"),
        ("@every 90.5s", "2026-01-05T01:00:00", "2026-01-05T01:01:30"),
        ("@every 2562047h", "2026-01-05T01:00:00", "2262-04-11T23:00:00"),
        ("@every 90m", "2026-01-05T01:00:00", "2026-01-05T01:30:00"),
        ("0 0 31 2 *", "2026-01-05T10:00:00", None),
    ],
)
def test_the_next_run(text: str, after: str, run: str | None) -> None:
    next_run = parse(text).after(at(f"{after}+00:00"), UTC)
    assert next_run == (at(f"{run}+00:00") if run is not None else None)


@pytest.mark.parametrize(
    ("text", "after", "run"),
    [
        ("0 2 * * *", "2026-03-08T00:00:00-05:00", "2026-03-09T02:00:00-04:00"),  # 2:00 does not exist that day
        ("0 1 * * *", "2026-11-01T00:00:00-04:00", "2026-11-01T01:00:00-04:00"),  # 1:00 occurs twice that day
        ("0 1 * * *", "2026-11-01T01:00:00-04:00", "2026-11-01T01:00:00-05:00"),
        ("0 1 * * *", "2026-11-01T01:00:00-05:00", "2026-11-02T01:00:00-05:00"),
        ("0 * * * *", "2026-03-08T01:00:00-05:00", "2026-03-08T03:00:00-04:00"),
    ],
)
def test_runs_around_daylight_saving_changes(text: str, after: str, run: str) -> None:
    assert parse(text).after(at(after), zone(NEW_YORK)) == at(run)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("* * * *", "expected 5 fields (minute, hour, day of the month, month, day of the week), found 4"),
        ("60 * * * *", "minute: '60' is not between 0 and 59"),
        ("* 5-3 * * *", "hour: the range '5-3' ends before it starts"),
        ("* * 0 * *", "day of the month: '0' is not between 1 and 31"),
        ("* * * january *", "month: 'january' is not between 1 and 12"),
        ("* * * * 7", "day of the week: '7' is not between 0 and 6"),
        ("*/0 * * * *", "the step of '*/0' must be at least 1"),
        ("1,,2 * * * *", "minute: '' is invalid: use a value such as"),
        ("٣ * * * *", "minute: '٣' is not between 0 and 59"),
        ("@often", "'@often' is not a known macro: use @yearly"),
        ("@every now", "is not a duration"),
        ("@every 99999999h", "use at most 2562047h"),
        pytest.param("@every " + "999999999h" * 30, "use at most 2562047h", id="sum-of-intervals"),
        pytest.param("0-59," * 1_000 + "0 * * * *", "at most 4096 characters", id="long-list"),
        ("TZ=UTC 0 0 * * *", "use timeZone"),
    ],
)
def test_invalid_schedule_error_names_the_field(text: str, message: str) -> None:
    with pytest.raises(ValueError) as raised:
        parse(text)
    assert message in str(raised.value)


@pytest.mark.parametrize("name", ["", "Local", "Europe", "../etc/passwd", "Mars/Olympus"])
def test_an_unknown_time_zone_is_refused(name: str) -> None:
    with pytest.raises(ValueError, match="unknown time zone"):
        zone(name)


def _numbers(low: int, high: int) -> st.SearchStrategy[str]:
    some = st.lists(st.integers(low, high), min_size=1, max_size=4).map(lambda numbers: ",".join(map(str, numbers)))
    return st.one_of(st.just("*"), some, st.integers(2, 9).map(lambda step: f"*/{step}"))


SCHEDULES = st.tuples(_numbers(0, 59), _numbers(0, 23), _numbers(1, 31), _numbers(1, 12), _numbers(0, 6)).map(" ".join)
MINUTES = st.integers(0, 30 * 366 * 24 * 60)


def _fits(schedule: Schedule, local: datetime) -> bool:
    if (local.month in schedule.months, local.hour in schedule.hours, local.minute in schedule.minutes) != (True,) * 3:
        return False
    days = (local.day in schedule.days, (local.weekday() + 1) % 7 in schedule.weekdays)
    return any(days) if schedule.either_day else all(days)


@settings(max_examples=60, deadline=None)
@given(SCHEDULES, st.sampled_from(ZONES), MINUTES)
@example(
    "* * * * *", "America/St_Johns", (at("2008-11-02T00:00:00+00:00") - at("2000-01-01T00:00:00+00:00")).days * 1440
)
@example("0 0 * * *", "Pacific/Apia", (at("2011-12-29T00:00:00+00:00") - at("2000-01-01T00:00:00+00:00")).days * 1440)
def test_next_run_is_the_first_matching_minute(text: str, name: str, minutes: int) -> None:
    schedule, place = parse(text), zone(name)
    after = at("2000-01-01T00:00:00+00:00") + timedelta(minutes=minutes)
    run = schedule.after(after, place)
    assert run is None or (run > after and _fits(schedule, run.astimezone(place)))
    for passed in range(1, 3 * 1440):
        minute = after + timedelta(minutes=passed)
        if _fits(schedule, minute.astimezone(place)):
            assert run == minute
            return
    assert run is None or run >= after + timedelta(days=3)


@settings(max_examples=60, deadline=None)
@given(SCHEDULES, st.sampled_from(ZONES), MINUTES, st.integers(1, 4 * 1440))
def test_latest_run_is_the_last_in_the_interval(text: str, name: str, minutes: int, length: int) -> None:
    schedule, place = parse(text), zone(name)
    after = at("2000-01-01T00:00:00+00:00") + timedelta(minutes=minutes)
    until = after + timedelta(minutes=length)
    assert schedule.latest(after, until, place) == max(schedule.runs(after, until, place), default=None)
