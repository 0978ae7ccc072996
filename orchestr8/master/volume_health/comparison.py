"""Report replicated volumes whose copies differed when they were last compared. Pure."""

from __future__ import annotations

from orchestr8.api.machinery import quantity
from orchestr8.api.storage.replication import Comparison

DIFFERENCE = "VolumeCopiesDiffered"


def describe_difference(comparison: Comparison) -> str:
    return f"a comparison found that {quantity.format_bytes(comparison.differing_bytes)} of its two copies differed"
