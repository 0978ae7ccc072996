"""Parse a CronJob's schedule (minute, hour, day of month, month, day of week) and compute its run times. Pure.

A run is due at every minute whose local time matches. A time that a daylight saving change skips therefore does not run
that day, and a repeated time runs twice. The day fields follow Kubernetes' parser: ``*/2`` restricts a day but ``*``
does not, and if both are restricted, either may match. Source: Kubernetes, "CronJob" (schedule syntax).
"""

from __future__ import annotations

import re
import zoneinfo
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from functools import lru_cache
from typing import Final

import msgspec

from orchestr8.api.machinery import durations

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MINUTE: Final = timedelta(minutes=1)
_DAY: Final = timedelta(days=1)
_MAX_CLOCK_CHANGE: Final = timedelta(hours=3)  # the largest clock change in any time zone
_SEARCH_HORIZON: Final = 8 * 366 * _DAY + _DAY  # leap days can be eight years apart
_MAX_CHARS: Final = 4_096  # a schedule that lists every value of every field has about 400
_MAX_PERIOD_HOURS: Final = 2_562_047  # about 292 years, the longest duration that Kubernetes can parse
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_WEEKDAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_PART = re.compile(r"(\*|\?|(\w+)(?:-(\w+))?)(?:/([0-9]{1,4}))?")


