"""The ``maintenance`` section of ClusterSettings: when the leader may reboot hosts. Pure."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Iterator
from typing import Annotated, NamedTuple

from orchestr8.api.fields import ApiStruct, about
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.workloads import schedule as schedules

_DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_DAY_GROUPS = {"daily": "mon-sun", "day": "mon-sun", "weekday": "mon-fri", "weekend": "sat-sun"}
_DAY_MINUTES = 24 * 60
_TEXT_CHARS = 200
_TIME = r"(\d{1,2})(?:[:.]?(\d\d)(?::00)?)? ?([ap]m)?"
_WINDOW = re.compile(rf"([a-z, -]*){_TIME}-(?:([a-z]+) )?{_TIME}", re.ASCII)
_EXAMPLES = "write days and times, such as 'Sun 03:00-05:00', 'Mon-Fri 23:00-01:00' or 'daily 3am-5am'"


class MaintenanceSettings(ApiStruct, frozen=True, kw_only=True):
    """MaintenanceSettings configures the window in which hosts that need it are drained and rebooted."""

    window: Annotated[str, about("Days and times, such as Sun 03:00-05:00. If empty, no host is rebooted.")] = ""
    time_zone: Annotated[str, about("Time zone of the window, such as Europe/Berlin. If empty, UTC.")] = ""
    delete_empty_dir_data: Annotated[bool, about("Also evict pods with emptyDir volumes, whose data is lost.")] = False
    force: Annotated[bool, about("Also evict pods without a controller, which are not recreated.")] = False


class WindowOpening(NamedTuple):
    """One occurrence of a window, in UTC."""

    start: dt.datetime
    end: dt.datetime


class WeeklyWindow(NamedTuple):
    """``days`` are those on which the window opens, with 0 for Monday. The times are minutes after local midnight."""

    days: frozenset[int]
    start: int
    end: int

    def __str__(self) -> str:
        days = ",".join(_DAYS[day][:3].title() for day in sorted(self.days)) if len(self.days) < 7 else "Daily"
        return f"{days} {self.start // 60:02}:{self.start % 60:02}-{self.end // 60:02}:{self.end % 60:02}"

    def opening_at(self, now: dt.datetime, time_zone: dt.tzinfo) -> WindowOpening:
        """Return the opening that contains ``now``, or else the next one."""
        today = now.astimezone(time_zone).date()
        dates = (today + dt.timedelta(days=offset) for offset in range(-1, 9))
        openings = (self._opening_on(date, time_zone) for date in dates if date.weekday() in self.days)
        return next(each for each in openings if now < each.end)

    def _opening_on(self, date: dt.date, time_zone: dt.tzinfo) -> WindowOpening:
        """A repeated hour is included twice. A window that the change to summer time would skip is postponed."""
        length = dt.timedelta(minutes=(self.end - self.start) % _DAY_MINUTES or _DAY_MINUTES)
        local = dt.datetime.combine(date, dt.time(*divmod(self.start, 60)), time_zone)
        start = local.astimezone(dt.UTC)
        end = max((local + length).replace(fold=fold).astimezone(dt.UTC) for fold in (0, 1))
        return WindowOpening(start, end if end > start else start + length)


def parse_window(text: str, *, is_new: bool = False) -> WeeklyWindow:
    """Parse days and a range of times. A range that passes midnight ends on the next day. Raises ValueError.

    A new window may not look like a 12-hour clock without am and pm. A stored window keeps its meaning.
    """
    plain = re.sub(r" ?(?:[-\u2013\u2014]|\.\.|\bto\b|\buntil\b) ?", "-", " ".join(text.lower().split()))
    if len(text) > _TEXT_CHARS or not (found := _WINDOW.fullmatch(plain)):
        raise ValueError(_EXAMPLES)
    days, first, end_day, last = frozenset(_parse_days(found[1])), found.group(2, 3, 4), found[5], found.group(6, 7, 8)
    if last[2] and not first[2]:  # as in 3-5am
        if int(first[0]) % 12 > int(last[0]) % 12:
            raise ValueError("write am or pm after both times")
        first = (*first[:2], last[2])
    if first[2] and not last[2]:
        raise ValueError("write am or pm after both times")
    start, end = _parse_time(*first), _parse_time(*last)
    if start in (end, _DAY_MINUTES):
        raise ValueError("the window must start before 24:00, and end at another time")
    if is_new and not (last[2] or end_day) and len(last[0]) == 1 and 60 <= end < start < 13 * 60:
        same_day, next_day = (WeeklyWindow(days, start, each) for each in (end + 12 * 60, end))
        raise ValueError(f"the end is ambiguous: write '{same_day}', or '{next_day}' to end on the next day")
    if end_day and days != {(_parse_day(end_day) - (end < start)) % 7}:
        raise ValueError("a window must end within 24 hours: list several days instead, as in 'Sat,Sun 03:00-05:00'")
    return WeeklyWindow(days, start, end)


def _parse_days(text: str) -> Iterator[int]:
    words = [word for word in re.split("[, ]+", text) if word not in ("", "and", "every", "on", "at", "from")]
    for word in words or ["daily"]:
        first, dash, last = _DAY_GROUPS.get(word.removesuffix("s"), word).partition("-")
        start = _parse_day(first)
        yield from ((start + offset) % 7 for offset in range((_parse_day(last if dash else first) - start) % 7 + 1))


def _parse_day(word: str) -> int:
    for number, day in enumerate(_DAYS):
        if len(word) >= 2 and f"{day}s".startswith(word):
            return number
    raise ValueError(f"{word!r} is not a day of the week: {_EXAMPLES}")


def _parse_time(hour_text: str, minute_text: str | None, half: str | None) -> int:
    hour, minute = int(hour_text), int(minute_text or 0)
    if minute > 59 or not (1 <= hour <= 12 if half else 60 * hour + minute <= _DAY_MINUTES):
        raise ValueError(f"{hour}:{minute:02}{half or ''} is not a time of day")
    return 60 * (hour % 12 + 12 * (half == "pm") if half else hour) + minute


def window_zone(name: str) -> dt.tzinfo:
    """Return the named time zone, or UTC for "". Raises ValueError."""
    if name == "localtime":
        raise ValueError("the masters' local time zones may differ: use a name such as Europe/Berlin")
    return schedules.zone(name or None)


def next_opening(settings: MaintenanceSettings, now: dt.datetime) -> WindowOpening | None:
    """Return the current or next opening, or None if the window is off or the stored one is invalid."""
    try:
        return parse_window(settings.window).opening_at(now, window_zone(settings.time_zone))
    except ValueError:
        return None


def check_maintenance(errors: FieldErrors, settings: MaintenanceSettings) -> None:
    for field, text, parse in (
        ("window", settings.window, parse_window),
        ("timeZone", settings.time_zone, window_zone),
    ):
        try:
            if text:
                parse(text)
        except ValueError as error:
            errors.invalid(f"spec.maintenance.{field}", text, str(error))
