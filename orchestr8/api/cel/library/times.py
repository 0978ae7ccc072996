"""Parsing, formatting and arithmetic of timestamps (RFC 3339, years 1 to 9999) and durations (Go syntax)."""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Callable
from fractions import Fraction
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from orchestr8.api.cel.library.numbers import quotient
from orchestr8.api.cel.library.table import Functions
from orchestr8.api.cel.values import INT_MAX, INT_MIN, Duration, Timestamp, checked_int
from orchestr8.api.machinery.durations import UNIT_NANOS, split_duration

_SECOND = 10**9
_EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
_FIRST_SECOND, _LAST_SECOND = -62_135_596_800, 253_402_300_799
_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:[.,](\d+))?(Z|[+-]\d\d:\d\d)", re.ASCII)
_OFFSET = re.compile(r"([+-]?)(\d\d?):(\d\d)", re.ASCII)
_LONG_NUMBER = re.compile(r"[0-9]{31}")
_MAX_DURATION_PARTS = 30
_FIELDS: dict[str, Callable[[dt.datetime], int]] = {
    "getFullYear": lambda time: time.year,
    "getMonth": lambda time: time.month - 1,
    "getDayOfYear": lambda time: time.timetuple().tm_yday - 1,
    "getDayOfMonth": lambda time: time.day - 1,
    "getDate": lambda time: time.day,
    "getDayOfWeek": lambda time: time.isoweekday() % 7,
    "getHours": lambda time: time.hour,
    "getMinutes": lambda time: time.minute,
    "getSeconds": lambda time: time.second,
    "getMilliseconds": lambda time: time.microsecond // 1_000,
}


def parse_timestamp(text: str) -> Timestamp:
    invalid = ValueError(f"type conversion error from 'string' to '{Timestamp.TYPE}'")
    if (match := _TIMESTAMP.fullmatch(text)) is None:
        raise invalid
    try:
        time = dt.datetime.fromisoformat(match[1] + match[3])
    except ValueError:
        raise invalid from None
    nanos = (time - _EPOCH) // dt.timedelta(seconds=1) * _SECOND + int((match[2] or "")[:9].ljust(9, "0"))
    return _timestamp(nanos, int((time.utcoffset() or dt.timedelta()).total_seconds()))


def parse_duration(text: str) -> Duration:
    parts = split_duration(text)
    if parts is not None and len(parts) <= _MAX_DURATION_PARTS and not _LONG_NUMBER.search(text):
        nanos = sum(int(Fraction(number) * UNIT_NANOS[unit]) for number, unit in parts)
        if INT_MIN <= (signed := -nanos if text[0] == "-" else nanos) <= INT_MAX:
            return Duration(signed)
    raise ValueError(f"type conversion error from 'string' to '{Duration.TYPE}'")


def timestamp_text(time: Timestamp) -> str:
    text = _in_zone(time, dt.timezone(dt.timedelta(seconds=time.offset_seconds))).isoformat(timespec="seconds")
    return f"{text[:19]}{_fraction(time.nanos)}{text[19:] if time.offset_seconds else 'Z'}"


def duration_text(duration: Duration) -> str:
    nanos = abs(duration.nanos)
    return f"{'-' if duration.nanos < 0 else ''}{nanos // _SECOND}{_fraction(nanos)}s"


def _fraction(nanos: int) -> str:
    return f".{nanos % _SECOND:09d}".rstrip("0").rstrip(".")


def _timestamp(nanos: int, offset_seconds: int = 0) -> Timestamp:
    if not _FIRST_SECOND <= nanos // _SECOND <= _LAST_SECOND:
        raise ValueError("timestamp overflow")
    return Timestamp(nanos, offset_seconds)


def _in_zone(time: Timestamp, zone: dt.tzinfo) -> dt.datetime:
    return (_EPOCH + dt.timedelta(microseconds=time.nanos // 1_000)).astimezone(zone)


def _zone(name: str) -> dt.tzinfo:
    if match := _OFFSET.fullmatch(name):
        offset = dt.timedelta(hours=int(match[2]), minutes=int(match[3]))
        return dt.timezone(-offset if match[1] == "-" else offset)
    try:
        return ZoneInfo(name) if name not in ("", "UTC") else dt.UTC
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise ValueError(f"unknown time zone {name}") from None


def _field(read: Callable[[dt.datetime], int]) -> Callable[..., int]:
    return lambda time, zone="": read(_in_zone(time, _zone(zone)))


def _add_nanos(time: Timestamp, nanos: int) -> Timestamp:
    return _timestamp(time.nanos + nanos, time.offset_seconds)


def _duration_from_int(number: int) -> Duration:
    """Fail as Kubernetes does, which declares this conversion but does not implement it."""
    raise ValueError(f"type conversion error from 'int' to '{Duration.TYPE}'")


FUNCTIONS: Functions = {
    "timestamp(string) timestamp": parse_timestamp,
    "timestamp(int) timestamp": lambda seconds: _timestamp(seconds * _SECOND),
    "timestamp(timestamp) timestamp": lambda time: time,
    "duration(string) duration": parse_duration,
    "duration(int) duration": _duration_from_int,
    "duration(duration) duration": lambda duration: duration,
    "string(timestamp) string": timestamp_text,
    "string(duration) string": duration_text,
    "int(timestamp) int": lambda time: time.nanos // _SECOND,
    "int(duration) int": lambda duration: duration.nanos,
    "_+_(timestamp, duration) timestamp": lambda time, duration: _add_nanos(time, duration.nanos),
    "_+_(duration, timestamp) timestamp": lambda duration, time: _add_nanos(time, duration.nanos),
    "_-_(timestamp, duration) timestamp": lambda time, duration: _add_nanos(time, -duration.nanos),
    "_+_(duration, duration) duration": lambda one, other: Duration(checked_int(one.nanos + other.nanos)),
    "_-_(duration, duration) duration": lambda one, other: Duration(checked_int(one.nanos - other.nanos)),
    "_-_(timestamp, timestamp) duration": lambda one, other: Duration(checked_int(one.nanos - other.nanos)),
    **{f"<timestamp>.{name}({zone}) int": _field(read) for name, read in _FIELDS.items() for zone in ("", "string")},
    "<duration>.getHours() int": lambda duration: quotient(duration.nanos, UNIT_NANOS["h"]),
    "<duration>.getMinutes() int": lambda duration: quotient(duration.nanos, UNIT_NANOS["m"]),
    "<duration>.getSeconds() int": lambda duration: quotient(duration.nanos, _SECOND),
    "<duration>.getMilliseconds() int": lambda duration: quotient(duration.nanos, UNIT_NANOS["ms"]),
}
