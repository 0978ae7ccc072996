"""Offer the earlier revisions of a workload and return to one, for `orchestr8 rollback`."""

from __future__ import annotations

import sys
from typing import Any
from urllib.parse import quote

import click

from orchestr8.api.workloads.revision_list import revision_by_number
from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, ResourceRef, duration_seconds, with_cluster
from orchestr8.cli.failures import Failure
from orchestr8.cli.rollouts import revisions_of
from orchestr8.cli.selection import SelectionOptions
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.verbs.rollout import return_to, selected_workloads, wait_rolled_out
from orchestr8.errors import BadRequest, Forbidden, NotFound

Row = dict[str, Any]


@click.command(
    epilog="""\b
Examples:
  orchestr8 rollback deploy/web                              list the revisions, newest healthy first, and ask
  orchestr8 rollback deploy/web --to-revision 3 --wait
  orchestr8 rollback deploy/web --to-revision 3 --dry-run    what would change
"""
)
@click.argument("what", nargs=-1, required=True, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--to-revision", type=click.IntRange(1), metavar="N", help="Revision to return to; default: ask.")
@click.option("--dry-run", is_flag=True, help="Change nothing: show the revisions, or how one differs from now.")
@click.option("--wait", is_flag=True, help="Wait until the roll-out is complete.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="How long to wait.")
@with_cluster
def rollback(
    cluster: Cluster, what: tuple[str, ...], to_revision: int | None, dry_run: bool, wait: bool, timeout: str
) -> None:
    """Return a Deployment, StatefulSet or DaemonSet to an earlier revision, chosen from a list."""
    wait_seconds = duration_seconds(timeout)
    items = selected_workloads(cluster, what, SelectionOptions())
    if len(items) != 1:
        raise BadRequest("name one workload: deploy/NAME, sts/NAME or ds/NAME")
    item = items[0]
    if to_revision is None:
        rows = _revision_rows(cluster, item)
        _show(rows)
        if dry_run:
            return
        to_revision = _ask(item, rows)
        _show_difference(cluster, item, to_revision)
        click.confirm(f"Return {item.text} to revision {to_revision}?", default=True, abort=True)
    elif dry_run:
        _show_difference(cluster, item, to_revision)
        return
    return_to(cluster, item, to_revision)
    if wait:
        wait_rolled_out(cluster, item, item.namespace, wait_seconds)


def _revision_rows(cluster: Cluster, item: ResourceRef) -> list[Row]:
    try:
        path = f"/orchestr8/v1/revisions/{quote(item.namespace)}/{item.resource.plural}/{quote(item.name)}"
        return list(cluster.api.get(path)["revisions"])
    except (NotFound, Forbidden):
        # An older master has no such route. If the workload or a right is missing, these requests say so.
        revisions = sorted(revisions_of(cluster, cluster.get(item)).values(), key=lambda each: -each.number)
    output.print_warnings(["this master is of an older version, which does not know authors and health"])
    return [
        {"number": each.number, "isCurrent": each.is_current, "images": each.images, "changeCause": each.change_cause}
        for each in revisions
    ]


def _show(rows: list[Row]) -> None:
    output.TextTable(["Revision", "Healthy", "Images", "Author", "Age", "Change-Cause"]).show(
        [
            f"{row['number']} (now)" if row["isCurrent"] else row["number"],
            _healthy(row),
            ",".join(row["images"]),
            row.get("author") or "unknown",
            output.age_of(row["since"]) if row.get("since") else "unknown",
            row["changeCause"],
        ]
        for row in rows
    )


def _healthy(row: Row) -> str:
    if seconds := row.get("healthySeconds"):
        return ("over " if row["isOlder"] else "") + output.format_age(seconds)
    return "unknown" if seconds is None or row["isOlder"] else "never"


def _ask(item: ResourceRef, rows: list[Row]) -> int:
    """Return the revision that the user picks. A script is refused, because it would pass for having rolled back."""
    offered = [str(row["number"]) for row in rows if not row["isCurrent"]]
    if not offered:
        raise NotFound(f"{item.text} has no earlier revision")
    if not _has_terminal():
        command = f"orchestr8 rollback {item.text} -n {item.namespace} --to-revision {offered[0]}"
        raise Failure("nothing was changed, because no revision was named", command, exit_code=2)
    return int(click.prompt("\nRevision", type=click.Choice(offered), default=offered[0], show_choices=False))


def _has_terminal() -> bool:
    return sys.stdin.isatty()


def _show_difference(cluster: Cluster, item: ResourceRef, number: int) -> None:
    """Print how the revision's template differs from the present one."""
    from orchestr8.api import yaml_values

    workload = cluster.get(item)
    revision = revision_by_number(item.text, revisions_of(cluster, workload), number)
    now, then = (yaml_values.dump(each) for each in (workload["spec"]["template"], revision.template))
    output.print_difference(now, then, "now", f"revision {number}")
    if now == then:
        click.echo("Its template is the present one.")
