"""The `audit` command, which searches the audit logs of all masters."""

from __future__ import annotations

import datetime as dt
from typing import Any

import click

from orchestr8.cli.objects.inspect.history_requests import Document, local_time, newest_entries, resource_name
from orchestr8.cli.options.arguments import defaults_to_all_namespaces, output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.errors import BadRequest

_MAX_SINCE_SECONDS = 10 * 365 * 86_400


@defaults_to_all_namespaces
@click.command(
    epilog="""\b
Examples:
  orchestr8 audit                             # Show recent changes and Secret reads
  orchestr8 audit --user jo --since 2h        # Show what one user did
  orchestr8 audit secrets -n shop --verb get  # Show who read Secrets in a namespace
  orchestr8 audit deploy/web -o json          # Show all requests for one object
  orchestr8 audit --failed                    # Show failed and denied requests
"""
)
@click.argument("what", nargs=-1, metavar="[KIND[/NAME]]", shell_complete=complete_names())
@click.option("--user", "by", metavar="NAME", help="Show only requests from this user.")
@click.option("--name", metavar="NAME", help="Show only requests for objects with this name, of any kind.")
@click.option("--verb", metavar="VERB", help="Show only this verb: create, update, patch, delete, get, connect, purge.")
@click.option("--failed", is_flag=True, help="Show only failed and denied requests.")
@click.option("--since", metavar="TIME", help="Show only requests newer than this, such as 30m, 2h or 7d.")
@click.option("--limit", type=click.IntRange(1), default=100, show_default=True, help="Maximum number of entries.")
@output_option
@with_cluster
def audit(
    cluster: Cluster,
    what: tuple[str, ...],
    by: str | None,
    since: str | None,
    limit: int,
    output_format: str | None,
    **query: Any,
) -> None:
    """Search the audit logs of all masters.

    The logs record every change and every read of a Secret. Use -n to search one namespace.
    """
    kind, _, name = "/".join(what).partition("/")
    if kind in ("database", "databases"):  # not a kind of the API
        query |= {"resource": kind, "name": name or query["name"]}
    elif what:
        item, *others = cluster.items(what)
        if others:
            raise BadRequest("specify one kind or one object")
        query |= {"resource": resource_name(item), "name": item.name or query["name"]}
    if since:
        seconds = min(duration_seconds(since), _MAX_SINCE_SECONDS)
        query["since"] = (dt.datetime.now(dt.UTC) - dt.timedelta(seconds=seconds)).isoformat()
    entries, page = newest_entries(
        cluster, "audit", None, limit, user=by, namespace=cluster.explicit_namespace, **query
    )
    for master in page["masters"]:
        if master["problem"]:
            printing.print_warnings([f"cannot read the audit log of master {master['name']}: {master['problem']}"])
        elif master["lost"]:
            printing.print_warnings([f"master {master['name']} could not record {master['lost']} requests"])
    if output_format is not None:
        printing.show_object({"entries": entries}, output_format)
    elif entries:
        columns = ["Time", "User", "Verb", "Namespace", "Object", "Code", "From", "Master"]
        printing.TextTable(columns).show(map(_row, entries))
    else:
        click.echo("No matching requests found.", err=True)


def _row(entry: Document) -> list[Any]:
    user = f"{entry['by']} as {entry['user']}" if "by" in entry else entry["user"]
    verb = f"{entry['verb']} (dry run)" if entry.get("dryRun") else entry["verb"]
    named = " ".join(filter(None, (entry.get("resource"), entry.get("name")))) or entry.get("path", "")
    where = entry.get("namespace", "")
    return [local_time(entry["time"]), user, verb, where, named, entry["code"], entry["address"], entry["master"]]
