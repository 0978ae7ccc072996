"""Tests of the maintenance window's syntax and times."""

from __future__ import annotations

import datetime as dt

import pytest

from orchestr8.api.cluster.maintenance_settings import MaintenanceSettings, next_opening, parse_window
from tests.support.apiserver.local_api import Api


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("Sun 03:00-05:00", "Sun 03:00-05:00"),
        ("  sunday  3:00 - 5:00 ", "Sun 03:00-05:00"),
        ("Sundays, 03.00\u201305.00", "Sun 03:00-05:00"),
        ("every SUN from 3am to 5 AM", "Sun 03:00-05:00"),
        ("Sun 0300-0500", "Sun 03:00-05:00"),
        ("tues and thurs 3-5pm", "Tue,Thu 15:00-17:00"),
        ("Fri..Mon 12am-12:30am", "Mon,Fri,Sat,Sun 00:00-00:30"),
        ("weekdays 22:00-24:00", "Mon,Tue,Wed,Thu,Fri 22:00-24:00"),
        ("Sat, Sun 23:00-01:00", "Sat,Sun 23:00-01:00"),
        ("Sun 23:00 - Mon 01:00", "Sun 23:00-01:00"),
        ("03:00-05:00", "Daily 03:00-05:00"),
        ("every day 0:00-24:00", "Daily 00:00-24:00"),
    ],
)
def test_spellings(text, normal):
    assert str(parse_window(text, is_new=True)) == normal
    assert parse_window(normal) == parse_window(text)


@pytest.mark.parametrize(
    "text",
    [
        *("", "Sun", "Sun 03:00", "Son 03:00-05:00", "S 3-5", "Sun 03:00-03:00", "Sun 03:60-05:00", "Sun 25:00-26:00"),
        *(
            "Sun 24:00-01:00",
            "Sun 11-1am",
            "Sun 3pm-5",
            "Sun 13pm-14pm",
            "Sat 03:00-Sun 05:00",
            "0 3 * * 0",
            "Mon- 3-5",
        ),
    ],
)
def test_unclear_windows_are_rejected(text):
    with pytest.raises(ValueError, match=r"write|window|time of day"):
        parse_window(text)


@pytest.mark.parametrize(
    ("window", "now", "start", "end"),
    [
        ("Sun 03:00-05:00", "01-01 00:00", "01-04 02:00", "01-04 04:00"),
        ("Sun 03:00-05:00", "07-05 02:59", "07-05 01:00", "07-05 03:00"),
        ("Sun 03:00-05:00", "07-05 03:00", "07-12 01:00", "07-12 03:00"),
        ("Sun 23:00-01:00", "01-04 23:30", "01-04 22:00", "01-05 00:00"),  # it is Monday in Berlin
        # The clocks skip 02:00 to 03:00 on 29 March, and repeat that hour on 25 October.
        ("Sun 01:00-04:00", "03-28 00:00", "03-29 00:00", "03-29 02:00"),
        ("Sun 02:00-03:00", "03-28 00:00", "03-29 01:00", "03-29 02:00"),
        ("Sun 02:00-02:30", "03-28 00:00", "03-29 01:00", "03-29 01:30"),
        ("Sun 02:00-03:00", "10-25 01:30", "10-25 00:00", "10-25 02:00"),
        ("Sun 03:00-05:00", "10-24 00:00", "10-25 02:00", "10-25 04:00"),
    ],
)
def test_openings_follow_the_local_clock(window, now, start, end):
    now, start, end = (dt.datetime.fromisoformat(f"2026-{each}Z") for each in (now, start, end))
    assert next_opening(MaintenanceSettings(window=window, time_zone="Europe/Berlin"), now) == (start, end)


def test_the_window_is_off_by_default():
    assert next_opening(MaintenanceSettings(), dt.datetime.now(dt.UTC)) is None


@pytest.mark.parametrize(("field", "text"), [("window", "Sun"), ("timeZone", "Berlin"), ("timeZone", "localtime")])
async def test_the_api_names_an_invalid_field(field, text):
    settings = {"metadata": {"name": "cluster"}, "spec": {"maintenance": {field: text}}}
    answer = await Api().call("POST", "/apis/orchestr8.io/v1/clustersettings", settings)
    assert answer.status == 422 and f"spec.maintenance.{field}" in answer.value["message"]


def test_a_new_window_across_noon_must_say_when_it_ends():
    with pytest.raises(ValueError, match="write 'Mon 12:30-13:30', or 'Mon 12:30-01:30' to end on the next day"):
        parse_window("Mon 12:30-1:30", is_new=True)
    for text in ("Mon 12:30-01:30", "Mon 12:30pm-1:30am", "Mon 12:30 - Tue 1:30"):
        assert parse_window(text, is_new=True) == parse_window("Mon 12:30-1:30")
    assert str(parse_window("Mon 23-1", is_new=True)) == "Mon 23:00-01:00"
