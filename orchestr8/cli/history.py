"""Ask a master what changed (docs/development/design/history.md), for `history`, `timeline`, `diff` and `revert`."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import Any

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, ResourceRef
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, NotFound

Document = dict[str, Any]
_PAGE = 1_000
_UNKNOWN_PATH = "the server could not find the requested resource"


def one_object(cluster: Cluster, words: Sequence[str]) -> ResourceRef:
    """Return the object that the words name; it need not exist any more. Raises BadRequest."""
    items = cluster.items(words)
    if len(items) != 1 or not items[0].name:
        raise BadRequest("name one object, such as deployment/web")
    return items[0]


def resource_name(item: ResourceRef) -> str:
    """Return the kind as the masters' records name it: ``pods``, ``deployments.apps``."""
    return f"{item.resource.plural}.{item.resource.group}".rstrip(".")


def ask(cluster: Cluster, route: str, item: ResourceRef | None, *, method: str = "GET", **query: Any) -> Document:
    """Return the answer of a route below /orchestr8/v1 about the object."""
    if item is not None:
        query |= {
            "resource": resource_name(item),
            "namespace": cluster.namespace if item.resource.namespaced else "",
            "name": item.name,
        }
    try:
        answer: Document = cluster.api.request(method, with_query(f"/orchestr8/v1/{route}", query), None).json()
    except NotFound as error:
        if error.message != _UNKNOWN_PATH:
            raise
        raise NotFound(f"{cluster.api.server} runs an older version, which lacks this: upgrade it") from error
    return answer


def newest_entries(
    cluster: Cluster, route: str, item: ResourceRef | None, limit: int, **query: Any
) -> tuple[list[Document], Document]:
    """Return the newest ``limit`` entries, oldest first, and the last answer, whose ``next`` says if there are more."""
    entries: list[Document] = []
    before = None
    while True:
        page = ask(cluster, route, item, limit=min(_PAGE, limit - len(entries)), before=before, **query)
        entries += page["entries"]
        before = page["next"]
        if before is None or len(entries) >= limit:
            return entries[::-1], page


def print_completeness(page: Document) -> None:
    """Warn when the history lacks something that one would expect in it."""
    if page["isFetching"]:
        output.print_warnings(["this master has missed some changes, and is still asking the others for them"])
    if page["fullSince"] and page["next"] is None:
        output.print_warnings([f"the history is full: entries before {local_time(page['fullSince'])} have made room"])


def local_time(moment: str) -> str:
    return f"{dt.datetime.fromisoformat(moment).astimezone():%Y-%m-%d %H:%M:%S}"
