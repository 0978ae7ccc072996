"""The tables of `orchestr8 top sites`."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Any

from orchestr8.cli.objects.inspect.usage_history import history_query, sparkline
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.resources import with_query
from orchestr8.errors import NotFound

_RECENT_MINUTES = 5
_DEPLOY_MARK = "^"

Item = Mapping[str, Any]


def print_sites(cluster: Cluster, host: str | None, since: str | None, *, everywhere: bool, header: bool) -> None:
    """Print graphs of the period ``since``, or else the figures of the last minutes."""
    path = "/orchestr8/v1/traffic" if everywhere else f"/orchestr8/v1/traffic/{cluster.namespace}"
    query = history_query(since) if since else {"minutes": _RECENT_MINUTES}
    response = cluster.api.get(with_query(path, query))
    printing.print_warnings([f"the figures are incomplete: {reason}" for reason in response["missing"]])
    items = [each for each in response["items"] if not host or each["host"] == host.lower()]
    if not items:
        where = "any namespace" if everywhere else f"namespace {cluster.namespace}"
        raise NotFound(f"no requests for {host or 'a site'} in {where} in the last {since or f'{_RECENT_MINUTES}m'}")
    names = [*(["Namespace"] if everywhere else []), "Site", "Service"]
    rows: list[list[str]] = []
    for item in items:
        head = [*([item["namespace"]] if everywhere else []), item["host"], ",".join(item["services"]) or "-"]
        rows += _graph_rows(head, item) if since else [[*head, *_total_cells(item["total"])]]
    figures = ["Figure", "Graph", "Overall"] if since else ["Requests", "Errors", "Error%", "P50", "P95", "P99"]
    printing.TextTable([*names, *figures], header=header).show(rows)


def _total_cells(total: Item) -> list[str]:
    latency = (_format_latency(total[name]) for name in ("p50Seconds", "p95Seconds", "p99Seconds"))
    return [str(total["requests"]), str(total["errors"]), _error_share(total), *latency]


def _graph_rows(head: list[str], item: Item) -> list[list[str]]:
    total = item["total"]
    rows = [
        ["requests", sparkline(item["requests"]), str(total["requests"])],
        ["errors", sparkline(item["errors"]), f"{total['errors']} ({_error_share(total)})"],
        ["p95", sparkline(item["p95Seconds"]), _format_latency(total["p95Seconds"])],
    ]
    if times := [dt.datetime.fromisoformat(each).timestamp() for each in item["deploys"]]:
        marked = {(time - item["start"]) // item["stepSeconds"] for time in times}
        marks = "".join(_DEPLOY_MARK if point in marked else "-" for point in range(len(item["requests"])))
        rows.append(["deploys", marks, str(len(times))])
    return [[*head, *row] for row in rows]


def _error_share(total: Item) -> str:
    return f"{total['errors'] / total['requests']:.1%}" if total["requests"] else "-"


def _format_latency(seconds: float | None) -> str:
    if seconds is None:
        return "-"
    return f"{seconds:.1f}s" if seconds >= 1 else f"{seconds * 1000:.{0 if seconds >= 0.01 else 1}f}ms"
