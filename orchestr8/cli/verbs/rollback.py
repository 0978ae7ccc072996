"""The `rollback` command, which is an alias of `rollout undo --interactive`."""

from __future__ import annotations

from typing import Any

import click

from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.objects.selection import SelectionOptions
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.verbs.rollout import to_point_option, undo_rollouts, with_data_option, yes_option


@click.command(
    epilog="""\b
Examples:
  orchestr8 rollback app/shop                    # In a Compose project, undo the last release of all services
  orchestr8 rollback deploy/web                  # Same as: rollout undo deploy/web --interactive
  orchestr8 rollback deploy/web --to-revision 3  # Same as: rollout undo deploy/web --to-revision 3
  orchestr8 rollback deploy/web --with-data      # Restore the previous image and the data from before the change
  orchestr8 rollback deploy/web --to-point POINT # Restore a point that `rollout history` lists
"""
)
@click.argument("what", nargs=-1, required=True, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--to-revision", type=click.IntRange(1), metavar="N", help="Revision to roll back to; default: prompt.")
@click.option("--dry-run", is_flag=True, help="Show the revisions, or the diff for one, without changing anything.")
@click.option("--wait", is_flag=True, help="Wait until the rollout is complete.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="Timeout for --wait.")
@with_data_option
@to_point_option
@yes_option
@with_cluster
def rollback(cluster: Cluster, what: tuple[str, ...], to_revision: int | None, with_data: bool, **options: Any) -> None:
    """Alias of `orchestr8 rollout undo --interactive`.

    With --with-data, the default is the restore point from before the bad image first ran, even after a plain
    rollback. The command lists the writes that it will discard, and asks for confirmation.
    """
    undo_rollouts(
        cluster,
        what,
        SelectionOptions(),
        to_revision=to_revision or 0,
        interactive=not with_data and options["to_point"] is None,
        with_data=with_data,
        **options,
    )
