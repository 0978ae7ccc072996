"""The commands that follow and cancel a backup, restore, move or rollback."""

from __future__ import annotations

import click

from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.volumes.common import operation_path, run_with_progress
from orchestr8.errors import Conflict

OPERATION_ARGUMENT = click.argument("name", metavar="OPERATION", shell_complete=complete_names("operations"))


@click.command()
@OPERATION_ARGUMENT
@with_cluster
def follow(cluster: Cluster, name: str) -> None:
    """Wait for a backup, restore, move or rollback.

    `orchestr8 get operations` lists the names. If the operation fails, so does this command.
    """
    run_with_progress(cluster, operation_path(cluster.namespace, name), None, "copied")
    echo(f"operation {name} succeeded")


@click.command()
@OPERATION_ARGUMENT
@with_cluster
def cancel(cluster: Cluster, name: str) -> None:
    """Cancel a backup, restore, move or rollback.

    The command waits until the operation is undone. One that is already switching to the new data finishes instead, and
    the command then fails.
    """
    cancel_operation(cluster, name)


def cancel_operation(cluster: Cluster, name: str) -> None:
    try:
        run_with_progress(cluster, f"{operation_path(cluster.namespace, name)}/cancel", {}, "copied")
    except Conflict as error:
        if not error.message.startswith(f"operation {name} was cancelled"):
            raise
        echo(error.message)
    else:
        raise Conflict(f"operation {name} has succeeded, because it was too late to cancel it")
