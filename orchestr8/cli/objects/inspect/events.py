"""The `events` command, which lists and watches events."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from typing import Any

import click

from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import JSON
from orchestr8.cli.transport.watching import follow
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest

Event = dict[str, Any]
_COLUMNS = ["Last Seen", "Type", "Reason", "Object", "Message"]


@click.command(
    epilog="""\b
Examples:
  orchestr8 events                     # List the events in the current namespace
  orchestr8 events -A --types=Warning  # List warnings in all namespaces
  orchestr8 events --for pod/web-1 -w  # Watch the events of one object
"""
)
@click.option("--for", "target", metavar="KIND/NAME", help="Show only events about this object.")
@click.option("--types", multiple=True, metavar="TYPES", help="Show only these types: Normal, Warning.")
@click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces.")
@click.option("-w", "--watch", is_flag=True, help="Keep printing new events.")
@click.option("--no-headers", is_flag=True, help="Do not print column headers.")
@click.option("-o", "--output", "output_format", type=OutputFormatType(), help="Output format.")
@with_cluster
def events(cluster: Cluster, target: str | None, all_namespaces: bool, watch: bool, **options: Any) -> None:
    """List recent events."""
    namespace = None if all_namespaces else cluster.namespace
    resource = cluster.find("events")
    fields = _field_selector(cluster, target) if target else None
    view = _EventPrinter(all_namespaces, **options)
    if not watch:
        if not view.show(list(cluster.list(resource, namespace, fieldSelector=fields))):
            click.echo("No events found" + ("." if all_namespaces else f" in {cluster.namespace} namespace."), err=True)
        return

    def path(revision: str = "") -> str:
        watch_query = {"watch": True, "resourceVersion": revision, "allowWatchBookmarks": True} if revision else {}
        return with_query(resource.path(namespace), {"fieldSelector": fields, **watch_query})

    def listing() -> Iterator[Event]:
        yield cluster.api.get(path())

    for kind, payload in follow(cluster, listing, path, JSON):
        if kind == "LISTED":
            view.show(payload.get("items") or [])
        elif kind != "DELETED":
            view.show_one(payload)


class _EventPrinter:
    def __init__(
        self, all_namespaces: bool, types: tuple[str, ...], output_format: OutputFormat | None, no_headers: bool
    ) -> None:
        """Parse the options. Raises BadRequest."""
        self._types = {name.lower() for each in types for name in each.split(",")}
        if unknown := self._types - {"normal", "warning"}:
            raise BadRequest(f"--types: {', '.join(sorted(unknown))} is not valid; use Normal or Warning")
        self._format = output_format
        self._with_namespace = all_namespaces
        columns = ["Namespace", *_COLUMNS] if all_namespaces else _COLUMNS
        self._table = printing.TextTable(columns, header=not no_headers)

    def show(self, events: list[Event]) -> bool:
        """Print the events, oldest first, and return whether there were any."""
        chosen = sorted((event for event in events if self._matches(event)), key=_last_seen)
        if chosen and self._format is not None:
            self._format.show({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": chosen})
        elif chosen:
            self._table.show(map(self._row, chosen))
        return bool(chosen)

    def show_one(self, event: Event) -> None:
        if self._matches(event) and self._format is not None:
            self._format.show(event)
        elif self._matches(event):
            self._table.show([self._row(event)])

    def _matches(self, event: Event) -> bool:
        return not self._types or event.get("type", "").lower() in self._types

    def _row(self, event: Event) -> list[str]:
        involved = event["involvedObject"]
        cells = [
            _age_text(event),
            event.get("type", ""),
            event.get("reason", ""),
            f"{involved.get('kind')}/{involved.get('name')}",
        ]
        columns = [*cells, event.get("message", "").strip()]
        return [event["metadata"]["namespace"], *columns] if self._with_namespace else columns


def _field_selector(cluster: Cluster, target: str) -> str:
    """Return the field selector for events about one object. Raises BadRequest."""
    kind, slash, name = target.partition("/")
    if not slash or not name:
        raise BadRequest(f"--for {target}: expected KIND/NAME, such as pod/web-1")
    resource = cluster.find(kind)
    api_version = f"involvedObject.apiVersion={resource.api_version}"
    return f"involvedObject.kind={resource.kind},involvedObject.name={name},{api_version}"


def _last_seen(event: Event) -> dt.datetime:
    series = event.get("series") or {}
    timestamp = series.get("lastObservedTime") or event.get("lastTimestamp") or event.get("eventTime")
    return dt.datetime.fromisoformat(timestamp or event["metadata"]["creationTimestamp"])


def _age_text(event: Event) -> str:
    """Return when an event was last seen: ``5m``, or ``10s (x4 over 5m)`` for one that repeats."""
    now = dt.datetime.now(dt.UTC)
    last = printing.format_age((now - _last_seen(event)).total_seconds())
    count = (event.get("series") or {}).get("count") or event.get("count") or 1
    if count < 2:
        return last
    first = event.get("firstTimestamp") or event.get("eventTime") or event["metadata"]["creationTimestamp"]
    return f"{last} (x{count} over {printing.format_age((now - dt.datetime.fromisoformat(first)).total_seconds())})"
