"""The `volume` command, which lists, backs up, restores and moves the data of persistent volume claims."""

from __future__ import annotations

import click

from orchestr8.cli.volumes import backups, listing, transfer, trash


@click.group(
    epilog="""\b
Examples:
  orchestr8 volume list                        # Show each volume's node, size and pods
  orchestr8 volume backup data-db-0 -o db.tar  # Save a claim's data to a tar file
  orchestr8 scale statefulset/db --replicas=0  # Stop its pods before a restore or move
  orchestr8 volume restore data-db-0 db.tar    # Replace the data with the file's contents
  orchestr8 volume move data-db-0 --to w2      # Move the data, and its pods, to another node
"""
)
def volume() -> None:
    """List, back up, restore and move persistent volumes."""


for command in (
    listing.list_,
    backups.backup,
    backups.backups,
    backups.restic_env,
    transfer.restore,
    transfer.move,
    trash.purge,
):
    volume.add_command(command)
