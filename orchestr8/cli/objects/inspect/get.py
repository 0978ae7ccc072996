"""The `get` command, which lists, sorts and watches objects."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable, Iterator, Sequence
from shlex import quote
from typing import Any, TypeVar

import click

from orchestr8.cli.objects import files
from orchestr8.cli.objects.selection import refs_in_files, require_objects
from orchestr8.cli.options.cluster import with_cluster, with_stale_option
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType, parse_path
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.watching import follow
from orchestr8.client.resources import TABLE_ACCEPT, with_query
from orchestr8.errors import BadRequest, NotFound

_PAGE = 500
T = TypeVar("T")
_QUANTITY = re.compile(r"([-+]?[0-9]*\.?[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?")
_SCALE = {unit: 1000**power for power, unit in enumerate(("n", "u", "m", "", "k", "M", "G", "T", "P", "E"), -3)} | {
    f"{unit}i": 1024**power for power, unit in enumerate("KMGTPE", 1)
}


@click.command(
    epilog="""\b
Examples:
  orchestr8 get apps -A                # List applications, with their URL and health
  orchestr8 get pods                   # List pods in the current namespace
  orchestr8 get pods -A -o wide        # List pods in all namespaces, with node and IP
  orchestr8 get deploy,svc -l app=web  # List several kinds by label
  orchestr8 get pod/web-7d9f -o yaml   # Print one object as YAML
  orchestr8 get svc web -o jsonpath='{.spec.clusterIP}'
  orchestr8 get pods -o custom-columns=NAME:.metadata.name,NODE:.spec.nodeName
  orchestr8 get pods --sort-by=.status.startTime
  orchestr8 get pods -w                # List pods and watch for changes
  orchestr8 get pods --stale           # Read a master's local copy, even without a quorum
