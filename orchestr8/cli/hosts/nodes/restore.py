"""The `node restore` command, which shows the plan and follows the operation (master/node_restore/)."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

import click

from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.objects.operations.rewind import same_instant_option
from orchestr8.cli.options.arguments import yes_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.options.times import format_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import confirm, echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.util.terminal_text import sanitized

Document = dict[str, Any]


@click.command(
    epilog="""\b
Examples:
  orchestr8 node restore w2 --dry-run       # Show what each application would lose
  orchestr8 node restore w2                 # Restore the newest data of each claim
  orchestr8 node restore w2 --same-instant  # Restore each application's database and files to one instant
"""
)
@click.argument("name", metavar="NODE", shell_complete=complete_names("nodes"))
@same_instant_option
@click.option("--dry-run", is_flag=True, help="Show the plan without changing anything.")
@yes_option
@with_cluster
def restore(cluster: Cluster, name: str, same_instant: bool, dry_run: bool, yes: bool) -> None:
    """Restore what a lost host held on the other nodes.

    The command shows what each application loses, and asks. It then restores the volumes and databases from the backup
    target, replaces all pods of the node, and waits until their sites answer. StatefulSet pods are replaced too, so
    first make sure that the host is off. If the host returns, its newer data goes to its trash.

    The restore continues after Ctrl-C or a lost connection. Repeat the command to follow it again.
    """
    path, body = f"/orchestr8/v1/node-restores/{quote(name, safe='')}", {"sameInstant": same_instant}
    if (plan := run_with_progress(cluster, f"{path}?dryRun=All", body, "")) is not None:
        for line in _describe_plan(plan, same_instant=same_instant):
            echo(sanitized(line))
        if not (dry_run or yes):
            confirm(f"Make sure that {name} is off. Restore it on the other nodes?")
    elif dry_run:
        echo(f"node {name} is already being restored")
    if not dry_run:
        run_with_progress(cluster, path, body, "")


def _describe_plan(plan: Document, *, same_instant: bool) -> Iterator[str]:
    state = f"has been unreachable since {format_time(plan['lostAt'])}" if plan["lostAt"] else "has left the cluster"
    yield f"Node {plan['node']} {state}."
    for application in plan["applications"]:
        yield f"{application['title']} in {application['namespace']}:"
        yield from (f"  Claim {each['name']} {_describe_fate(plan, each)}" for each in application["claims"])
        if application["agreement"]:
            advice = " To take them to one instant, add --same-instant." * (application["isApart"] and not same_instant)
            yield f"  {application['agreement']}{advice}"
    yield from (f"Image {each} is restored from the backup target." for each in plan["images"])
    yield from (f"NOT restored: {each}" for each in plan["lost"])
    if not plan["applications"]:
        yield "No claim needs a restore."
    if plan["workloads"]:
        yield f"These workloads continue on the other nodes: {', '.join(plan['workloads'])}."


def _describe_fate(plan: Document, claim: Document) -> str:
    if claim["obstacle"]:
        return f"is NOT restored: {claim['obstacle']}"
    until = claim["span"]["until"]
    if claim["isReachable"]:
        return f"returns to {format_time(until)} on its own node. Its later writes go to the trash."
    restored = f"is restored on {claim['parameters']['node']} as of {format_time(until)}"
    if not plan["lostAt"]:
        return f"{restored}, and loses its later writes."
    seconds = (dt.datetime.fromisoformat(plan["lostAt"]) - dt.datetime.fromisoformat(until)).total_seconds()
    return f"{restored}, and loses up to {printing.format_age(seconds)} of writes."
