"""The `status` and `version` commands."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

import click

from orchestr8 import __version__
from orchestr8.api.storage.unprotected_data import unprotected_in
from orchestr8.cli.hosts.masters.membership import print_masters
from orchestr8.cli.objects.inspect.top import format_cpu, format_memory, format_percent
from orchestr8.cli.options.arguments import output_option
from orchestr8.cli.options.cluster import with_cluster, with_cluster_opener
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import CHECK_FAILED, UNREACHABLE, Failure
from orchestr8.cli.output.printing import format_count
from orchestr8.cli.output.problem_list import print_reported_problems
from orchestr8.cli.output.redraw import redraw_forever
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client.resources import with_query
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.util.terminal_text import sanitized, styled

_NO_VERSION = "not told"  # a key in the output of `version -o json`, so it must not change

_LISTED_NODES = 20  # in a larger cluster, the table has only the nodes that are down or cordoned
_LISTED_DATA = 10


@click.command(
    epilog="""\b
Examples:
  orchestr8 status
  orchestr8 status --watch  # Keep updating until you press Ctrl-C
  orchestr8 status -o json
  orchestr8 status --check  # Exit with 0 if healthy, 11 on problems, 6 without a quorum
"""
)
@output_option
@click.option("--check", is_flag=True, help="Exit with 11 if there are problems, or with 6 without a quorum.")
@click.option("-w", "--watch", is_flag=True, help="Refresh the status whenever it changes.")
@with_cluster
def status(cluster: Cluster, output_format: str | None, check: bool, watch: bool) -> None:
    """Show the cluster's masters, nodes and problems."""
    if watch and (check or output_format):
        raise click.UsageError("--watch cannot be combined with --check or -o")
    if watch:
        redraw_forever(lambda: _refresh(cluster))
    with printing.ProgressLine() as progress:
        progress.update(f"contacting {cluster.api.server}")
        try:
            response = _fetch_status(cluster)
        except Unavailable as error:
            raise Failure(
                error.message, "check on the masters: systemctl status orchestr8-master", UNREACHABLE
            ) from error
    if output_format:
        printing.show_object(response, output_format)
    else:
        _show(response)
    if check and not (response.get("quorum") or _is_partial(response)):
        raise SystemExit(UNREACHABLE)
    if check and (response.get("warnings") or response.get("alarms") or response.get("total")):
        raise SystemExit(CHECK_FAILED)


def _fetch_status(cluster: Cluster) -> Any:
    """Return the cluster status or, if the user may not read it, the problems of the objects they can read."""
    try:
        return cluster.api.get("/orchestr8/v1/status")
    except Forbidden:
        return cluster.api.get(with_query("/orchestr8/v1/problems", {"namespace": cluster.explicit_namespace}))


def _is_partial(response: dict[str, Any]) -> bool:
    return response.get("whole") is False


def _show_visible_problems(response: dict[str, Any]) -> None:
    found = format_count(response["total"], "problem") if response["total"] else "no problems"
    echo(f"Found {found} among the objects that you can read. The full status requires viewer permissions.")
    print_reported_problems(response)


def _refresh(cluster: Cluster) -> None:
    """Show the status or the connection error. Leaving the old status on the screen would be misleading."""
    try:
        _show(_fetch_status(cluster))
    except Unavailable as error:
        echo(f"Cluster {styled('unreachable', 'red')}: {error.message}")


def _usage_cell(node: dict[str, Any], name: str, format_amount: Callable[[int], str]) -> str:
    """Format usage as ``250m (12%)`` of the allocatable amount, or "-" if none is reported."""
    used, allocatable = node.get(name), node.get(f"{name}Allocatable") or 0
    return f"{format_amount(used)} ({format_percent(used, allocatable)})" if used is not None else "-"


