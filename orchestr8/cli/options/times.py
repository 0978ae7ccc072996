"""Read and show points in time, in the user's time zone.

A misread time would erase data, so this grammar, unlike a general parser, accepts only what has one meaning.
"""

from __future__ import annotations

import datetime as dt
import re

import click

AT_HELP = "A time in your zone, such as 14:31:59, 2:30pm, 'yesterday 18:00', '2027-03-01 18:00' or '10 minutes ago'."
_UNIT_SECONDS = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3_600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 86_400),
}
_NUMBER_WORDS = ("one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven", "twelve")
_AMOUNT_WORDS = {"half a": 0.5, "half an": 0.5, "a": 1, "an": 1, "fifteen": 15, "twenty": 20, "thirty": 30} | {
    word: number for number, word in enumerate(_NUMBER_WORDS, 1)
}
_AMOUNT = re.compile(rf"(?:(\d+(?:\.\d+)?) ?|({'|'.join(_AMOUNT_WORDS)}) )([a-z]+)(?:,? and |, | )?")
_WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_WEEKDAY_NUMBERS = {name: number for number, day in enumerate(_WEEKDAYS) for name in (day, day[:3])}
_DAY = r"\d{4}-\d\d-\d\d|today|yesterday|(?:last )?(?:mon|tue|wed|thu|fri|sat|sun)[a-z]{0,6}"
_TIME = re.compile(
    r"(?:(?P<day>" + _DAY + r")(?:t|,? (?:at )?))?"
    r"(?P<hour>\d?\d|noon)(?P<rest>:\d\d(?::\d\d(?:\.\d+)?)?)?(?: ?(?P<half>[ap])\.?m\.?)?"
    r"(?: ?(?P<zone>z|utc|[+-]\d\d(?::?[0-5]\d)?))?(?: (?P<later_day>" + _DAY + r"))?"
)


def parse_time(text: str, now: dt.datetime) -> dt.datetime:
    """Return the whole second that --at names, in the user's zone. A time without a date is today's."""
    words = " ".join(text.lower().split())
    try:
        if words.endswith(" ago"):
            at = now.astimezone(dt.UTC) - _parse_duration(words.removesuffix(" ago"))
        else:
            at = _parse_clock_time(words, now)
        at = at.replace(microsecond=0).astimezone()
    except (ValueError, KeyError, OverflowError) as error:
        raise click.UsageError(
            f"--at: {text.strip()!r} is not a time: write 14:31:59, 2:30pm, 'yesterday 18:00', '2027-03-01 18:00', "
            "2027-03-01T18:00Z or '10 minutes ago'"
        ) from error
    if at > now:
        raise click.UsageError(f"--at: {format_time(at)} is in the future: add the date, or the time zone's offset")
    return at


def format_time(at: dt.datetime | str) -> str:
    """Return a time in the user's zone, in a form that --at accepts."""
    return (dt.datetime.fromisoformat(at) if isinstance(at, str) else at).astimezone().isoformat(" ", "seconds")


def _parse_duration(text: str) -> dt.timedelta:
    """Return elapsed time, so a day has 24 hours even if the clocks have changed."""
    seconds, position = 0.0, 0
    while position < len(text):
        if (match := _AMOUNT.match(text, position)) is None:
            raise ValueError(text)
        number, word, unit = match.groups()
        seconds += (float(number) if number else _AMOUNT_WORDS[word]) * _UNIT_SECONDS[unit]
        position = match.end()
    return dt.timedelta(seconds=seconds)


def _parse_clock_time(text: str, now: dt.datetime) -> dt.datetime:
    if (match := _TIME.fullmatch(text)) is None or (match["day"] and match["later_day"]):
        raise ValueError(text)
    hour, zone = _parse_hour(match), (match["zone"] or "").replace("utc", "z").upper()
    time = dt.time.fromisoformat(f"{hour:02}{match['rest'] or ':00'}{zone}")
    date = _parse_day(match["day"] or match["later_day"] or "today", now.astimezone(time.tzinfo).date())
    at = dt.datetime.combine(date, time)
    if at.timestamp() != at.replace(fold=1).timestamp():
        first, second = (format_time(at.replace(fold=fold)) for fold in (0, 1))
        raise click.UsageError(f"--at: the clocks changed around {text}: write '{first}' or '{second}'")
    return at


def _parse_hour(match: re.Match[str]) -> int:
    """A number alone is no time: it could be morning or evening, or a duration."""
    hour, rest, half = match.group("hour", "rest", "half")
    if hour == "noon" and not (rest or half):
        return 12
    if half and 1 <= int(hour) <= 12:
        return int(hour) % 12 + (12 if half == "p" else 0)
    if rest and not half:
        return int(hour)
    raise ValueError(hour)


def _parse_day(text: str, today: dt.date) -> dt.date:
    """A weekday is its latest occurrence, which with "last" is never today."""
    if text[0].isdigit():
        return dt.date.fromisoformat(text)
    if text in ("today", "yesterday"):
        return today - dt.timedelta(days=int(text == "yesterday"))
    days = (today.weekday() - _WEEKDAY_NUMBERS[text.removeprefix("last ")]) % 7
    return today - dt.timedelta(days=days or (7 if text.startswith("last ") else 0))
