"""Client for the change history (docs/development/design/history.md)."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import Any

from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest

Document = dict[str, Any]
_PAGE_SIZE = 1_000


def one_object(cluster: Cluster, words: Sequence[str]) -> ResourceRef:
    """Return the one object that the arguments name, which may have been deleted. Raises BadRequest."""
    items = cluster.items(words)
    if len(items) != 1 or not items[0].name:
        raise BadRequest("specify exactly one object, such as deployment/web")
    return items[0]


def resource_name(item: ResourceRef) -> str:
    """Return the resource name used in history records, such as ``pods`` or ``deployments.apps``."""
    return f"{item.resource.plural}.{item.resource.group}".rstrip(".")


def request_history(
    cluster: Cluster, route: str, item: ResourceRef | None, *, method: str = "GET", **query: Any
) -> Document:
    """Send a request about an object to a route under /orchestr8/v1, and return the response."""
    if item is not None:
        query |= {
            "resource": resource_name(item),
            "namespace": cluster.namespace if item.resource.namespaced else "",
            "name": item.name,
        }
    response: Document = cluster.api.request(method, with_query(f"/orchestr8/v1/{route}", query), None).json()
    return response


def newest_entries(
    cluster: Cluster, route: str, item: ResourceRef | None, limit: int, **query: Any
) -> tuple[list[Document], Document]:
    """Return the newest ``limit`` entries, oldest first, and the last page, whose ``next`` is set if more exist."""
    entries: list[Document] = []
    before = None
    while True:
        page = request_history(
            cluster, route, item, limit=min(_PAGE_SIZE, limit - len(entries)), before=before, **query
        )
        entries += page["entries"]
        before = page["next"]
        if before is None or len(entries) >= limit:
            return entries[::-1], page


def warn_if_incomplete(page: Document) -> None:
    """Warn if the history is incomplete."""
    if page["isFetching"]:
        printing.print_warnings(["this master missed some changes and is still fetching them from the others"])
    if page["fullSince"] and page["next"] is None:
        printing.print_warnings([f"the history is full: entries before {local_time(page['fullSince'])} were dropped"])


def local_time(timestamp: str) -> str:
    return f"{dt.datetime.fromisoformat(timestamp).astimezone():%Y-%m-%d %H:%M:%S}"
