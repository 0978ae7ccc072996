"""Keeps the former name of a renamed subcommand working."""

from __future__ import annotations

import copy

import click


def keep_former_name(group: click.Group, former: str, command: click.Command, *, moved_to: str = "") -> None:
    """Add an alias of the command. Help, completion and manual pages offer only the current name."""
    alias = copy.copy(command)
    alias.name, alias.hidden = former, True
    alias.help = f"Former name of `{moved_to or group.name} {command.name}`.\n\n{command.help}"
    group.add_command(alias)
