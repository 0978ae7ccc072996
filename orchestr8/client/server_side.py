"""The released names of api/apply/server_side.py."""

from orchestr8.api.apply.server_side import (
    layout_for,
    take_over_dropped,
    with_repeated_keys,
    without_dropped,
    without_repeated_keys,
)

__all__ = ["layout_for", "take_over_dropped", "with_repeated_keys", "without_dropped", "without_repeated_keys"]