def _show(response: dict[str, Any]) -> None:
    if _is_partial(response):
        _show_visible_problems(response)
        return
    if response.get("drill"):
        echo(f"This cluster is a {styled('drill', 'yellow')}, restored from backups and cut off from production.")
    alarms, warnings = response["alarms"], response["warnings"]
    if response.get("quorum"):
        state = styled("healthy", "green") if not warnings else styled("working", "yellow")
        if alarms:
            state = styled("damaged", "red")
        echo(
            f"Cluster {state}: {response.get('leader')} is the leader in term {response.get('term')}, revision "
            f"{response.get('revision')}"
        )
    else:
        age = response.get("ageSeconds")
        contact = ", which has had no contact with other masters since it started"
        if age is not None:
            contact = f", last contact with other masters {f'{age} s' if age < 120 else printing.format_age(age)} ago"
        echo(f"Cluster {styled('without a quorum', 'red')}: as seen by {response.get('answeredBy')}{contact}")
    echo()
    print_masters(response.get("masters", ()))
    nodes = response.get("nodes", ())
    listed = [each for each in nodes if len(nodes) <= _LISTED_NODES or not (each["ready"] and each["schedulable"])]
    if listed:
        echo()
        heading = "Status" if response.get("quorum") else "Last known status"  # only a leader updates it
        printing.TextTable(["Node", heading, "Pod addresses", "CPU", "Memory", "Version"]).show(
            [
                each["name"],
                ("Ready" if each["ready"] else "NotReady") + ("" if each["schedulable"] else ",SchedulingDisabled"),
                each["podCIDR"],
                _usage_cell(each, "cpuMillis", format_cpu),
                _usage_cell(each, "memoryBytes", format_memory),
                each["version"].removeprefix("v"),
            ]
            for each in listed
        )
    pods = response.get("pods") or {}
    echo()
    if len(listed) < len(nodes):
        echo(f"Nodes: {sum(each['ready'] for each in nodes)} of {len(nodes)} Ready; `orchestr8 get nodes` lists all")
    pods_with_problems = sum(each.get("pods", 0) for each in response.get("problems") or ())
    echo(
        "Pods: "
        + (", ".join(f"{count} {phase}" for phase, count in pods.items()) or "none")
        + (f"; {format_count(pods_with_problems, 'pod')} affected by the problems below" if pods_with_problems else "")
    )
    if nodes and (network := response.get("network")):
        echo(f"Network: {network['line']}")
    if encryption := response.get("encryption"):
        echo(f"State on disk: {encryption['line']}")
    upgrade = response.get("upgrade")
    if upgrade and any(step["state"] != "Done" for step in upgrade["steps"]):
        echo(f"Upgrade {upgrade['line']}")
    backup = response.get("backup")
    if backup and backup["count"]:
        echo(
            f"Local backups: {backup['count']} of the cluster state on {response['answeredBy']}, the newest is "
            f"{printing.format_age(backup['ageSeconds'])} old"
        )
    if volumes := response.get("volumeBackups"):
        echo(f"Volume backups: {volumes['line']}")
    unprotected = unprotected_in(response)
    for each in unprotected[:_LISTED_DATA]:
        echo(sanitized(f"  Not backed up: {each.describe_in_cluster()}"))
    if len(unprotected) > _LISTED_DATA:
        echo(f"  and {len(unprotected) - _LISTED_DATA} more; `orchestr8 status -o json` lists all")
    print_reported_problems(response)


@click.command(
    epilog="""\b
Examples:
  orchestr8 version           # Show the client's version and that of each host
  orchestr8 version --client  # Do not contact the cluster
"""
)
@click.option("--client", "only_client", is_flag=True, help="Show only the client version.")
@output_option
@with_cluster_opener
def version(open_cluster: Callable[[], Cluster], only_client: bool, output_format: str | None) -> None:
    """Show the client and cluster versions."""
    versions, builds, problem = {"client": __version__}, {}, ""
    if not only_client:
        try:
            with contextlib.closing(open_cluster()) as cluster:
                versions["server"] = str(cluster.api.get("/version").get("gitVersion"))
                with contextlib.suppress(Forbidden, NotFound):
                    builds = _hosts_by_version(cluster.api.get("/orchestr8/v1/status"))
        except Orchestr8Error as error:
            problem = error.message
    if output_format:
        printing.show_object({**versions, "hosts": builds} if builds else versions, output_format)
    else:
        for name, text in versions.items():
            echo(f"{name}: {text}")
        for build, hosts in builds.items():
            echo(f"{', '.join(hosts)}: {'unknown' if build == _NO_VERSION else build}")
    if problem:
        echo(f"server: unreachable ({problem})", err=True)


def _hosts_by_version(status: dict[str, Any]) -> dict[str, list[str]]:
    """Return the names of the masters and nodes by version. There are two versions during an upgrade."""
    builds: dict[str, list[str]] = {}
    for each in (*status.get("masters", ()), *status.get("nodes", ())):
        hosts = builds.setdefault(str(each.get("version") or _NO_VERSION).removeprefix("v"), [])
        if each["name"] not in hosts:
            hosts.append(each["name"])
    return builds
