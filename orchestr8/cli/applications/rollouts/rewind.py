"""The client side of a rewind: show the timeline or the plan, ask for confirmation, and follow the progress."""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import quote

from orchestr8.cli.applications.rollouts import revision_picker
from orchestr8.cli.objects.inspect.history_requests import Document, local_time, request_history
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.options.times import format_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.util.terminal_text import sanitized


def print_timeline(cluster: Cluster, name: str) -> bool:
    """Return whether the timeline has any entries."""
    timeline = request_history(cluster, _route(cluster, name), None)
    printing.print_warnings(timeline["warnings"])
    if rows := timeline["entries"][::-1]:
        table = printing.TextTable(["Time", "Type", "Author", "What"])
        table.show([local_time(each["time"]), each["type"], each["author"] or "-", each["text"]] for each in rows)
        echo(f"To rewind objects and data: orchestr8 rollback app/{name} -n {cluster.namespace} --at TIME\n")
    return bool(rows)


def rewind(cluster: Cluster, name: str, to: str, *, dry_run: bool, yes: bool) -> None:
    """``to`` is a time with its offset, or the restore point of an earlier rewind."""
    plan = request_history(cluster, _route(cluster, name), None, to=to)
    for line in _describe_plan(name, cluster.namespace, plan):
        echo(sanitized(line))
    printing.print_warnings(plan["warnings"])
    if dry_run:
        return
    if not yes:
        if not revision_picker.has_terminal():
            raise Failure("nothing was changed because there is no terminal for the confirmation", "add --yes", 2)
        confirm(f"Rewind app/{name}?")
    path = f"/orchestr8/v1/{_route(cluster, name)}"
    run_with_progress(cluster, path, {"to": to, "token": plan["token"]}, "restored")
    echo(sanitized(_describe_result(name, plan)))


def _describe_result(name: str, plan: Document) -> str:
    """Give the time of each part that has its own. The operation has already named the data that did not go back."""
    at = local_time(plan["at"])
    others = [f"claim {each['claim']} to {time}" for each in plan["data"] if (time := local_time(each["at"])) != at]
    parts = ", ".join([f"its objects to {at}", *others])
    if plan.get("isPartial"):
        return f"app/{name} went back only in part: {parts}"
    return f"app/{name} rewound: {parts}" if others else f"app/{name} rewound to {at}"


def _describe_plan(name: str, namespace: str, plan: Document) -> Iterator[str]:
    yield f"The objects of app/{name} return to {format_time(plan['at'])}."
    yield from (f"  {each}" for each in plan["changes"] or ["No object changes."])
    for each in plan["data"]:
        since = local_time(each["at"])
        yield f"Claim {each['claim']} is restored from {each['origin']}. Its writes since {since} are set aside."
    yield from plan.get("remarks", ())
    yield f"Requests are held for up to a minute while these restart: {', '.join(plan['restarted']) or 'none'}."
    if plan["pausesBranch"]:
        yield f"Pushes are not released until you run: orchestr8 source sync {name} -n {namespace}"


def _route(cluster: Cluster, name: str) -> str:
    return f"rewind/{quote(cluster.namespace)}/{quote(name)}"
