"""The `clone` command, which copies a namespace with its data."""

from __future__ import annotations

import math
import shlex
from typing import Any
from urllib.parse import quote

import click

from orchestr8.api.well_known import ISOLATION_POLICY
from orchestr8.cli.objects.operations.progress import run_with_progress
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.times import AT_HELP, format_time, parse_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import TIMED_OUT, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import CLONES_PATH, Cluster, duration_seconds
from orchestr8.util.terminal_text import sanitized

_EXAMPLES = """\b
Examples:
  orchestr8 clone shop shop-test --host test.example.org --ttl 3d
  orchestr8 clone shop drill --from-backup --ttl 1h
  orchestr8 clone shop yesterday --at '2027-03-01 18:00'
  orchestr8 clone shop shop-test --ttl 7d    # keep the copy longer
  orchestr8 clone --list
"""


@click.command(epilog=_EXAMPLES)
@click.argument("source", required=False)
@click.argument("copy", required=False)
@click.option("--host", metavar="HOST", help="Host name of the copy; without one, it has no Ingress.")
@click.option("--ttl", metavar="TIME", help="Delete the copy after this time, such as 3d; default: never.")
@click.option("--from-backup", is_flag=True, help="Use each claim's latest backup instead of its present data.")
@click.option("--at", metavar="TIME", help=f"Use the data as of then. {AT_HELP}")
@click.option("--timeout", default="2m", show_default=True, metavar="TIME", help="How long to wait for pods, or 0.")
@click.option("--list", "is_list", is_flag=True, help="List the copies and when they expire.")
@with_cluster
def clone(cluster: Cluster, source: str | None, copy: str | None, is_list: bool, **options: Any) -> None:
    """Copy a namespace with its volumes and Secrets.

    The copy's pods can reach only each other, and its cron jobs are suspended. Repeating the command changes nothing
    but the --ttl, which counts from now.
    """
    if (source, copy) != (None, None) if is_list else not (source and copy):
        raise click.UsageError("specify either the namespace to copy and a name for the copy, or --list")
    if source and copy:
        _create(cluster, source, copy, options)
    else:
        _list(cluster)


def _create(cluster: Cluster, source: str, copy: str, options: dict[str, Any]) -> None:
    wait_seconds = duration_seconds(options["timeout"])
    request = {
        "copy": copy,
        "host": options["host"] or "",
        "ttlSeconds": _parse_ttl(options["ttl"]),
        "fromBackup": options["from_backup"],
        "waitSeconds": wait_seconds,
    }
    if options["at"] is not None:
        request["at"] = parse_time(options["at"], cluster.clock.now()).isoformat()
        echo(f"--at {options['at']} means {format_time(request['at'])}", err=True)
    result = run_with_progress(cluster, f"{CLONES_PATH}/{quote(source, safe='')}", request, "")
    expiry = f"expires at {_time(result['expiresAt'])}" if result["expiresAt"] else "does not expire"
    if not result["isNew"]:
        echo(f"namespace/{copy} is already a copy of {source}, and keeps its data. It {expiry}")
        return
    echo(f"namespace/{copy} is a copy of {source}, and {expiry}")
    for original, host in result["hosts"].items():
        echo(f"{host} is the copy of {original}")
    echo(
        "Outgoing traffic is closed. To open all of it: "
        f"orchestr8 delete netpol/{ISOLATION_POLICY} -n {shlex.quote(copy)}"
    )
    if result["cronJobs"]:
        echo(f"Suspended cron jobs: {', '.join(result['cronJobs'])}")
    if result["notReady"] and wait_seconds:
        first = result["notReady"][0]
        raise Failure(
            f"the copy exists, but {first} is not ready",
            f"orchestr8 why {shlex.quote(first)} -n {shlex.quote(copy)}",
            TIMED_OUT,
        )


def _parse_ttl(text: str | None) -> int | None:
    if text is None or text == "never":
        return 0 if text else None
    # A bare number would be seconds, which is rarely what is meant.
    if not text[-1:].isalpha() or not (seconds := math.ceil(duration_seconds(text))):
        raise click.UsageError("--ttl must be a time with a unit, such as 3d or 12h, or `never`")
    return seconds


def _time(text: str) -> str:
    return f"{text[:10]} {text[11:16]} UTC"


def _list(cluster: Cluster) -> None:
    def expiry(item: dict[str, Any]) -> str:
        if item["preview"]:
            return sanitized(f"with branch {item['preview']['branch']}")
        return _time(item["expiresAt"]) if item["expiresAt"] else "never" if item["isComplete"] else "being created"

    if not (items := cluster.api.get(CLONES_PATH)["items"]):
        echo("No copies found. Create one with `orchestr8 clone NAMESPACE COPY`.", err=True)
        return
    printing.TextTable(("name", "source", "age", "host", "expires")).show(
        (each["name"], each["source"], printing.age_of(each["createdAt"]), each["host"] or None, expiry(each))
        for each in items
    )
