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
        ("10m ago", "2027-11-02 00:20:00+01:00"),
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
        ("10min ago", "--at: '10min ago' is not a time"),
        ("25:00", "not a time"),
    ],
)
def test_unclear_time_is_refused(text, words):
    with pytest.raises(click.UsageError, match=words):
        parse_time(text, NOW)
