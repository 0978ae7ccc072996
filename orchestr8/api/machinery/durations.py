"""Parse durations in Kubernetes' syntax: "30s", "1m30s", "1.5h". Source: Go's ParseDuration."""

from __future__ import annotations

import re

_UNITS = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_PART = re.compile(r"(\d{1,9}(?:\.\d{0,9})?)(h|ms|m|s)")


def parse_seconds(text: str) -> float:
    """Parse a duration and return it in seconds. Raises ValueError with an example of the syntax."""
    if text == "0":
        return 0.0
    parts = _PART.findall(text)
    if not parts or "".join(number + unit for number, unit in parts) != text:
        raise ValueError(f"{text[:64]!r} is not a duration; write a number with its unit, such as 30s, 1m30s or 2h")
    return sum(float(number) * _UNITS[unit] for number, unit in parts)
