"""Cache the current resource usage that nodes report.

Like heartbeats, usage is kept only in memory. A worker reports a few times a minute to the master that it is connected
to, and a master that receives a query collects the data from the others. Pure: the time is passed in, in monotonic
seconds.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Mapping

from orchestr8 import limits
from orchestr8.rpc.methods.nodes import NodeUsage


class UsageCache:
    """Latest usage of the nodes connected to this master."""

    def __init__(self) -> None:
        self._reported: OrderedDict[str, tuple[float, NodeUsage]] = OrderedDict()  # oldest first

    def add(self, node: str, usage: NodeUsage, now: float) -> None:
        self._reported[node] = (now, usage)
        self._reported.move_to_end(node)
        while not _is_fresh(next(iter(self._reported.values()))[0], now):
            self._reported.popitem(last=False)

    def current(self, now: float) -> dict[str, NodeUsage]:
        return {node: usage for node, (reported_at, usage) in self._reported.items() if _is_fresh(reported_at, now)}


def newest_usage(reports: Iterable[Mapping[str, NodeUsage]]) -> dict[str, NodeUsage]:
    """Return the newest usage of each node. After a node switches masters, both report it for a while."""
    newest: dict[str, NodeUsage] = {}
    for report in reports:
        for node, usage in report.items():
            if node not in newest or newest[node].at < usage.at:
                newest[node] = usage
    return newest


def _is_fresh(reported_at: float, now: float) -> bool:
    return now - reported_at <= limits.USAGE_KEPT_SECONDS
