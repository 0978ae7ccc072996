"""Shared handling of --dry-run and -o for commands that change objects."""

from __future__ import annotations

import functools
from typing import Any

import click

from orchestr8.cli.options.arguments import F
from orchestr8.cli.output import printing
from orchestr8.cli.output.output_formats import OutputFormat, OutputFormatType
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import JSON, MERGE
from orchestr8.client.resources import with_query
from orchestr8.errors import Conflict
from orchestr8.util.retries import Attempts

Document = dict[str, Any]
_MAX_ATTEMPTS = 5
_DRY_RUN_SUFFIXES = {"client": " (dry run)", "server": " (server dry run)"}


class ChangeSender:
    """A sender of changes that prints the result for each object.

    ``dry_run`` is "none", "client" (new objects are not sent at all) or "server" (changes are validated but not
    stored).
    """

    def __init__(self, output_format: OutputFormat | None, dry_run: str) -> None:
        self._format = output_format or OutputFormat()
        self._shown = 0
        self.has_format = self._format.name == "name" or self._format.is_whole  # stdout is then for objects only
        self.is_local = dry_run == "client"
        self.is_server_dry_run = dry_run == "server"
        self.is_dry = dry_run != "none"
        self._dry_run = dry_run

    def send(
        self, cluster: Cluster, method: str, path: str, body: Any, *, content_type: str = JSON, **query: Any
    ) -> Document:
        """Send a change, print any warnings and return the resulting object."""
        full_query = {**query, "dryRun": "" if self._dry_run == "none" else "All"}
        response = cluster.api.request(method, with_query(path, full_query), body, content_type=content_type)
        printing.print_warnings(response.warnings)
        result: Document = response.json()
        return result

    def show(self, item: ResourceRef, document: Document, done: str) -> None:
        """Print a line such as ``deployment.apps/web created``, or the object in the requested format."""
        self._shown += 1
        if self._format.name == "name":
            click.echo(item.text)
        elif self._format.is_whole:
            if self._format.name == "yaml" and self._shown > 1:
                click.echo("---")
            self._format.show(document)
        else:
            click.echo(f"{item.text} {done}{_DRY_RUN_SUFFIXES.get(self._dry_run, '')}")


def with_change_options(command: F) -> F:
    """Add -o and --dry-run to a command, and pass it a ChangeSender as ``sender``."""

    @click.option("-o", "--output", "output_format", type=OutputFormatType(), help="Print the objects in this format.")
    @click.option(
        "--dry-run",
        type=click.Choice(("none", "client", "server")),
        is_flag=False,
        flag_value="client",
        default="none",
        help="Change nothing. 'client' prints what would be sent; 'server' also validates it.",
    )
    @functools.wraps(command)
    def run(*args: Any, output_format: OutputFormat | None, dry_run: str, **options: Any) -> Any:
        return command(*args, sender=ChangeSender(output_format, dry_run), **options)

    return run  # type: ignore[return-value]


def send_change(
    cluster: Cluster, sender: ChangeSender, item: ResourceRef, before: Document, patch: Document, subresource: str = ""
) -> Document:
    """Send a patch and return the updated object. ``before`` is the version on which the user based the change.

    Concurrent changes to other fields are fine, because controllers make them all the time. Raises Conflict if a
    patched field has changed.
    """
    attempts = Attempts(_MAX_ATTEMPTS)
    while True:
        current = cluster.get(item)
        if field := conflicting_field(patch, before, current):
            raise Conflict(f"{field} of {item.text} was modified by another client in the meantime")
        metadata = {**(patch.get("metadata") or {}), "resourceVersion": current["metadata"]["resourceVersion"]}
        path, body = cluster.path(item, subresource), {**patch, "metadata": metadata}
        with attempts:
            return sender.send(cluster, "PATCH", path, body, content_type=MERGE, fieldValidation="Strict")


def conflicting_field(patch: Document, before: Document, now: Document, path: str = "") -> str:
    """Return the first patched field that has changed since ``before``, or "" if there is none."""
    for key, value in patch.items():
        previous, current = before.get(key), now.get(key)
        if isinstance(value, dict) and isinstance(previous, dict) and isinstance(current, dict):
            if field := conflicting_field(value, previous, current, f"{path}.{key}"):
                return field
        elif previous != current:
            return f"{path}.{key}".lstrip(".")
    return ""
