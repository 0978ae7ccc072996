"""Parse a CronJob's schedule and compute its runs. The first byte of an input chooses the time zone and the date."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import product

from orchestr8 import limits
from orchestr8.api.workloads import schedule
from tests.fuzz.target import Target

_ZONES = (None, "Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Asia/Kathmandu")
_DATES = ((2026, 3, 28), (2026, 4, 4), (2026, 9, 5), (2026, 10, 24), (2096, 3, 1))  # before clock changes and 2100
_STARTS = list(product(_ZONES, _DATES))
_SEEDS = ("* * * * *", "30 2 * * *", "*/5 1-3,7 1/2 jan-MAR sun", "0 0 29 2 ?", "0 0 31 2 *", "@daily", "@every 1h30m")


def run(data: bytes) -> None:
    try:
        parsed = schedule.parse(data[1:].decode(errors="replace"))
    except ValueError:
        return
    zone_name, date = _STARTS[data[0] % len(_STARTS)]
    zone, start = schedule.zone(zone_name), datetime(*date, 12, 0, 30, tzinfo=UTC)
    first = parsed.after(start, zone)
    if first is None:
        return
    assert first > start
    assert parsed.latest(start, first, zone) == first
    assert parsed.latest(start, first - timedelta(seconds=1), zone) is None
    if parsed.every is None:
        local = first.astimezone(zone)
        assert local.minute in parsed.minutes and local.hour in parsed.hours and local.month in parsed.months


# A controller parses the schedule of a stored object on the event loop.
TARGET = Target(
    run,
    seeds=lambda: (bytes([index]) + text.encode() for index, text in enumerate(_SEEDS)),
    max_bytes=limits.OBJECT_BYTES,
    budget_seconds=0.1,
    words=(b"@every ", b"999999999h", b"TZ=", b"dec", b"sat", b"*/", b"ms", b"0-59,"),
)
