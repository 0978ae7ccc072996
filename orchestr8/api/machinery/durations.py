"""Parse durations in Kubernetes' syntax: "30s", "1m30s", "1.5h". Source: Go's ParseDuration."""

from __future__ import annotations

import re

UNIT_NANOS = {"ns": 1, "us": 10**3, "µs": 10**3, "μs": 10**3, "ms": 10**6, "s": 10**9}
UNIT_NANOS |= {"m": 60 * 10**9, "h": 3_600 * 10**9}
_PART = re.compile(rf"([0-9]++(?:\.[0-9]*+)?|\.[0-9]++)({'|'.join(UNIT_NANOS)})")
_DURATION = re.compile(rf"[+-]?(?:0|(?:{_PART.pattern})+)")
# Settings have no sign, no unit below ms, no bare ".5" and at most nine digits in a row.
_NOT_IN_SETTINGS = re.compile(r"[-+nuµμ]|(?<![0-9])\.|[0-9]{10}")


def split_duration(text: str) -> list[tuple[str, str]] | None:
    """Return the number and unit of each part, without the sign, or None if the text is not a duration."""
    return _PART.findall(text) if _DURATION.fullmatch(text) else None


def parse_seconds(text: str) -> float:
    """Parse the duration of a setting and return it in seconds. Raises ValueError with an example of the syntax."""
    if (parts := split_duration(text)) is None or _NOT_IN_SETTINGS.search(text):
        raise ValueError(f"{text[:64]!r} is not a duration; write a number with its unit, such as 30s, 1m30s or 2h")
    return sum((float(number) * (UNIT_NANOS[unit] / 10**9) for number, unit in parts), 0.0)
