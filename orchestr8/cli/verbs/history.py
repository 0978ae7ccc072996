"""Show what changed and bring earlier versions back: `orchestr8 history`, `timeline` and `revert`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import click

from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, F, ResourceRef, with_cluster
from orchestr8.cli.failures import Failure
from orchestr8.cli.history import Document, ask, local_time, newest_entries, one_object, print_completeness
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.errors import BadRequest
from orchestr8.terminal_text import sanitized

_CLUSTER = "(cluster)"


def _with_listing_options(command: F) -> F:
    options: list[Callable[[F], F]] = [
        click.argument("what", nargs=-1, metavar="[KIND/NAME]", shell_complete=complete_names()),
        click.option("-A", "--all-namespaces", is_flag=True, help="Without an object: the whole cluster."),
        click.option("--limit", type=click.IntRange(1), default=100, show_default=True, help="How many of the newest."),
        click.option("--stale", is_flag=True, help="Let any master answer from its own copy, also without a quorum."),
        click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format."),
    ]
    for option in reversed(options):
        command = option(command)
    return command


@click.command(
    epilog="""\b
Examples:
  orchestr8 history deploy/web                 who changed it, when, and which fields
  orchestr8 history -A --deleted               what was deleted anywhere
  orchestr8 history deploy/web --revision 812  the whole object as it was then
  orchestr8 diff deploy/web --revision 812     what that revision changed
  orchestr8 revert deploy/web                  undo the last change or deletion
"""
)
@_with_listing_options
@click.option("--deleted", is_flag=True, help="Show only deletions.")
@click.option("--revision", type=click.IntRange(1), metavar="N", help="Print the object as it was at this revision.")
@with_cluster
def history(cluster: Cluster, what: tuple[str, ...], deleted: bool, revision: int | None, **options: Any) -> None:
    """Show who changed or deleted an object, or any in the namespace, in the last 7 days."""
    if revision is not None:
        document = ask(cluster, "history/object", one_object(cluster, what), revision=revision)
        output.show_object(document, options["output_format"] or "yaml")
        return
    item = one_object(cluster, what) if what else None
    is_own = item is not None and not deleted
    route, only = ("revisions", "") if is_own else ("timeline", "deletions" if deleted else "changes")
    if entries := _listed(cluster, route, item, only, **options):
        rows = [
            [each["revision"], local_time(each["time"]), each["author"] or _CLUSTER, each["reason"], each["message"]]
            for each in entries
        ]
        _show(["Revision", "Time", "Author", "Change", "Details"], rows, [] if is_own else entries)


@click.command(
    epilog="""\b
Examples:
  orchestr8 timeline deploy/web     its changes, and what happened to its pods
  orchestr8 timeline node/w1        the node and the pods on it
  orchestr8 timeline -n shop        everything in a namespace
  orchestr8 timeline -A --warnings  what went wrong anywhere
