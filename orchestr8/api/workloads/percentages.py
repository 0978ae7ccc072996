"""Resolve fields that hold either a number or a percentage, such as maxSurge and minAvailable."""

from __future__ import annotations


def resolve_percentage(value: int | str | None, total: int, *, up: bool) -> int:
    """Return an integer, or a percentage of ``total`` rounded up or down. None and invalid values give 0."""
    if value is None:
        return 0
    if isinstance(value, int):
        return max(0, value)
    text = value.removesuffix("%")
    if not value.endswith("%") or not text.isdecimal() or len(text) > 4:
        return 0
    hundredths = int(text) * total
    return -(-hundredths // 100) if up else hundredths // 100
