"""The `volume` command, which lists, backs up, restores, moves and replicates the data of persistent volume claims."""

from __future__ import annotations

import click

from orchestr8.cli.data.volumes import backups, classes, listing, replication, transfer, trash


@click.group(
    epilog="""\b
Examples:
  orchestr8 volume list                                     # Show each volume's node, size and last backup
  orchestr8 volume backup data-db-0                         # Back up a claim to the backup target now
  orchestr8 volume restore data-db-0 --from latest --to w2  # Restore it, even if its node is gone
  orchestr8 volume move data-db-0 --to w2 --stop-pods       # Move the data, and its pods, to another node
  orchestr8 volume protect data-db-0                        # Keep a second copy on another node
  orchestr8 volume list --deleted                           # Show the trash
"""
)
def volume() -> None:
    """List, back up, restore, move and replicate persistent volumes."""


for command in (
    listing.list_,
    backups.backup,
    backups.list_backups,
    transfer.restore,
    transfer.move,
    replication.protect,
    replication.unprotect,
    replication.recover,
    trash.purge,
    classes.class_,
):
    volume.add_command(command)
