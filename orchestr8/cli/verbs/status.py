"""Show the state of the cluster, versions, and why a pod does not run, for `status`, `version` and `why`."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

import click

from orchestr8 import __version__
from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, with_cluster, with_cluster_opener, with_stale_option
from orchestr8.cli.failures import CHECK_FAILED, UNREACHABLE, Failure
from orchestr8.cli.output import format_count
from orchestr8.cli.redraw import redraw_for_ever
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.cli.verbs.masters import print_masters
from orchestr8.cli.verbs.top import format_cpu, format_memory, format_percent
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.terminal_text import styled


@click.command(
    epilog="""\b
Examples:
  orchestr8 status
  orchestr8 status --watch      stays up to date, until Ctrl-C
  orchestr8 status -o json
  orchestr8 status --check      exit code 0 healthy, 11 something needs attention, 6 no quorum
"""
)
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@click.option("--check", is_flag=True, help="Exit with 11 if something needs attention, with 6 without a quorum.")
@click.option("-w", "--watch", is_flag=True, help="Show the state anew whenever it changes.")
@with_cluster
def status(cluster: Cluster, output_format: str | None, check: bool, watch: bool) -> None:
    """Show masters, nodes and everything that needs attention."""
    if watch and (check or output_format):
        raise click.UsageError("--watch is for people and never ends: leave out --check and -o, or --watch")
    if watch:
        redraw_for_ever(lambda: _show_newest(cluster))
    with output.ProgressLine() as progress:
        progress.update(f"asking {cluster.api.server}")
        try:
            answer = _status(cluster)
        except Unavailable as error:
            raise Failure(
                error.message, "look on their hosts: systemctl status orchestr8-master", UNREACHABLE
            ) from error
    if output_format:
        output.show_object(answer, output_format)
    else:
        _show(answer)
    if check and not (answer.get("quorum") or _is_partial(answer)):
        raise SystemExit(UNREACHABLE)
    if check and (answer.get("warnings") or answer.get("alarms") or answer.get("total")):
        raise SystemExit(CHECK_FAILED)


def _status(cluster: Cluster) -> Any:
    """Return the status; for somebody who may not read it, the problems of the objects that he may read."""
    try:
        return cluster.api.get("/orchestr8/v1/status")
    except Forbidden:
        with contextlib.suppress(Forbidden, NotFound):  # an older master
            return cluster.api.get(with_query("/orchestr8/v1/problems", {"namespace": cluster.namespace_asked}))
        raise


def _is_partial(answer: dict[str, Any]) -> bool:
    return answer.get("whole") is False


def _show_own(answer: dict[str, Any]) -> None:
    import msgspec  # loaded here because the whole status needs none of these

    from orchestr8.cli.checks import print_problems
    from orchestr8.problems import Problem, shown

    found = format_count(answer["total"], "problem") if answer["total"] else "no problem"
    click.echo(f"Found {found} among the objects that you may read. The rest of the status needs a viewer's rights.")
    print_problems(shown(msgspec.convert(answer["problems"], list[Problem])), dt.datetime.now(dt.UTC))


def _show_newest(cluster: Cluster) -> None:
    """Show the status, or that there is none: an old one would pass for the present."""
    try:
        _show(_status(cluster))
    except Unavailable as error:
        click.echo(f"Cluster {styled('not reached', 'red')}: {error.message}")


def _usage_cell(node: dict[str, Any], name: str, write: Callable[[int], str]) -> str:
    """Return a usage such as ``250m (12%)`` of the allocatable amount, "-" if the node or an older master reports
    none."""
    used, allocatable = node.get(name), node.get(f"{name}Allocatable") or 0
    return f"{write(used)} ({format_percent(used, allocatable)})" if used is not None else "-"


def _show(answer: dict[str, Any]) -> None:
    if _is_partial(answer):
        _show_own(answer)
        return
    alarms, warnings = answer.get("alarms") or [], answer.get("warnings") or []
    if answer.get("quorum"):
        state = styled("healthy", "green") if not warnings else styled("working", "yellow")
        if alarms:
            state = styled("damaged", "red")
        click.echo(
            f"Cluster {state}: {answer.get('leader')} leads in term {answer.get('term')},"
            f" revision {answer.get('revision')}"
        )
    else:
        age = answer.get("ageSeconds")
        contact = ", which has heard no other since it started"
        if age is not None:
            contact = f", last heard of the others {f'{age} s' if age < 120 else output.format_age(age)} ago"
        click.echo(f"Cluster {styled('without a quorum', 'red')}: as {answer.get('answeredBy')} knows it{contact}")
    click.echo()
    print_masters(answer.get("masters", ()))
    nodes = answer.get("nodes", ())
    if nodes:
        click.echo()
        output.TextTable(["Node", "Status", "Pod addresses", "CPU", "Memory", "Version"]).show(
            [
                each["name"],
                ("Ready" if each["ready"] else "NotReady") + ("" if each["schedulable"] else ",SchedulingDisabled"),
                each["podCIDR"],
                _usage_cell(each, "cpuMillis", format_cpu),
                _usage_cell(each, "memoryBytes", format_memory),
                each["version"].removeprefix("v"),
            ]
            for each in nodes
        )
    pods = answer.get("pods") or {}
    click.echo()
    pods_with_problems = sum(each.get("pods", 0) for each in answer.get("problems") or ())
    click.echo(
        "Pods: "
        + (", ".join(f"{count} {phase}" for phase, count in pods.items()) or "none")
        + (f"; {format_count(pods_with_problems, 'pod')} with a problem, see below" if pods_with_problems else "")
    )
    if nodes and (network := answer.get("network")):
        click.echo(f"Network: {network['line']}")
    if encryption := answer.get("encryption"):
        click.echo(f"State on disk: {encryption['line']}")
    upgrade = answer.get("upgrade")
    if upgrade and any(step["state"] != "Done" for step in upgrade["steps"]):
        click.echo(f"Upgrade {upgrade['line']}")
    backup = answer.get("backup")
    if backup and backup["count"]:
        click.echo(
            f"Backups: {backup['count']} on {answer['answeredBy']},"
            f" the newest {output.format_age(backup['ageSeconds'])} old"
        )
    output.print_warnings([*alarms, *warnings])


@click.command(
    epilog="""\b
