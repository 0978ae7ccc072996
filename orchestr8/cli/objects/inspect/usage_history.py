"""Sparklines of node and pod usage, for `orchestr8 top --history`."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

from orchestr8 import limits
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import terminal_width
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.client.resources import with_query

_BARS = "▁▂▃▄▅▆▇█"
_UNKNOWN = "·"
_WIDTH = 24
_WIDE_TERMINAL = 120  # fits three sparklines of the full width


def history_query(since: str) -> dict[str, int]:
    """Return the parameters for as many data points as fit in a sparkline."""
    minutes = math.ceil(duration_seconds(since) / 60)
    if not 1 <= minutes <= limits.USAGE_HISTORY_MINUTES:
        raise Failure(
            f"--since {since}: must be between 1m and 24h, because nodes keep 24 hours of history", exit_code=2
        )
    points = _WIDTH if (terminal_width() or _WIDE_TERMINAL) >= _WIDE_TERMINAL else _WIDTH // 2
    return {"minutes": minutes, "step": math.ceil(minutes / points)}


def fetch_history(cluster: Cluster, path: str, since: str, selector: str | None) -> list[Mapping[str, Any]]:
    """Fetch the items of /orchestr8/v1/usage/``path``."""
    query = {**history_query(since), "labelSelector": selector}
    return list(cluster.api.get(with_query(f"/orchestr8/v1/usage/{path}", query))["items"])


def sparkline(values: Sequence[float | None]) -> str:
    """Return a bar for each value, scaled from zero to the maximum, or a dot for a missing value."""
    highest = max((value for value in values if value), default=1.0)
    return "".join(_UNKNOWN if value is None else _BARS[round(value / highest * (len(_BARS) - 1))] for value in values)
