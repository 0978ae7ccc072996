"""The `history`, `timeline` and `revert` commands, which use the cluster's change history."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from shlex import quote
from typing import Any

import click

from orchestr8.cli.objects.inspect.history_requests import (
    Document,
    local_time,
    newest_entries,
    one_object,
    request_history,
    warn_if_incomplete,
)
from orchestr8.cli.objects.operations.rewind import RewindRequest, include_option, rewind, target_of
from orchestr8.cli.objects.workloads.applications import hint_at_namespaces
from orchestr8.cli.options.arguments import F, yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import BadRequest
from orchestr8.util.terminal_text import sanitized

_CLUSTER = "(cluster)"


def _with_listing_options(command: F) -> F:
    options: list[Callable[[F], F]] = [
        click.argument("what", nargs=-1, metavar="[KIND/NAME]", shell_complete=complete_names()),
        click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces."),
        click.option(
            "--limit", type=click.IntRange(1), default=100, show_default=True, help="Maximum number of entries."
        ),
        click.option("--stale", is_flag=True, help="Read any master's local copy, even without a quorum."),
        click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format."),
    ]
    for option in reversed(options):
        command = option(command)
    return command


@click.command(
    epilog="""\b
Examples:
  orchestr8 history deploy/web                 # Show who changed which fields, and when
  orchestr8 history -A --deleted               # List deletions in all namespaces
  orchestr8 history deploy/web --revision 812  # Print the object at a revision
  orchestr8 diff deploy/web --revision 812     # Show what that revision changed
  orchestr8 revert deploy/web                  # Undo the last change or deletion
"""
)
@_with_listing_options
@click.option("--deleted", is_flag=True, help="Show only deletions.")
@click.option("--revision", type=click.IntRange(1), metavar="N", help="Print the object as it was at this revision.")
@with_cluster
def history(cluster: Cluster, what: tuple[str, ...], deleted: bool, revision: int | None, **options: Any) -> None:
    """Show who changed or deleted objects in the last 7 days.

    Without an object, show the changes in the whole namespace.
    """
    if revision is not None:
        document = request_history(cluster, "history/object", one_object(cluster, what), revision=revision)
        printing.show_object(document, options["output_format"] or "yaml")
        return
    item = one_object(cluster, what) if what else None
    is_own = item is not None and not deleted
    route, only = ("revisions", "") if is_own else ("timeline", "deletions" if deleted else "changes")
    if entries := _fetch_entries(cluster, route, item, only, **options):
        rows = [
            [each["revision"], local_time(each["time"]), each["author"] or _CLUSTER, each["reason"], each["message"]]
            for each in entries
        ]
        _print_table(["Revision", "Time", "Author", "Change", "Details"], rows, [] if is_own else entries)
        if item is not None and is_own and item.resource.is_application:
            timeline = f"orchestr8 timeline app/{quote(item.name)} -n {cluster.namespace}"
            echo(f"\nChanges to its workloads, such as rollbacks, are in the timeline: {timeline}", err=True)


@click.command(
    epilog="""\b
Examples:
  orchestr8 timeline app/shop       # Show an application, its workloads and their pods
  orchestr8 timeline deploy/web     # Show a Deployment and its pods
  orchestr8 timeline node/w1        # Show a node and its pods
  orchestr8 timeline -n shop        # Show a whole namespace
  orchestr8 timeline -A --warnings  # Show warnings in all namespaces
"""
)
@_with_listing_options
@click.option("--warnings", is_flag=True, help="Show only warnings.")
@with_cluster
def timeline(cluster: Cluster, what: tuple[str, ...], warnings: bool, **options: Any) -> None:
    """Show what happened to a workload, node or namespace.

    The timeline merges the last 7 days of changes, scheduling decisions, probe results, restarts and node events.
    """
    item = one_object(cluster, what) if what else None
    if entries := _fetch_entries(cluster, "timeline", item, "warnings" if warnings else "", **options):
        rows = [[local_time(each["time"]), each["type"].title(), each["reason"], _details(each)] for each in entries]
        _print_table(["Time", "Type", "Reason", "Details"], rows, entries)


def _fetch_entries(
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
    """Return the entries for a table, or print them in the requested output format and return []."""
    if item is not None and all_namespaces:
        raise BadRequest("an object name cannot be combined with -A: use -n NAMESPACE")
    if stale:
        cluster.read_stale()
    namespace = "" if all_namespaces else cluster.namespace
    query = {"only": only, "namespace": namespace, "resourceVersion": "0" if stale else ""}
    entries, page = newest_entries(cluster, f"history/{route}", item, limit, **query)
    warn_if_incomplete(page)
    if page["next"] is not None:
        echo(f"Showing the newest {limit} entries; use --limit for more.", err=True)
    if output_format is not None:
        printing.show_object({"entries": entries}, output_format)
        return []
    if not entries:
        about = f"for {item.text} " if item is not None else f"in namespace {namespace} " if namespace else ""
        echo(f"No entries {about}in the last {page['keptDays']} days.", err=True)
        if item is not None and item.resource.is_application and (hint := hint_at_namespaces(cluster, item.name)):
            echo(hint, err=True)
    return entries


def _details(entry: Document) -> str:
    if entry["type"] != "change":
        return str(entry["message"])
    done = f"revision {entry['revision']} by {entry['author'] or _CLUSTER}"
    return f"{done}: {entry['message']}" if entry["message"] else done


def _print_table(columns: list[str], rows: list[list[Any]], about: Sequence[Document]) -> None:
    """Print a table. If ``about`` is given, insert each row's object before the last column."""
    if about:
        is_mixed = len({each["namespace"] for each in about} - {""}) > 1
        columns[-1:-1] = ["Namespace", "Object"] if is_mixed else ["Object"]
        for row, each in zip(rows, about, strict=True):
            row[-1:-1] = [each["namespace"], _name(each)] if is_mixed else [_name(each)]
    printing.TextTable(columns).show(rows)