"""
)
@_with_listing_options
@click.option("--warnings", is_flag=True, help="Show only what went wrong.")
@with_cluster
def timeline(cluster: Cluster, what: tuple[str, ...], warnings: bool, **options: Any) -> None:
    """Show changes, placements, probe results, restarts and node events of the last 7 days, in one list."""
    item = one_object(cluster, what) if what else None
    if entries := _listed(cluster, "timeline", item, "warnings" if warnings else "", **options):
        rows = [[local_time(each["time"]), each["type"].title(), each["reason"], _details(each)] for each in entries]
        _show(["Time", "Type", "Reason", "Details"], rows, entries)


def _listed(
    cluster: Cluster,
    route: str,
    item: ResourceRef | None,
    only: str,
    *,
    all_namespaces: bool,
    limit: int,
    stale: bool,
    output_format: str | None,
) -> list[Document]:
    """Return the entries for a table; there are none if they have been printed in another format."""
    if item is not None and all_namespaces:
        raise BadRequest("a single object needs its own namespace: use -n instead of -A")
    if stale:
        cluster.read_stale()
    namespace = "" if all_namespaces else cluster.namespace
    query = {"only": only, "namespace": namespace, "resourceVersion": "0" if stale else ""}
    entries, page = newest_entries(cluster, f"history/{route}", item, limit, **query)
    print_completeness(page)
    if page["next"] is not None:
        click.echo(f"These are the newest {limit}; --limit shows more.", err=True)
    if output_format is not None:
        output.show_object({"entries": entries}, output_format)
        return []
    if not entries:
        about = f"about {item.text} " if item is not None else f"in namespace {namespace} " if namespace else ""
        click.echo(f"Nothing {about}in the last {page['keptDays']} days.", err=True)
    return entries


def _details(entry: Document) -> str:
    if entry["type"] != "change":
        return str(entry["message"])
    done = f"revision {entry['revision']} by {entry['author'] or _CLUSTER}"
    return f"{done}: {entry['message']}" if entry["message"] else done


def _show(columns: list[str], rows: list[list[Any]], about: Sequence[Document]) -> None:
    """Print a table, with the objects that the rows are ``about`` before the last column."""
    if about:
        is_mixed = len({each["namespace"] for each in about} - {""}) > 1
        columns[-1:-1] = ["Namespace", "Object"] if is_mixed else ["Object"]
        for row, each in zip(rows, about, strict=True):
            row[-1:-1] = [each["namespace"], _name(each)] if is_mixed else [_name(each)]
    output.TextTable(columns).show(rows)


def _name(entry: Document) -> str:
    return f"{entry['kind'].lower()}/{entry['name']}"


@click.command(
    epilog="""\b
Examples:
  orchestr8 revert deploy/web                    undo its last change, or bring it back after a deletion
  orchestr8 revert deploy/web --to-revision 812  as it was with that revision of `orchestr8 history`
  orchestr8 revert deploy/web --before 812       as it was just before it
  orchestr8 revert namespace/shop                a deleted namespace, with what was in it
"""
)
@click.argument("what", nargs=-1, required=True, metavar="KIND/NAME", shell_complete=complete_names())
@click.option("--to-revision", type=click.IntRange(1), metavar="N", help="Return to this revision.")
@click.option("--before", type=click.IntRange(1), metavar="N", help="Return to what this revision replaced.")
@click.option("--dry-run", is_flag=True, help="Show the difference and change nothing.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@with_cluster
def revert(
    cluster: Cluster, what: tuple[str, ...], to_revision: int | None, before: int | None, dry_run: bool, yes: bool
) -> None:
    """Bring back an earlier version of an object, also of a deleted one.

    The difference is shown first, and nothing else is written. The history holds objects, not the data of claims: a
    claim gets its data back only if its volume was kept.
    """
    if to_revision and before:
        raise click.UsageError("give either --to-revision or --before")
    item = one_object(cluster, what)
    choice: Document = {"to": to_revision, "before": before}
    plan = ask(cluster, "history/revert", item, **choice)
    for step in plan["steps"]:
        _print_difference(step)
    for note in plan["notes"]:
        click.echo(sanitized(note))
    if not plan["steps"]:
        click.echo(f"{item.text} unchanged")
        return
    refused = [f"{_name(step)}: {step['problem']}" for step in plan["steps"] if step["problem"]]
    if plan["steps"][0]["problem"]:
        raise Failure("\n".join(refused), "nothing was changed")
    output.print_warnings(refused)
    if dry_run:
        return
    if not yes:
        click.confirm(f"This writes {output.format_count(len(plan['steps']), 'object')}. Continue?", abort=True)
    steps = ask(cluster, "history/revert", item, method="POST", plan=plan["plan"], **choice)["steps"]
    for step in steps:
        if not step["problem"]:
            click.echo(f"{_name(step)} {'brought back' if step['action'] == 'create' else 'reverted'}")
    if failed := [f"{_name(step)}: {step['problem']}" for step in steps if step["problem"]]:
        raise Failure("\n".join(failed), "mend the cause and revert again: only what is still missing is written")


def _print_difference(step: Document) -> None:
    now = f"{_name(step)} ({'deleted' if step['action'] == 'create' else 'now'})"
    if step["after"]:
        output.print_difference(step["before"], step["after"], now, f"{_name(step)} (after the revert)")
    else:
        click.echo(f"+++ {_name(step)} (not shown)")
