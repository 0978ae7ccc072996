"""Selection of the objects that a command works on: by name, label, field, kind or file."""

from __future__ import annotations

import functools
from collections.abc import Sequence
from typing import Any, NamedTuple

import click

from orchestr8.cli.objects import files
from orchestr8.cli.options.arguments import F
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import BadRequest, NotFound

Document = dict[str, Any]


class SelectionOptions(NamedTuple):
    """The options that select objects."""

    sources: tuple[str, ...] = ()
    recursive: bool = False
    selector: str | None = None
    field_selector: str | None = None
    everything: bool = False
    all_namespaces: bool = False

    def objects(
        self, cluster: Cluster, words: Sequence[str], *, kind_is_all: bool = False
    ) -> list[tuple[ResourceRef, Document]]:
        """Return each selected object with its reference. Raises BadRequest for a bad selection, and NotFound.

        With ``kind_is_all``, a kind alone selects all objects of that kind.
        """
        selected = self._selected(cluster, words, kind_is_all)
        return [(item, document or _read(cluster, item)) for item, document in selected]

    def workloads(self, cluster: Cluster, words: Sequence[str]) -> list[tuple[ResourceRef, Document]]:
        """Like ``objects``, but replace each application with its main workload."""
        selected = self.objects(cluster, words)
        for index, (item, _) in enumerate(selected):
            if item.resource.is_application:
                from orchestr8.cli.objects.workloads.applications import main_workload

                selected[index] = (main := main_workload(cluster, item)), cluster.get(main)
        return selected

    def items(self, cluster: Cluster, words: Sequence[str], *, kind_is_all: bool = False) -> list[ResourceRef]:
        """Return references to the selected objects. Named objects are included even if they do not exist."""
        return [item for item, _ in self._selected(cluster, words, kind_is_all)]

    def _selected(
        self, cluster: Cluster, words: Sequence[str], kind_is_all: bool
    ) -> list[tuple[ResourceRef, Document | None]]:
        """Return each reference with its object if that came from a list, or with None if it was named."""
        if self.sources:
            if words:
                raise BadRequest("specify objects by name or by file, not both")
            return [(item, None) for item in refs_in_files(cluster, self.sources, recursive=self.recursive)]
        items = cluster.items(words)
        listing = bool(self.selector or self.field_selector or self.everything)
        if all(item.name for item in items):
            if listing:
                raise BadRequest("names cannot be combined with -l or --all")
            if self.all_namespaces:
                raise BadRequest("an object name cannot be combined with -A: use -n NAMESPACE")
            return [(_in_namespace(cluster, item), None) for item in items]
        if not listing and not kind_is_all:
            raise BadRequest("specify objects by name, with -l LABELS, or with --all")
        namespace = None if self.all_namespaces else cluster.namespace
        return [
            (ResourceRef(item.resource, each["metadata"]["name"], each["metadata"].get("namespace", "")), each)
            for item in items
            for each in cluster.list(
                item.resource, namespace, labelSelector=self.selector, fieldSelector=self.field_selector
            )
        ]


def require_objects(words: Sequence[str], sources: Sequence[str]) -> None:
    """Raise UsageError (exit code 2) if neither arguments nor files name any objects."""
    if not words and not sources:
        raise click.UsageError("Missing argument: specify a kind such as `pods`, KIND/NAME, or -f FILE.")


def refs_in_files(cluster: Cluster, sources: Sequence[str], *, recursive: bool = False) -> list[ResourceRef]:
    """Return references to the objects in files, in their order. Raises ManifestError."""
    from orchestr8.client import manifests  # imported late: most commands read no files

    placed = [files.place(cluster, manifest) for manifest in manifests.read(sources, recursive=recursive)]
    return [ResourceRef(each.item.resource, each.item.name, each.namespace) for each in placed]


def _read(cluster: Cluster, item: ResourceRef) -> Document:
    try:
        return cluster.get(item)
    except NotFound as error:
        if not item.resource.is_application:
            raise
        from orchestr8.cli.objects.workloads.applications import not_found  # imported late: it loads the API's models

        raise not_found(cluster, item, error) from error


def _in_namespace(cluster: Cluster, item: ResourceRef) -> ResourceRef:
    return ResourceRef(item.resource, item.name, cluster.namespace if item.resource.namespaced else "")


def with_file_selection(command: F) -> F:
    """Add -f and -R to a command, and pass it SelectionOptions as ``selection``."""

    @files.with_file_options(help_text="Select the objects in this file, directory or URL, or - for stdin.")
    @functools.wraps(command)
    def run(*args: Any, sources: tuple[str, ...], recursive: bool, **options: Any) -> Any:
        return command(*args, selection=SelectionOptions(sources, recursive), **options)

    return run  # type: ignore[return-value]


def with_selection_options(command: F) -> F:
    """Add every option that selects objects, and pass the command SelectionOptions as ``selection``."""

    @with_file_selection
    @click.option("-l", "--selector", metavar="LABELS", help="Select objects by label.")
    @click.option("--field-selector", metavar="FIELDS", help="Select by field: status.phase=Running.")
    @click.option("--all", "everything", is_flag=True, help="Select all objects of this kind in the namespace.")
    @click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces.")
    @functools.wraps(command)
    def run(*args: Any, selection: SelectionOptions, **options: Any) -> Any:
        chosen = {name: options.pop(name) for name in ("selector", "field_selector", "everything", "all_namespaces")}
        return command(*args, selection=SelectionOptions(selection.sources, selection.recursive, **chosen), **options)

    return run  # type: ignore[return-value]
