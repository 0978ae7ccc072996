"""Reads --lock, and describes the lock on the backups. A master of an earlier version reports none."""

from __future__ import annotations

import datetime as dt
import re
from typing import Any

import click

from orchestr8.cli.options.times import format_time

_PERIOD = re.compile(r"([1-9][0-9]{0,5})([dw])")


def parse_lock_period(context: click.Context, parameter: click.Parameter, text: str | None) -> int | None:
    """Return the number of days, which is 0 for "off"."""
    if text is None:
        return None
    if text == "off":
        return 0
    if (period := _PERIOD.fullmatch(text)) is None:
        raise click.UsageError(
            f"--lock: {text!r} is not a period: write whole days or weeks, such as 14d or 4w, or off"
        )
    return int(period[1]) * (7 if period[2] == "w" else 1)


def describe_new_lock(lock: dict[str, Any] | None) -> str:
    if not lock or not lock["days"]:
        return _describe_missing_lock(lock)
    return (
        f"Backups are locked for {_days(lock['days'])}: the bucket refused to delete a test file, and nobody can lift "
        f"the lock. Pruned data takes up space for about {lock['keptDays'] + 1} more days, and the daily renewal sends "
        "one request for each file. Change this with --lock PERIOD or --lock off."
    )


def describe_lock(lock: dict[str, Any] | None, now: dt.datetime) -> str:
    if not lock or not lock["days"]:
        return _describe_missing_lock(lock)
    until = lock["lockedUntil"]
    if until is None:
        text = f"New backups are locked for {_days(lock['days'])}. The existing ones are not all locked yet."
    elif dt.datetime.fromisoformat(until) <= now:
        text = f"Backups are NOT locked: the lock ended at {format_time(until)}, because it was not renewed."
    elif lock["weakenedAt"]:
        text = (
            f"New backups may NOT be locked: the bucket's default retention was weakened at "
            f"{format_time(lock['weakenedAt'])}. Those from before {format_time(lock['renewedAt'])} are locked until "
            f"{format_time(until)}. See `orchestr8 status`."
        )
    else:
        text = (
            f"Backups are locked until {format_time(until)}. The lock is renewed daily, to keep the last "
            f"{_days(lock['days'])} restorable."
        )
    return f"{text} The last renewal failed: {lock['error']}" if lock["error"] else text


def _describe_missing_lock(lock: dict[str, Any] | None) -> str:
    reason = lock["reason"] if lock else "the master runs an earlier version"
    return f"Backups are NOT locked, so an intruder on any host can delete them: {reason}."


def _days(number: int) -> str:
    return "1 day" if number == 1 else f"{number} days"