Examples:
  orchestr8 why web-7d9f            every node with all that speaks against it
  orchestr8 why pod/web-7d9f -n prod
  orchestr8 why web-7d9f -o json
"""
)
@click.argument("pod", metavar="POD", shell_complete=complete_names("pods"))
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
@with_stale_option
def why(cluster: Cluster, pod: str, output_format: str | None) -> None:
    """Explain why a pod does not run, or why it is on its node."""
    kind, _, name = pod.rpartition("/")
    if kind not in ("", "pod", "pods", "po"):
        raise BadRequest(f"why is asked of a pod, not of a {kind}: see its pods with `orchestr8 get pods`")
    answer = cluster.api.get(f"/orchestr8/v1/why/{quote(cluster.namespace)}/{quote(name)}")
    if output_format:
        output.show_object(answer, output_format)
    else:
        click.echo(answer["text"].rstrip())


@click.command(
    epilog="""\b
Examples:
  orchestr8 version               of this program, and which build runs on which host
  orchestr8 version --client      without asking the cluster
"""
)
@click.option("--client", "only_client", is_flag=True, help="Show only the version of this program.")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster_opener
def version(choose: Callable[[], Cluster], only_client: bool, output_format: str | None) -> None:
    """Show the versions of the program and of the cluster's hosts."""
    versions, builds, problem = {"client": __version__}, {}, ""
    if not only_client:
        try:
            with contextlib.closing(choose()) as cluster:
                versions["server"] = str(cluster.api.get("/version").get("gitVersion"))
                with contextlib.suppress(Forbidden, NotFound):
                    builds = _builds(cluster.api.get("/orchestr8/v1/status"))
        except Orchestr8Error as error:
            problem = error.message
    if output_format:
        output.show_object({**versions, "hosts": builds} if builds else versions, output_format)
    else:
        for name, text in versions.items():
            click.echo(f"{name}: {text}")
        for build, hosts in builds.items():
            click.echo(f"{', '.join(hosts)}: {build}")
    if problem:
        click.echo(f"server: not reached ({problem})", err=True)


def _builds(status: dict[str, Any]) -> dict[str, list[str]]:
    """Return the masters and nodes of each build. During an upgrade there are two builds."""
    builds: dict[str, list[str]] = {}
    for each in (*status.get("masters", ()), *status.get("nodes", ())):
        hosts = builds.setdefault(str(each.get("version") or "not told").removeprefix("v"), [])
        if each["name"] not in hosts:
            hosts.append(each["name"])
    return builds
