"""The `label` and `annotate` commands."""

from __future__ import annotations

from typing import Any

import click

from orchestr8.api.well_known import CHANGE_CAUSE
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.selection import SelectionOptions, with_selection_options
from orchestr8.cli.options.arguments import KeyValueChanges, parse_changes
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.cli.transport.http import MERGE
from orchestr8.errors import BadRequest

_words = click.argument(
    "words",
    nargs=-1,
    required=True,
    metavar="KIND NAME | KIND/NAME... NAME=VALUE... NAME-...",
    shell_complete=complete_names(),
)
_overwrite = click.option("--overwrite", is_flag=True, help="Replace existing values.")
_resource_version = click.option(
    "--resource-version", metavar="VERSION", help="Fail unless the object still has this resourceVersion."
)

_ALWAYS_OVERWRITTEN = {CHANGE_CAUSE}  # replaced on every change, so --overwrite is not required


@click.command(
    epilog="""\b
Examples:
  orchestr8 label node w1 disk=ssd               # Add a label
  orchestr8 label node w1 disk=nvme --overwrite  # Change its value
  orchestr8 label node w1 disk-                  # Remove it
  orchestr8 label pods -l app=web tier=front     # Label objects by selector
  orchestr8 label node w1 --list                 # List the labels
"""
)
@_words
@_overwrite
@click.option("--list", "listing", is_flag=True, help="Print the labels.")
@_resource_version
@with_selection_options
@with_change_options
@with_cluster
def label(cluster: Cluster, words: tuple[str, ...], **options: Any) -> None:
    """Add, change or remove labels."""
    _update_metadata(cluster, parse_changes(words, "label"), "labels", **options)


@click.command(
    epilog="""\b
Examples:
  # Record a change cause for `rollout history`
  orchestr8 annotate deploy/web kubernetes.io/change-cause='fix login'
  # Remove an annotation
  orchestr8 annotate sc local storageclass.kubernetes.io/is-default-class-
"""
)
@_words
@_overwrite
@click.option("--list", "listing", is_flag=True, help="Print the annotations.")
@_resource_version
@with_selection_options
@with_change_options
@with_cluster
def annotate(cluster: Cluster, words: tuple[str, ...], **options: Any) -> None:
    """Add, change or remove annotations."""
    _update_metadata(cluster, parse_changes(words, "annotation"), "annotations", **options)


def _update_metadata(
    cluster: Cluster,
    change: KeyValueChanges,
    section: str,
    *,
    selection: SelectionOptions,
    sender: ChangeSender,
    overwrite: bool,
    listing: bool,
    resource_version: str | None,
) -> None:
    if not listing and not change.assigned and not change.removed:
        raise BadRequest(f"specify the {section} to set (NAME=VALUE) or remove (NAME-)")
    selected = selection.objects(cluster, change.objects)
    if resource_version and len(selected) != 1:
        raise BadRequest("--resource-version requires a single object")
    for item, document in selected:
        existing = document["metadata"].get(section) or {}
        if listing:
            if len(selected) > 1:
                click.echo(f"Listing {section} for {item.text}:")
            indent = " " if len(selected) > 1 else ""
            click.echo("".join(f"{indent}{name}={existing[name]}\n" for name in sorted(existing)), nl=False)
            continue
        others = {
            name for name, value in change.assigned.items() if existing.get(name, value) != value
        } - _ALWAYS_OVERWRITTEN
        if others and not overwrite:
            conflicts = ", ".join(f"{name} is {existing[name]!r}" for name in sorted(others))
            raise BadRequest(f"{item.text} already has these {section}: {conflicts}; add --overwrite to replace them")
        added = {name: value for name, value in change.assigned.items() if existing.get(name) != value}
        removed = [name for name in change.removed if name in existing]
        if section == "labels":
            for name in change.removed:
                if name not in existing:
                    click.echo(f'label "{name}" not found.')
        if added or removed:
            metadata: dict[str, Any] = {section: {**added, **dict.fromkeys(removed)}}
            if resource_version:
                metadata["resourceVersion"] = resource_version
            document = sender.send(cluster, "PATCH", cluster.path(item), {"metadata": metadata}, content_type=MERGE)
        sender.show(item, document, _result_word(section, bool(added), bool(removed)))


def _result_word(section: str, added: bool, removed: bool) -> str:
    if section == "annotations":
        return "annotated"
    return {(True, True): "modified", (True, False): "labeled", (False, True): "unlabeled"}.get(
        (added, removed), "not labeled"
    )
