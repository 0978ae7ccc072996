"""The `rollback` command, which is an alias of `rollout undo --interactive`."""

from __future__ import annotations

import click

from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.objects.selection import SelectionOptions
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.verbs.rollout import undo_rollouts


@click.command(
    epilog="""\b
Examples:
  orchestr8 rollback deploy/web                  # Same as: rollout undo deploy/web --interactive
  orchestr8 rollback deploy/web --to-revision 3  # Same as: rollout undo deploy/web --to-revision 3
"""
)
@click.argument("what", nargs=-1, required=True, metavar="KIND/NAME | NAME", shell_complete=complete_names())
@click.option("--to-revision", type=click.IntRange(1), metavar="N", help="Revision to roll back to; default: prompt.")
@click.option("--dry-run", is_flag=True, help="Show the revisions, or the diff for one, without changing anything.")
@click.option("--wait", is_flag=True, help="Wait until the rollout is complete.")
@click.option("--timeout", default="10m", show_default=True, metavar="TIME", help="Timeout for --wait.")
@with_cluster
def rollback(
    cluster: Cluster, what: tuple[str, ...], to_revision: int | None, dry_run: bool, wait: bool, timeout: str
) -> None:
    """Alias of `orchestr8 rollout undo --interactive`."""
    undo_rollouts(
        cluster,
        what,
        SelectionOptions(),
        to_revision=to_revision or 0,
        interactive=True,
        dry_run=dry_run,
        wait=wait,
        timeout=timeout,
    )
