"""Tests of reading --at."""

from __future__ import annotations

import datetime as dt
import time

import click
import pytest

from orchestr8.cli.options.times import format_time, parse_time

NOW = dt.datetime(2027, 11, 1, 23, 30, tzinfo=dt.UTC)


@pytest.fixture(autouse=True)
def in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("0:15:59", "2027-11-02 00:15:59+01:00"),
        ("23:00 UTC", "2027-11-02 00:00:00+01:00"),
        ("2027-07-01 18:00", "2027-07-01 18:00:00+02:00"),
        ("2027-07-01T18:00:00.7Z", "2027-07-01 20:00:00+02:00"),
        *((f"10{unit} ago", "2027-11-02 00:20:00+01:00") for unit in ("m", "min", " min", " mins", " Minutes")),
        ("2 hours ago", "2027-11-01 22:30:00+01:00"),
        ("five minutes ago", "2027-11-02 00:25:00+01:00"),
        ("an hour ago", "2027-11-01 23:30:00+01:00"),
        ("half an hour ago", "2027-11-02 00:00:00+01:00"),
        *((f"{each} ago", "2027-11-01 23:00:00+01:00") for each in ("1h30m", "1.5h", "1 hour and 30 minutes")),
        ("2 days ago", "2027-10-31 01:30:00+02:00"),  # 48 hours, although the clocks have changed
        *(
            (each, "2027-11-01 18:00:00+01:00")  # in UTC, that day has not ended yet
            for each in ("yesterday 18:00", "Yesterday at 6 PM", "6pm yesterday", "mon 6pm", "last Monday, 18:00")
        ),
        ("yesterday 2:30 p.m.", "2027-11-01 14:30:00+01:00"),
        ("yesterday 12pm", "2027-11-01 12:00:00+01:00"),
        ("yesterday noon", "2027-11-01 12:00:00+01:00"),
        ("12am", "2027-11-02 00:00:00+01:00"),
        ("today 12:15:30am", "2027-11-02 00:15:30+01:00"),
        ("2:30pm UTC", "2027-11-01 15:30:00+01:00"),
        ("saturday 9am", "2027-10-30 09:00:00+02:00"),
        ("sunday 9am", "2027-10-31 09:00:00+01:00"),
        ("tuesday 0:10", "2027-11-02 00:10:00+01:00"),
        ("last tuesday 0:10", "2027-10-26 00:10:00+02:00"),
    ],
)
def test_time_is_read_in_the_users_zone(text, shown):
    assert format_time(parse_time(text, NOW)) == shown == format_time(parse_time(shown, NOW))


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("14:31", "future"),
        ("2027-10-31 02:30", "clocks changed"),
        ("2027-03-01", "not a time"),
        ("0:15.59", "not a time"),
        ("0:15+01:75", "not a time"),
        *((each, "future") for each in ("2:30pm", "today 9am", "tuesday 9am")),
        ("sunday 2:30am", "clocks changed"),
        ("2027-03-28 2:30am", "clocks changed"),
        ("10 months ago", "--at: '10 months ago' is not a time"),
        *((each, "not a time") for each in ("yesterday", "yesterday 6", "6", "13pm", "0am", "2.30pm", "monkey 6pm")),
        *((each, "not a time") for each in ("10 ago", "1h30 ago", "1,5 hours ago", "10 minutes", "ago", "-5m ago")),
        *((each, "not a time") for each in ("an hour and a half ago", "today 6pm yesterday", "6pm PST", "noon am")),
        ("99999999999999 weeks ago", "not a time"),
        ("25:00", "not a time"),
    ],
)
def test_unclear_time_is_refused(text, words):
    with pytest.raises(click.UsageError, match=words):
        parse_time(text, NOW)
