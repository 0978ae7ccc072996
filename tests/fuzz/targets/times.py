"""Parse the time of --at. The result must be a whole second in the past, and must be accepted as it is shown."""

from __future__ import annotations

import datetime as dt

import click

from orchestr8 import limits
from orchestr8.cli.options.times import format_time, parse_time
from tests.fuzz.target import Target

_NOW = dt.datetime(2027, 11, 1, 23, 30, tzinfo=dt.UTC)
_SEEDS = (b"0:15:59", b"23:00 UTC", b"2027-07-01T18:00:00.7Z", b"0001-01-02 02:30+01:00", b"1d1.5h10m ago")


def run(data: bytes) -> None:
    try:
        at = parse_time(data.decode(errors="surrogateescape"), _NOW)
    except click.UsageError as error:
        assert error.message.startswith("--at: ")
        return
    assert at <= _NOW and not at.microsecond
    if at.year > 1972:  # the offsets of some zones had seconds until then
        assert parse_time(format_time(at), _NOW) == at


TARGET = Target(
    run, seeds=lambda: _SEEDS, max_bytes=128 * limits.KIB, budget_seconds=0.5, words=(b" ago", b"9999-12-31 ", b"-2359")
)
