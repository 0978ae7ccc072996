"""Helpers that find the dashboard page for a command line."""

from __future__ import annotations

import shlex

import click

from orchestr8.api import kinds
from orchestr8.cli.main import main
from orchestr8.cli.output import dashboard_pages
from orchestr8.client.resources import Catalogue, Resource

_BUILT_IN = [
    Resource(each.group, each.version, each.plural, each.kind, each.namespaced, each.kind.lower(), each.short_names)
    for each in kinds.KINDS
]
_APPLICATION = Resource("ops.orchestr8.io", "v1", "applications", "Application", True, "application", ("app", "apps"))
CATALOGUE = Catalogue((*_BUILT_IN, _APPLICATION))


def parsed(line: str) -> click.Context:
    """Parse a line as the command line does, without running it. Raises click's errors."""
    program, *words = shlex.split(line, comments=True)
    context = main.make_context(program, words)
    while isinstance(context.command, click.Group) and (words := [*context._protected_args, *context.args]):
        name, command, words = context.command.resolve_command(context, words)
        context = command.make_context(name, words, parent=context)
    return context


def page_of(line: str, applied: dashboard_pages.Applied = ()) -> str:
    """Return the part after ``#/`` of the address that the command prints."""
    context = parsed(line)
    namespace = context.params.get("namespace") or "default"
    address = dashboard_pages.address_of(context, "https://m1", namespace, CATALOGUE.find, applied)
    return address.removeprefix("https://m1/ui/#/")
