"""The `rollback` command, which rewinds an application or rolls back a workload."""

from __future__ import annotations

from shlex import quote
from typing import Any

import click

from orchestr8.cli.applications.rollouts.rollout import (
    check_same_instant,
    selected_workloads,
    to_point_option,
    undo_rollouts,
    wait_for_rollback,
    with_data_option,
    workloads_among,
)
from orchestr8.cli.applications.rollouts.timeline import print_timeline
from orchestr8.cli.objects.operations.rewind import (
    RewindRequest,
    has_terminal,
    include_option,
    rewind,
    same_instant_option,
    target_of,
)
from orchestr8.cli.objects.selection import SelectionOptions
from orchestr8.cli.options.arguments import yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.options.times import AT_HELP, parse_time
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef, duration_seconds
from orchestr8.errors import NotFound


@click.command(
    epilog="""\b
Examples:
  orchestr8 rollback app/shop                    # Show the timeline, and offer to undo the last release
  orchestr8 rollback app/shop --at 14:31:59      # Restore the objects and data of that second
  orchestr8 rollback deploy/web                  # Same as: rollout undo deploy/web --interactive
  orchestr8 rollback deploy/web --to-revision 3  # Same as: rollout undo deploy/web --to-revision 3
  orchestr8 rollback app/shop --with-data        # Restore the previous image and the data from before the change
  orchestr8 rollback app/shop --to-point POINT   # Restore a point from the timeline
"""
)
@click.argument("what", nargs=-1, required=True, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--at", metavar="TIME", help=AT_HELP)
@click.option("--to-revision", type=click.IntRange(1), metavar="N", help="Revision to roll back to; default: prompt.")
@click.option("--dry-run", is_flag=True, help="Show the choices, or the changes for one, without changing anything.")
@click.option("--wait", is_flag=True, help="Wait until the rollout is complete and the site answers.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="Timeout for --wait.")
@with_data_option
@to_point_option
@include_option
@same_instant_option
@yes_option
@with_cluster
def rollback(
    cluster: Cluster, what: tuple[str, ...], to_revision: int | None, with_data: bool, at: str | None, **options: Any
) -> None:
    """Return to an earlier release or time.

    Without options, only the version goes back. With --with-data, the data also returns to the restore point from
    before the bad image first ran, even after a plain rollback.

    --at rewinds an application, even a deleted one, to a second of the last seven days: its image, variables, Secrets
    and other objects, and PostgreSQL. Files come from the nearest earlier snapshot, usually at most five minutes
    older.

    Unless you only name a revision, the command shows the changes first, and prints how to undo them. It leaves a
    shared database, claim, Secret or ConfigMap alone unless you include it.
    """
    items = cluster.items(what) if len(what) > 1 or "/" in what[0] else []
    is_app = len(items) == 1 and items[0].resource.is_application and bool(items[0].name)
    point = options["to_point"]
    if at is not None:
        if to_revision or point is not None or len(items := selected_workloads(cluster, what, SelectionOptions())) != 1:
            raise click.UsageError(
                "--at needs one application, such as app/shop, and excludes --to-revision and --to-point"
            )
        to = parse_time(at, cluster.clock.now()).isoformat()
        request = RewindRequest(items[0].namespace, target_of(items[0]), to, include=options["include"])
        wait_seconds = duration_seconds(options["timeout"])
        plan = rewind(
            cluster, request, dry_run=options["dry_run"], yes=options["yes"], same_instant=options["same_instant"]
        )
        if options["wait"] and not options["dry_run"]:
            wait_for_rollback(cluster, workloads_among(cluster, plan["restarted"], request.namespace), wait_seconds)
        return
    check_same_instant(options["same_instant"], with_data, point)
    interactive = not with_data and point is None and not to_revision
    has_timeline = is_app and interactive and print_timeline(cluster, items[0])
    if has_timeline and _is_deleted(cluster, items[0]):
        hint = f"orchestr8 revert app/{quote(items[0].name)} -n {cluster.namespace}  # or choose a time with --at"
        if options["dry_run"]:
            return
        raise Failure(f"nothing was changed, because app/{items[0].name} was deleted", hint, NOT_FOUND)
    if has_timeline and not (options["dry_run"] or options["yes"] or has_terminal()):
        hint = "without a terminal, add --yes for the last healthy release, or choose with --at or --to-revision"
        raise Failure("nothing was changed because no time or revision was specified", hint, 2)
    options |= {"to_revision": to_revision or 0, "interactive": interactive, "with_data": with_data}
    try:
        undo_rollouts(
            cluster, what, SelectionOptions(), is_kubectl_form=False, lists_revisions=not has_timeline, **options
        )
    except NotFound as error:  # the application has had only one release
        if not has_timeline:
            raise
        if not options["dry_run"]:
            raise Failure(f"nothing was changed: {error.message}", "choose a time with --at", NOT_FOUND) from error


def _is_deleted(cluster: Cluster, item: ResourceRef) -> bool:
    try:
        cluster.get(item)
    except NotFound:
        return True
    return False
