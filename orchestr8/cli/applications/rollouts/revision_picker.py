"""The revision list, prompt and diff of `orchestr8 rollout undo`."""

from __future__ import annotations

import shlex
from typing import Any
from urllib.parse import quote

import click

from orchestr8.api.workloads.revision_list import Revision
from orchestr8.cli.objects.operations.rewind import has_terminal
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef

Row = dict[str, Any]


def fetch_revisions(cluster: Cluster, item: ResourceRef) -> Row:
    path = f"/orchestr8/v1/revisions/{quote(item.namespace)}/{item.resource.plural}/{quote(item.name)}"
    return dict(cluster.api.get(path))


def print_revisions(rows: list[Row]) -> None:
    printing.TextTable(["Revision", "Healthy", "Version", "Author", "Age", "Change-Cause"]).show(
        [
            f"{row['number']} (current)" if row["isCurrent"] else row["number"],
            _format_health(row),
            row["version"],
            row["author"] or "unknown",
            printing.age_of(row["since"]) if row["since"] else "unknown",
            row["changeCause"],
        ]
        for row in rows
    )


def _format_health(row: Row) -> str:
    if outcome := row["outcome"]:
        return str(outcome)
    if seconds := row["healthySeconds"]:
        return ("over " if row["isOlder"] else "") + printing.format_age(seconds)
    return "unknown" if seconds is None or row["isOlder"] else "never"


def choose_revision(item: ResourceRef, listing: Row, *, asks: bool) -> int:
    """Prompt for a revision, or return 0 for the suggested one.

    The prompt fails without a terminal, so that a script does not assume that it rolled back.
    """
    offered, suggested = (
        [str(row["number"]) for row in listing["revisions"] if not row["isCurrent"]],
        listing["suggested"],
    )
    if not (asks and offered) or (suggested is None and not has_terminal()):
        return 0
    if not has_terminal():
        command = f"orchestr8 rollout undo {shlex.quote(item.text)} -n {item.namespace} --to-revision {suggested:d}"
        raise Failure("nothing was changed because no revision was specified", command, exit_code=2)
    default = None if suggested is None else str(suggested)
    return int(click.prompt("\nRevision", type=click.Choice(offered), default=default, show_choices=False))


def print_template_diff(workload: dict[str, Any], revision: Revision) -> None:
    """Print the diff between the current pod template and that of a revision."""
    from orchestr8.applications.rollback import restored_template
    from orchestr8.manifests import yaml_values

    restored = restored_template(workload, revision)
    current, target = (yaml_values.dump(each) for each in (workload["spec"]["template"], restored))
    printing.print_difference(current, target, "current", f"revision {revision.number}")
    if current == target:
        click.echo("This revision has the same template as the current one.")
