"""Print the recovery key of a new cluster."""

from __future__ import annotations

import sys

import click

from orchestr8.cli.output.wrapping import echo
from orchestr8.util.terminal_text import styled

HEADING = (
    "Recovery key (shown once). Store it outside the cluster; you need it to restore a backup if all masters are lost:"
)


def print_recovery_key(key: str, host: str = "") -> None:
    """Print the key on a line of its own. Scripts expect the key of a remote ``host`` after that host's name."""
    prefix = f"{host}: " if host and not sys.stdout.isatty() else ""
    echo(f"\n{prefix}{HEADING}")
    click.echo(f"{prefix}  {styled(key, 'bold')}")