"""
)
@click.argument("what", nargs=-1, metavar="KIND [NAME...] | KIND/NAME...", shell_complete=complete_names())
@click.option(
    "-o", "--output", "output_format", type=OutputFormatType(("json", "yaml", "wide", "name")), help="Output format."
)
@click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces.")
@click.option("-l", "--selector", metavar="LABELS", help="Select by label: app=web,tier!=db.")
@click.option("--field-selector", metavar="FIELDS", help="Select by field: status.phase=Running.")
@files.with_file_options(help_text="Select the objects in this file, directory or URL, or - for stdin.")
@click.option("--sort-by", metavar="PATH", help="Sort by this field, such as .metadata.creationTimestamp.")
@click.option("-w", "--watch", is_flag=True, help="Watch for changes after listing.")
@click.option("--watch-only", is_flag=True, help="Watch for changes without listing first.")
@click.option("-L", "--label-columns", metavar="LABELS", multiple=True, help="Add a column for each of these labels.")
@click.option("--show-labels", is_flag=True, help="Add a column with all labels.")
@click.option(
    "--show-managed-fields", "with_managers", is_flag=True, help="Include metadata.managedFields in JSON and YAML."
)
@click.option("--show-kind", is_flag=True, help="Print the kind before each name.")
@click.option("--no-headers", is_flag=True, help="Do not print column headers.")
@click.option("--ignore-not-found", is_flag=True, help="Do not fail if an object does not exist.")
@click.option("--subresource", type=click.Choice(("status", "scale")), help="Show this subresource.")
@click.option("--raw", metavar="PATH", help="Print the raw API response for this path.")
@with_cluster
@with_stale_option
def get(
    cluster: Cluster, what: tuple[str, ...], output_format: OutputFormat | None, raw: str | None, **options: Any
) -> None:
    """List or show objects."""
    if raw:
        sys.stdout.buffer.write(cluster.api.request("GET", raw, accept="*/*").body)
        return
    sources, recursive = options.pop("sources"), options.pop("recursive")
    require_objects(what, sources)
    items = refs_in_files(cluster, sources, recursive=recursive) if sources else cluster.items(what)
    query = ListQuery(cluster, output_format or OutputFormat(), options)
    if options["watch"] or options["watch_only"]:
        if len(items) != 1:
            raise BadRequest("--watch accepts only one kind or one object")
        _watch(cluster, items[0], query, with_list=not options["watch_only"])
    elif query.output_format.is_whole:
        _show_documents(cluster, items, query)
    else:
        _show_tables(cluster, items, query)


class ListQuery:
    """The options that control what is listed and how it is printed."""

    def __init__(self, cluster: Cluster, output_format: OutputFormat, options: dict[str, Any]) -> None:
        self.output_format = output_format._replace(with_managers=bool(options["with_managers"]))
        self.all_namespaces = bool(options["all_namespaces"])
        self._namespace = None if self.all_namespaces else cluster.namespace
        self.label_columns = [label for labels in options["label_columns"] for label in labels.split(",")]
        self.show_labels = bool(options["show_labels"])
        self.show_kind = bool(options["show_kind"])
        self.header = not options["no_headers"]
        self.ignore_not_found = bool(options["ignore_not_found"])
        self.sort_by = options["sort_by"]
        self._labels = options["selector"]
        self._fields = options["field_selector"]
        self._subresource = options["subresource"] or ""
        self.accept = "application/json" if output_format.is_whole else TABLE_ACCEPT

    def path(self, item: ResourceRef, **query: Any) -> str:
        if item.name and self.all_namespaces:
            raise BadRequest("an object name cannot be combined with -A: use -n NAMESPACE")
        if not self.output_format.is_whole and self.sort_by:
            query["includeObject"] = "Object"
        namespace = item.namespace or self._namespace
        if item.name and not query.get("watch"):
            return with_query(item.resource.path(namespace, item.name, self._subresource), query)
        if self._subresource:
            raise BadRequest("--subresource requires an object name")
        fields = f"metadata.name={item.name}" if item.name else self._fields
        return with_query(
            item.resource.path(namespace), {"labelSelector": self._labels, "fieldSelector": fields, **query}
        )

    def pages(self, cluster: Cluster, item: ResourceRef) -> Iterator[dict[str, Any]]:
        """Yield one named object or the pages of a list, as Tables if the output format needs them."""
        token = ""
        while True:
            path = self.path(item) if item.name else self.path(item, limit=_PAGE, **{"continue": token})
            try:
                page = cluster.api.get(path, self.accept)
            except NotFound as error:
                if self.ignore_not_found:
                    return
                listing = f"list the existing objects: orchestr8 get {quote(item.resource.plural)} -A"
                raise Failure(error.message, _hint_at_applications(cluster, item) or listing, NOT_FOUND) from error
            yield page
            token = (page.get("metadata") or {}).get("continue") or ""
            if item.name or not token:
                return


def _show_tables(cluster: Cluster, items: list[ResourceRef], query: ListQuery) -> None:
    tables: dict[str, tuple[ResourceRef, list[dict[str, Any]]]] = {}
    for item in items:
        pages = list(query.pages(cluster, item))
        tables.setdefault(item.resource.full_name, (item, []))[1].extend(pages)
    tables_shown = 0
    for item, pages in tables.values():
        rows = [row for page in pages for row in page.get("rows") or ()]
        if not rows:
            continue
        if query.sort_by:
            rows = sorted_by_field(rows, query.sort_by, lambda row: row["object"])
        if tables_shown and query.header and query.output_format.name != "name":
            click.echo()
        ResourceTable(item, query, prefixed=len(tables) > 1).show({**pages[0], "rows": rows})
        tables_shown += 1
    if not tables_shown and not query.ignore_not_found:
        everywhere = query.all_namespaces or not all(item.resource.namespaced for item in items)
        click.echo("No resources found" + ("" if everywhere else f" in {cluster.namespace} namespace."), err=True)
        if items and not everywhere and (hint := _hint_at_applications(cluster, items[0])):
            click.echo(hint, err=True)


def _hint_at_applications(cluster: Cluster, item: ResourceRef) -> str:
    if not item.resource.is_application:
        return ""
    from orchestr8.cli.objects.workloads.applications import (
        hint_at_namespaces,  # imported late: it loads the API's models
    )

    return hint_at_namespaces(cluster, item.name)


class ResourceTable:
    """A table for one kind. Rows added by a watch keep the columns and widths of the initial list."""

    def __init__(self, item: ResourceRef, query: ListQuery, *, prefixed: bool = False) -> None:
        self._item = item
        self._query = query
        self._prefixed = prefixed or query.show_kind
        self._columns: list[dict[str, Any]] = []
        self._table: printing.TextTable | None = None

    def show(self, table: dict[str, Any]) -> None:
        sources = [row.get("object", {}).get("metadata", {}) for row in table.get("rows") or ()]
        if self._query.output_format.name == "name":
            click.echo("".join(f"{self._item.resource.full_name}/{source['name']}\n" for source in sources), nl=False)
            return
        if table.get("columnDefinitions"):
            self._columns = table["columnDefinitions"]
        with_namespace = self._query.all_namespaces and self._item.resource.namespaced
        columns, rows = printing.table_rows(
            {**table, "columnDefinitions": self._columns},
            wide=self._query.output_format.name == "wide",
            with_namespace=with_namespace,
        )
        columns += [label.rpartition("/")[2] for label in self._query.label_columns]
        columns += ["Labels"] if self._query.show_labels else []
        for row, source in zip(rows, sources, strict=True):
            labels = source.get("labels") or {}
            if self._prefixed:
                index = 1 if with_namespace else 0
                row[index] = f"{self._item.resource.full_name}/{row[index]}"
            row += [labels.get(label, "") for label in self._query.label_columns]
            row += [",".join(f"{key}={labels[key]}" for key in sorted(labels))] if self._query.show_labels else []
        if self._table is None:
            self._table = printing.TextTable(columns, header=self._query.header, fit=False)
        self._table.show(rows)


def _show_documents(cluster: Cluster, items: list[ResourceRef], query: ListQuery) -> None:
    documents = [
        document for item in items for page in query.pages(cluster, item) for document in _documents(item, page)
    ]
    if query.sort_by:
        documents = sorted_by_field(documents, query.sort_by)
    if len(items) == 1 and items[0].name:
        if documents:
            query.output_format.show(documents[0], header=query.header)
        return
    document_list = {"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": documents}
    query.output_format.show(document_list, header=query.header)


def _documents(item: ResourceRef, page: dict[str, Any]) -> list[dict[str, Any]]:
    if item.name:
        return [page]
    kind = {"apiVersion": item.resource.api_version, "kind": item.resource.kind}
    return [{**kind, **each} for each in page.get("items") or ()]


def _watch(cluster: Cluster, item: ResourceRef, query: ListQuery, *, with_list: bool) -> None:
    view = ResourceTable(item, query)

    def path(revision: str) -> str:
        return query.path(item, watch=True, resourceVersion=revision, allowWatchBookmarks=True)

    for kind, payload in follow(cluster, lambda: query.pages(cluster, item), path, query.accept):
        if kind == "LISTED" and not with_list:
            continue
        if not query.output_format.is_whole:
            view.show(payload)
            continue
        for document in _documents(item, payload) if kind == "LISTED" else [payload]:
            query.output_format.show(document)
            if query.output_format.name == "yaml":
                click.echo("---")


def sorted_by_field(entries: Sequence[T], path: str, document_of: Callable[[T], Any] = lambda entry: entry) -> list[T]:
    """Sort by a field, with objects that lack it first. Raises BadRequest if no object has it."""
    field = parse_path(path)
    values = [field.first(document_of(entry)) for entry in entries]
    if entries and all(value is None for value in values):
        raise BadRequest(f"--sort-by: no object has the field {path}")
    order = sorted(range(len(entries)), key=lambda index: _sort_key(values[index]))
    return [entries[index] for index in order]


def _sort_key(value: Any) -> tuple[Any, ...]:
    if value is None:
        return (0,)
    if isinstance(value, bool | int | float):
        return (1, value)
    text = str(value)
    size = _QUANTITY.fullmatch(text)
    if size is not None:
        unit = size[2] or ""
        return (1, float(text) if unit[:1] in ("e", "E") and unit[1:] else float(size[1]) * _SCALE[unit])
    return (2, text)
