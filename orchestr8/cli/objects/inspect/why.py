"""The `why` command, which explains the state of a pod, workload, Service, Ingress, claim or namespace."""

from __future__ import annotations

import contextlib
import datetime as dt
import shlex
from typing import Any
from urllib.parse import quote

import click
import msgspec

from orchestr8.cli.objects.selection import SelectionOptions
from orchestr8.cli.options.arguments import output_option
from orchestr8.cli.options.cluster import with_cluster, with_stale_option
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.output.problem_list import print_problems
from orchestr8.cli.output.wrapping import echo, terminal_width
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error
from orchestr8.problems import CrashLog, Problem
from orchestr8.util.log_excerpt import EXCERPT_LINES, EXCERPT_READ_BYTES, log_excerpt
from orchestr8.util.terminal_text import sanitized, visible_length

_PODS, _CLAIMS = "pods", "persistentvolumeclaims"
_WITHOUT_DISCOVERY = {"pod": _PODS, "pvc": _CLAIMS, "claim": _CLAIMS}
_WORKLOADS = ("deployments", "statefulsets", "daemonsets", "cronjobs", "jobs")
_HINTS_LABEL = "Would fit if:"
_LOG_MARGIN = "  | "


@click.command(
    epilog="""\b
Examples:
  orchestr8 why app/shop       # Check its last release, workloads and site
  orchestr8 why deploy/mailer  # Show its problems, and the log of a crash
  orchestr8 why web-7d9f       # Show why each node does not fit a pod
  orchestr8 why ingress/shop   # Follow an Ingress to its Services and pods
  orchestr8 why pvc/data-db-0  # Show where the data is, and its last backup
  orchestr8 why ns/old         # Show what holds up its deletion
  orchestr8 why svc/web -n prod -o json
"""
)
@click.argument("what", metavar="KIND/NAME | NAME", shell_complete=complete_names("pods"))
@output_option
@with_cluster
@with_stale_option
def why(cluster: Cluster, what: str, output_format: str | None) -> None:
    """Explain why an app, pod, workload, Service, Ingress or claim is not working.

    A name without a kind is that of a pod or, if there is no such pod, of a workload.
    """
    kind, _, name = what.rpartition("/")
    if not name:
        raise BadRequest("specify an object, such as deploy/NAME or pod/NAME")
    if kind and kind not in _WITHOUT_DISCOVERY and (resource := cluster.find(kind)).plural == "applications":
        if not resource.is_application:
            raise BadRequest(
                f"`why` does not explain {resource.full_name}: use "
                f"`orchestr8 describe {shlex.quote(what)} -n {cluster.namespace}`"
            )
        SelectionOptions().objects(cluster, [what])  # if it is missing, this names the namespace that has it
    if kind:
        response = _fetch(cluster, _WITHOUT_DISCOVERY.get(kind) or cluster.find(kind).plural, name)
    else:
        response = _fetch_by_name(cluster, name)
    if output_format:
        printing.show_object(response, output_format)
    elif "problems" in response:
        echo(sanitized(response["state"]))
        for problem in msgspec.convert(response["problems"], list[Problem]):
            print_problems([problem], dt.datetime.now(dt.UTC), err=False)
            if problem.log is not None:
                print_log(cluster, problem.log)
    else:
        echo(sanitized(_fit_node_table(response)))
        if log := (response.get("problem") or {}).get("log"):
            print_log(cluster, msgspec.convert(log, CrashLog))


def _fetch(cluster: Cluster, plural: str, name: str) -> Any:
    target = quote(name) if plural == _PODS else f"{plural}/{quote(name)}"
    namespace = name if plural == "namespaces" else cluster.namespace
    return cluster.api.get(f"/orchestr8/v1/why/{quote(namespace)}/{target}")


def _fetch_by_name(cluster: Cluster, name: str) -> Any:
    try:
        return _fetch(cluster, _PODS, name)
    except NotFound:
        for plural in _WORKLOADS:
            with contextlib.suppress(NotFound, Forbidden):
                return _fetch(cluster, plural, name)
        raise


def _fit_node_table(response: dict[str, Any]) -> str:
    """Return the text. If its table of nodes is wider than the terminal, list only the failed filters instead."""
    lines, width = response["text"].rstrip().split("\n"), terminal_width()
    nodes = (response.get("explanation") or {}).get("nodes") or ()
    start = next((number for number, line in enumerate(lines) if line.startswith("NODE  ")), None)
    if width is None or start is None:
        return "\n".join(lines)
    if visible_length(lines[start]) > width:
        lines[start : start + 1 + len(nodes)] = map(_describe_node, nodes)
    hints = "\n  ".join((_HINTS_LABEL, *response["explanation"]["hints"]))
    return "\n".join(hints if line.startswith(_HINTS_LABEL) else line for line in lines)


def _describe_node(node: dict[str, Any]) -> str:
    if node["fits"]:
        return f"  {node['node']}: ✓ score {sum(node['scores'].values()):.0f}"
    failed = (f"✗ {cell['column']} ({cell['detail']})" for cell in node["cells"] if not cell["ok"])
    return f"  {node['node']}: {', '.join(failed)}"


def print_log(cluster: Cluster, source: CrashLog) -> None:
    """Print the end of a log. It comes from the pod log API, which checks that the user may read it."""
    path = f"/api/v1/namespaces/{quote(cluster.namespace)}/pods/{quote(source.pod)}/log"
    query = {
        "container": source.container,
        "previous": str(source.previous).lower(),
        "tailLines": str(EXCERPT_LINES),
        "limitBytes": str(EXCERPT_READ_BYTES),
    }
    try:
        lines = log_excerpt(cluster.api.request("GET", with_query(path, query), accept="*/*").body)
    except Orchestr8Error as error:
        echo(sanitized(f"The log is unavailable: {error.message}"))
        return
    echo(sanitized(f"Last log lines of {source.pod}:" if lines else f"The log of {source.pod} is empty."))
    width = terminal_width()
    for line in lines:
        row = _LOG_MARGIN
        for character in line:  # a log is data, so it is cut at the margin instead of being reflowed
            if width and visible_length(row + character) > width:
                click.echo(row)
                row = _LOG_MARGIN
            row += character
        click.echo(row)