def _name(entry: Document) -> str:
    return f"{entry['kind'].lower()}/{entry['name']}"


@click.command(
    epilog="""\b
Examples:
  orchestr8 revert deploy/web                    # Undo the last change or deletion
  orchestr8 revert deploy/web --to-revision 812  # Restore a revision from `orchestr8 history`
  orchestr8 revert deploy/web --before 812       # Restore the state just before that revision
  orchestr8 revert namespace/shop                # Restore a deleted namespace and its contents

To roll back only a workload's pod template, use `orchestr8 rollout undo`. Its revision numbers are different.
"""
)
@click.argument("what", nargs=-1, required=True, metavar="KIND/NAME", shell_complete=complete_names())
@click.option("--to-revision", type=click.IntRange(1), metavar="N", help="Restore this revision.")
@click.option("--before", type=click.IntRange(1), metavar="N", help="Restore the state just before this revision.")
@click.option("--dry-run", is_flag=True, help="Show the diff without changing anything.")
@include_option
@yes_option
@with_cluster
def revert(
    cluster: Cluster,
    what: tuple[str, ...],
    to_revision: int | None,
    before: int | None,
    include: tuple[str, ...],
    dry_run: bool,
    yes: bool,
) -> None:
    """Restore any object from its history, even a deleted one.

    The diff is shown first, and only those changes are written. A restored claim gets its data back if its volume
    was retained or is still in a node's trash. Its pods wait until the data is back. If a deleted claim is still
    Terminating, its deletion is cancelled and its pods keep running.
    """
    if to_revision and before:
        raise click.UsageError("--to-revision cannot be combined with --before")
    item = one_object(cluster, what)
    choice: Document = {"to": to_revision, "before": before}
    plan = request_history(cluster, "history/revert", item, **choice)
    if deleted_at := plan.get("rewindTo"):  # a deleted application returns as a whole, with its present data
        rewind(
            cluster,
            RewindRequest(cluster.namespace, target_of(item), deleted_at, False, include),
            dry_run=dry_run,
            yes=yes,
        )
        return
    for step in plan["steps"]:
        _print_difference(step)
    for note in plan["notes"]:
        echo(sanitized(note))
    if not plan["steps"]:
        echo(f"{item.text} unchanged")
        return
    rejected = [f"{_name(step)}: {step['problem']}" for step in plan["steps"] if step["problem"]]
    if plan["steps"][0]["problem"]:
        raise Failure("\n".join(rejected), "nothing was changed")
    printing.print_warnings(rejected)
    if dry_run:
        return
    if not yes:
        confirm(f"This changes {printing.format_count(len(plan['steps']), 'object')}. Continue?")
    steps = request_history(cluster, "history/revert", item, method="POST", plan=plan["plan"], **choice)["steps"]
    for step in steps:
        if not step["problem"]:
            echo(f"{_name(step)} {'restored' if step['action'] == 'create' else 'reverted'}")
    if failed := [f"{_name(step)}: {step['problem']}" for step in steps if step["problem"]]:
        raise Failure("\n".join(failed), "fix the cause and run revert again; only the remaining objects are written")


def _print_difference(step: Document) -> None:
    now = f"{_name(step)} ({'deleted' if step['action'] == 'create' else 'now'})"
    if step["after"]:
        printing.print_difference(step["before"], step["after"], now, f"{_name(step)} (after the revert)")
    else:
        click.echo(f"+++ {_name(step)} (not shown)")
