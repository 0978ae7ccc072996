"""Read and show points in time, in the user's time zone."""

from __future__ import annotations

import datetime as dt
import re

import click

from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import duration_seconds

AT_HELP = "A time in your zone, such as 14:31:59, '2027-03-01 18:00' or '10m ago'."
_TIME = re.compile(r"(?:(\d{4}-\d\d-\d\d)[T ])?(\d?\d)(:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|UTC|[+-]\d\d(?::?[0-5]\d)?)?")


def parse_time(text: str, now: dt.datetime) -> dt.datetime:
    """Return the whole second that --at names, in the user's zone. A time without a date is today's."""
    text = text.strip()
    try:
        if re.fullmatch(r"[0-9][0-9a-z.]*[a-z] ago", text):
            at = now - dt.timedelta(seconds=duration_seconds(text.removesuffix(" ago")))
        else:
            at = _parse_clock_time(text, now)
        at = at.replace(microsecond=0).astimezone()
    except (ValueError, OverflowError, Failure) as error:
        raise click.UsageError(
            f"--at: {text!r} is not a time: write 14:31:59, '2027-03-01 18:00', 2027-03-01T18:00Z or '10m ago'"
        ) from error
    if at > now:
        raise click.UsageError(f"--at: {format_time(at)} is in the future: add the date, or the time zone's offset")
    return at


def format_time(at: dt.datetime | str) -> str:
    """Return a time in the user's zone, in a form that --at accepts."""
    return (dt.datetime.fromisoformat(at) if isinstance(at, str) else at).astimezone().isoformat(" ", "seconds")


def _parse_clock_time(text: str, now: dt.datetime) -> dt.datetime:
    if (match := _TIME.fullmatch(text)) is None:
        raise ValueError(text)
    date, hour, rest, zone = match.groups("")
    time = dt.time.fromisoformat(f"{hour:0>2}{rest}{zone.replace('UTC', 'Z')}")
    at = dt.datetime.combine(dt.date.fromisoformat(date) if date else now.astimezone(time.tzinfo).date(), time)
    if at.timestamp() != at.replace(fold=1).timestamp():
        first, second = (format_time(at.replace(fold=fold)) for fold in (0, 1))
        raise click.UsageError(f"--at: the clocks changed around {text}: write '{first}' or '{second}'")
    return at
