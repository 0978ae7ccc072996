"""Compute when a CronJob's schedule is due: minute, hour, day of the month, month and day of the week. Pure.

A run is due at each minute whose local time fits. So a time that a change of clocks leaves out does not come that day,
and one that it repeats comes twice. Source: Kubernetes, "CronJob" (schedule syntax), and the reading of fields by the
parser that it uses: ``*/2`` restricts a day, ``*`` does not, and of two restricted days either is enough.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo

import msgspec

from orchestr8.api import durations

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MINUTE: Final = timedelta(minutes=1)
_DAY: Final = timedelta(days=1)
_CLOCK_CHANGE: Final = timedelta(hours=3)  # no clock is moved by more
_FAR: Final = 8 * 366 * _DAY + _DAY  # between two 29ths of February there may be eight years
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
    """Hold a parsed schedule.

    Weekday 0 is Sunday. With ``either_day`` a fitting day of the month or of the week is enough. ``every`` replaces all
    else: runs are due at each multiple of it since 1970.
    """

    minutes: tuple[int, ...] = ()
    hours: tuple[int, ...] = ()
    days: tuple[int, ...] = ()
    months: tuple[int, ...] = ()
    weekdays: tuple[int, ...] = ()
    either_day: bool = False
    every: timedelta | None = None

    def after(self, moment: datetime, zone: tzinfo) -> datetime | None:
        """Return the first run after ``moment``, in UTC, or None when there is none, as for a 31st of February."""
        if self.every is not None:
            return _EPOCH + ((moment - _EPOCH) // self.every + 1) * self.every
        moment = moment.astimezone(UTC).replace(second=0, microsecond=0) + _MINUTE
        while (day := self._day_from((local := moment.astimezone(zone)).date())) is not None:
            # By the clock as it stands now, until it is changed or the day is over.
            end = _clock_change(moment, moment + _DAY - timedelta(hours=local.hour, minutes=local.minute), zone)
            if day > local.date():
                end = max(end, datetime.combine(day, time(), zone).astimezone(UTC) - _CLOCK_CHANGE)
            elif (wait := self._wait(local)) is not None and moment + wait < end:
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
        """Return the last run of that time without going through years of runs."""
        if next(self.runs(after, until, zone), None) is None:
            return None
        span = timedelta(hours=1)
        while not (runs := list(self.runs(max(after, until - span), until, zone))):
            span *= 8
        return runs[-1]

    def _day_from(self, day: date) -> date | None:
        """Return the first fitting day from ``day`` on."""
        far = day + _FAR
        while day < far:
            if day.month not in self.months:
                day = (day.replace(day=28) + 4 * _DAY).replace(day=1)
                continue
            in_month, in_week = day.day in self.days, day.isoweekday() % 7 in self.weekdays
            if in_month or in_week if self.either_day else in_month and in_week:
                return day
            day += _DAY
        return None

    def _wait(self, local: datetime) -> timedelta | None:
        """Return how long it is from ``local`` to the next fitting time of the same day, or None."""
        for hour in self.hours:
            for minute in self.minutes if hour >= local.hour else ():
                if (hour, minute) >= (local.hour, local.minute):
                    return timedelta(hours=hour - local.hour, minutes=minute - local.minute)
        return None


@lru_cache(maxsize=1024)
def parse(text: str) -> Schedule:
    """Parse a schedule. Raises ValueError that names the field and its possible values."""
    if text.startswith(("TZ=", "CRON_TZ=")):
        raise ValueError("a time zone is not part of the schedule: use timeZone")
    if text.startswith("@every "):
        return Schedule(every=_period(text.removeprefix("@every ").strip()))
    if text.startswith("@") and text not in _MACROS:
        raise ValueError(f"{text[:32]!r} is none of {', '.join(_MACROS)} and @every 90m")
    fields = _MACROS.get(text, text).split()
    if len(fields) != 5:
        raise ValueError(f"{len(fields)} fields instead of 5: minute, hour, day of the month, month, day of the week")
    minutes, hours, days, months, weekdays = fields
    return Schedule(
        minutes=_field("minute", minutes, range(60)),
        hours=_field("hour", hours, range(24)),
        days=_field("day of the month", days, range(1, 32)),
        months=_field("month", months, range(1, 13), _MONTHS),
        weekdays=_field("day of the week", weekdays, range(7), _WEEKDAYS),
        either_day=not (_is_open(days) or _is_open(weekdays)),
    )


@lru_cache(maxsize=1024)
def zone(name: str | None) -> tzinfo:
    """Return the time zone of that name, or UTC for None. Raises ValueError."""
    if name is None:
        return UTC
    try:
        return ZoneInfo(name)
    except (KeyError, ValueError, OSError) as error:  # OSError: "Europe" is a folder
        raise ValueError(f"unknown time zone {name[:64]!r}: write such as Europe/Berlin") from error


def _period(text: str) -> timedelta:
    """Return the period in whole seconds. Jobs are named after their minute, so there is at most one in each."""
    return max(timedelta(seconds=int(durations.parse_seconds(text))), _MINUTE)


def _field(name: str, text: str, allowed: range, names: tuple[str, ...] = ()) -> tuple[int, ...]:
    values: set[int] = set()
    for part in text.split(","):
        parts = _PART.fullmatch(part)
        if parts is None:
            raise ValueError(f"{name}: {part[:32]!r} is not such as 5, 1-5, */10 or *")
        first, last = allowed[0], allowed[-1]
        if parts[2]:
            first = _number(name, parts[2], allowed, names)
            # 5/10 means from 5 on
            last = _number(name, parts[3], allowed, names) if parts[3] else last if parts[4] else first
        if first > last:
            raise ValueError(f"{name}: {part!r} ends before it begins")
        if parts[4] and int(parts[4]) == 0:
            raise ValueError(f"{name}: the step of {part!r} must be 1 or more")
        values.update(range(first, last + 1, int(parts[4] or 1)))
    return tuple(sorted(values))


def _number(name: str, text: str, allowed: range, names: tuple[str, ...]) -> int:
    lower = text.lower()
    if lower in names:
        return allowed[0] + names.index(lower)
    number = int(text) if re.fullmatch("[0-9]{1,4}", text) else -1
    if number not in allowed:
        raise ValueError(f"{name}: {text[:32]!r} is not {allowed[0]} to {allowed[-1]}")
    return number


def _is_open(text: str) -> bool:
    """Return whether a day field allows every day without naming any."""
    return any(part in ("*", "?", "*/1", "?/1") for part in text.split(","))


def _clock_change(begin: datetime, end: datetime, zone: tzinfo) -> datetime:
    """Return the first minute after ``begin`` with another offset from UTC, or ``end`` when the offset stays."""
    offset = begin.astimezone(zone).utcoffset()
    if end.astimezone(zone).utcoffset() == offset:
        return end
    while end - begin > _MINUTE:
        middle = begin + (end - begin) // _MINUTE // 2 * _MINUTE
        if middle.astimezone(zone).utcoffset() == offset:
            begin = middle
        else:
            end = middle
    return end
