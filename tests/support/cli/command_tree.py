"""Walk the tree of commands."""

from collections.abc import Iterator

import click


def all_commands(context: click.Context) -> Iterator[click.Context]:
    yield context
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            yield from all_commands(click.Context(group.get_command(context, name), context, name))