class Schedule(msgspec.Struct, frozen=True):
    """A parsed schedule.

    Weekday 0 is Sunday. With ``either_day``, it is enough for the day of the month or the day of the week to match.
    ``every`` overrides all other fields: runs are due at each multiple of it since the Unix epoch.
    """

    minutes: tuple[int, ...] = ()
    hours: tuple[int, ...] = ()
    days: tuple[int, ...] = ()
    months: tuple[int, ...] = ()
    weekdays: tuple[int, ...] = ()
    either_day: bool = False
    every: timedelta | None = None

    def after(self, moment: datetime, zone: tzinfo) -> datetime | None:
        """Return the first run after ``moment`` in UTC, or None if there is none, as for 31 February."""
        if self.every is not None:
            return _EPOCH + ((moment - _EPOCH) // self.every + 1) * self.every
        moment = moment.astimezone(UTC).replace(second=0, microsecond=0) + _MINUTE
        while (day := self._next_day((local := moment.astimezone(zone)).date())) is not None:
            # Use the current UTC offset until it changes or the day ends.
            end = _next_clock_change(moment, moment + _DAY - timedelta(hours=local.hour, minutes=local.minute), zone)
            if day > local.date():
                end = max(end, datetime.combine(day, time(), zone).astimezone(UTC) - _MAX_CLOCK_CHANGE)
            elif (wait := self._time_to_next_run(local)) is not None and moment + wait < end:
                return moment + wait
            moment = end
        return None

    def runs(self, after: datetime, until: datetime, zone: tzinfo) -> Iterator[datetime]:
        """Yield all runs after ``after`` up to ``until``."""
        run = self.after(after, zone)
        while run is not None and run <= until:
            yield run
            run = self.after(run, zone)

    def latest(self, after: datetime, until: datetime, zone: tzinfo) -> datetime | None:
        """Return the last run in the interval, without iterating over years of runs."""
        if next(self.runs(after, until, zone), None) is None:
            return None
        span = timedelta(hours=1)
        while not (runs := list(self.runs(max(after, until - span), until, zone))):
            span *= 8
        return runs[-1]

    def _next_day(self, day: date) -> date | None:
        """Return the first matching day on or after ``day``."""
        horizon = day + _SEARCH_HORIZON
        while day < horizon:
            if day.month not in self.months:
                day = (day.replace(day=28) + 4 * _DAY).replace(day=1)
                continue
            in_month, in_week = day.day in self.days, day.isoweekday() % 7 in self.weekdays
            if in_month or in_week if self.either_day else in_month and in_week:
                return day
            day += _DAY
        return None

    def _time_to_next_run(self, local: datetime) -> timedelta | None:
        """Return the time from ``local`` to the next matching time on the same day, or None."""
        for hour in self.hours:
            for minute in self.minutes if hour >= local.hour else ():
                if (hour, minute) >= (local.hour, local.minute):
                    return timedelta(hours=hour - local.hour, minutes=minute - local.minute)
        return None


@lru_cache(maxsize=1024)
def parse(text: str) -> Schedule:
    """Parse a schedule. Raises ValueError that names the invalid field and its allowed values."""
    if len(text) > _MAX_CHARS:
        raise ValueError(f"a schedule may have at most {_MAX_CHARS} characters: use ranges such as 1-5 or */10")
    if text.startswith(("TZ=", "CRON_TZ=")):
        raise ValueError("the schedule must not contain a time zone: use timeZone")
    if text.startswith("@every "):
        return Schedule(every=_parse_period(text.removeprefix("@every ").strip()))
    if text.startswith("@") and text not in _MACROS:
        raise ValueError(
            f"{text[:32]!r} is not a known macro: use {', '.join(_MACROS)} or an interval such as @every 90m"
        )
    fields = _MACROS.get(text, text).split()
    if len(fields) != 5:
        raise ValueError(
            f"expected 5 fields (minute, hour, day of the month, month, day of the week), found {len(fields)}"
        )
    minutes, hours, days, months, weekdays = fields
    return Schedule(
        minutes=_parse_field("minute", minutes, range(60)),
        hours=_parse_field("hour", hours, range(24)),
        days=_parse_field("day of the month", days, range(1, 32)),
        months=_parse_field("month", months, range(1, 13), _MONTHS),
        weekdays=_parse_field("day of the week", weekdays, range(7), _WEEKDAYS),
        either_day=not (_is_wildcard(days) or _is_wildcard(weekdays)),
    )


@lru_cache(maxsize=1024)
def zone(name: str | None) -> tzinfo:
    """Return the named time zone, or UTC for None. Raises ValueError."""
    if name is None:
        return UTC
    try:
        return zoneinfo.ZoneInfo(name)
    except (KeyError, ValueError, OSError) as error:  # OSError: "Europe" is a directory
        raise ValueError(f"unknown time zone {name[:64]!r}: use a name such as Europe/Berlin") from error


def _parse_period(text: str) -> timedelta:
    """Parse an @every period. The minimum is one minute, because Jobs are named after their minute."""
    seconds = durations.parse_seconds(text)
    if seconds // 3_600 > _MAX_PERIOD_HOURS:
        raise ValueError(f"the interval of @every is too long: use at most {_MAX_PERIOD_HOURS}h")
    return max(timedelta(seconds=int(seconds)), _MINUTE)


def _parse_field(name: str, text: str, allowed: range, names: tuple[str, ...] = ()) -> tuple[int, ...]:
    values: set[int] = set()
    for part in text.split(","):
        parts = _PART.fullmatch(part)
        if parts is None:
            raise ValueError(f"{name}: {part[:32]!r} is invalid: use a value such as 5, 1-5, */10 or *")
        first, last = allowed[0], allowed[-1]
        if parts[2]:
            first = _parse_number(name, parts[2], allowed, names)
            # 5/10 means every 10, starting at 5
            last = _parse_number(name, parts[3], allowed, names) if parts[3] else last if parts[4] else first
        if first > last:
            raise ValueError(f"{name}: the range {part!r} ends before it starts")
        if parts[4] and int(parts[4]) == 0:
            raise ValueError(f"{name}: the step of {part!r} must be at least 1")
        values.update(range(first, last + 1, int(parts[4] or 1)))
    return tuple(sorted(values))


def _parse_number(name: str, text: str, allowed: range, names: tuple[str, ...]) -> int:
    lower = text.lower()
    if lower in names:
        return allowed[0] + names.index(lower)
    number = int(text) if re.fullmatch("[0-9]{1,4}", text) else -1
    if number not in allowed:
        raise ValueError(f"{name}: {text[:32]!r} is not between {allowed[0]} and {allowed[-1]}")
    return number


def _is_wildcard(text: str) -> bool:
    """Return whether a day field is an unrestricted wildcard."""
    return any(part in ("*", "?", "*/1", "?/1") for part in text.split(","))


def _next_clock_change(start: datetime, end: datetime, zone: tzinfo) -> datetime:
    """Return the first minute after ``start`` with a different UTC offset, or ``end`` if the offset is constant."""
    offset = start.astimezone(zone).utcoffset()
    if end.astimezone(zone).utcoffset() == offset:
        return end
    while end - start > _MINUTE:
        middle = start + (end - start) // _MINUTE // 2 * _MINUTE
        if middle.astimezone(zone).utcoffset() == offset:
            start = middle
        else:
            end = middle
    return end
