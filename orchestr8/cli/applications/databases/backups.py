"""The commands that list a database's backups and restore it."""

from __future__ import annotations

from contextlib import suppress

import click

from orchestr8.api.operation import BACKUP_PREFIX
from orchestr8.cli.applications.databases.lookup import DATABASES_PATH, find_database
from orchestr8.cli.applications.rollouts.rollout import wait_for_rollouts, workloads_among
from orchestr8.cli.data.volumes.restarted_pods import timeout_option
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.objects.operations.rewind import RewindRequest, rewind, same_instant_option
from orchestr8.cli.options.arguments import output_option, yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.options.times import AT_HELP, format_time, parse_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden
from orchestr8.util.sizes import format_size

_name_argument = click.argument("name", metavar="NAME", shell_complete=complete_names("deployments"))


@click.command(epilog="\b\nExamples:\n  orchestr8 database list-backups db\n")
@_name_argument
@output_option
@with_cluster
def list_backups(cluster: Cluster, name: str, output_format: str | None) -> None:
    """List a database's backups and restorable times.

    The list includes the backups from before a major upgrade.
    """
    found = run_with_progress(
        cluster, f"{DATABASES_PATH}/{cluster.namespace}/{find_database(cluster, name).name}/backups", None, ""
    )
    if output_format:
        printing.show_object(found, output_format)
    elif not found["backups"]:
        echo(f"Database {name} has no backups yet. They begin soon after the cluster has a backup target.", err=True)
    else:
        printing.TextTable(("id", "time", "size", "claim")).show(
            (each["id"], format_time(each["at"]), format_size(each["sizeBytes"]), each["claim"])
            for each in found["backups"]
        )
        for start, end in found["ranges"]:
            echo(f"Any second from {format_time(start)} to {format_time(end)}")


@click.command(
    epilog="""\b
Examples:
  orchestr8 database restore db --at 14:31:59
  orchestr8 database restore db --from 3f9c21ab
"""
)
@_name_argument
@click.option("--at", metavar="TIME", help=AT_HELP)
@click.option("--from", "source", metavar="ID", help="The ID of a backup; default: latest.")
@click.option("--image", default="", metavar="IMAGE", help="Image for another major version; default: its earlier one.")
@same_instant_option
@click.option("--dry-run", is_flag=True, help="Show the plan without changing anything.")
@yes_option
@timeout_option
@with_cluster
def restore(
    cluster: Cluster,
    name: str,
    at: str | None,
    source: str | None,
    image: str,
    same_instant: bool,
    dry_run: bool,
    yes: bool,
    wait_seconds: float,
) -> None:
    """Restore a database to a time or from a backup.

    PostgreSQL returns to the exact second, with the major version that it had then. MariaDB and Valkey return to the
    nearest earlier snapshot or backup. The command prints how to undo the restore.
    """
    if source == "" or (at is not None and source):
        raise click.UsageError("specify either --at TIME or --from ID")
    database, to = find_database(cluster, name), f"{BACKUP_PREFIX}{source or 'latest'}"
    if at is not None:
        to = parse_time(at, cluster.clock.now()).isoformat()
        echo(f"--at {at} means {format_time(to)}", err=True)
    request = RewindRequest(cluster.namespace, f"database/{database.name}", to, image=image)
    plan = rewind(cluster, request, dry_run=dry_run, yes=yes, same_instant=same_instant)
    if wait_seconds and not dry_run:
        wait_for_rollouts(cluster, workloads_among(cluster, plan["restarted"], cluster.namespace), wait_seconds)


def restorable_times(cluster: Cluster, namespace: str) -> dict[str, str]:
    """Describe the archive of each claim that has one."""
    described = {}
    with suppress(Forbidden):
        response = cluster.api.get(f"{DATABASES_PATH}/{namespace}")
        for claim, archive in response["archives"].items():
            if response.get("isTargetUnreachable"):
                described[claim] = "nothing, while the backup target is unreachable"
            elif archive.get("epoch") and (ranges := archive.get("ranges")):
                end = "just before its host went down" if claim in response.get("offlineClaims", ()) else "now"
                end = format_time(archive["lateSince"]) if "lateSince" in archive else end
                described[claim] = f"{format_time(ranges[0][0])} to {end}{', with gaps' if ranges[1:] else ''}"
            elif archive.get("epoch"):
                described[claim] = "known after the next backup"
    return described
