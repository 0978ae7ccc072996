"""Show what nodes and pods use at the moment, as metrics.k8s.io reports it, for `orchestr8 top`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import click

from orchestr8.api import quantity
from orchestr8.api.status import document_has_finished
from orchestr8.cli import output
from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.verbs.completion import complete_names
from orchestr8.client.resources import with_query
from orchestr8.errors import NotFound, Orchestr8Error

_SORTS = ("cpu", "memory", "name")
METRICS = "/apis/metrics.k8s.io/v1beta1"
_UNITS = (("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10))


def _complete_name(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    return complete_names(context.params.get("what") or "pods")(context, parameter, incomplete)


@click.command(
    epilog="""\b
Examples:
  orchestr8 top nodes
  orchestr8 top pods -A --sort-by memory
  orchestr8 top pods -l app=web --containers
"""
)
@click.argument("what", type=click.Choice(("nodes", "node", "no", "pods", "pod", "po")), metavar="nodes | pods")
@click.argument("name", required=False, shell_complete=_complete_name)
@click.option("-A", "--all-namespaces", is_flag=True, help="Include pods of all namespaces.")
@click.option("-l", "--selector", metavar="LABELS", help="Select by label: app=web.")
@click.option("--containers", is_flag=True, help="Show a line for each container.")
@click.option(
    "--sort-by",
    type=click.Choice(_SORTS),
    default="name",
    show_default=True,
    help="Sort by this column, the highest value first.",
)
@click.option("--no-headers", is_flag=True, help="Leave out the line of column names.")
@with_cluster
def top(
    cluster: Cluster,
    what: str,
    name: str | None,
    all_namespaces: bool,
    selector: str | None,
    containers: bool,
    sort_by: str,
    no_headers: bool,
) -> None:
    """Show what nodes or pods use at the moment."""
    fields = f"metadata.name={name}" if name else None
    query = {"labelSelector": selector, "fieldSelector": fields}
    if what.startswith("no"):
        _nodes(cluster, query, sort_by, header=not no_headers)
    else:
        _pods(cluster, query, sort_by, everywhere=all_namespaces, containers=containers, header=not no_headers)


def _nodes(cluster: Cluster, query: dict[str, Any], sort_by: str, *, header: bool) -> None:
    usages = node_usages(cluster, query)
    if not usages:
        raise NotFound("no node has reported its usage yet: it takes some seconds after it has joined")
    rows = [
        (
            use,
            [
                name,
                format_cpu(use.cpu_millis),
                format_percent(use.cpu_millis, allocatable.cpu_millis),
                format_memory(use.memory_bytes),
                format_percent(use.memory_bytes, allocatable.memory_bytes),
            ],
        )
        for name, use, allocatable in usages
    ]
    output.TextTable(["Name", "CPU", "CPU%", "Memory", "Memory%"], header=header).show(_sorted(rows, sort_by))


def _pods(
    cluster: Cluster, query: dict[str, Any], sort_by: str, *, everywhere: bool, containers: bool, header: bool
) -> None:
    path = f"{METRICS}/pods" if everywhere else f"{METRICS}/namespaces/{cluster.namespace}/pods"
    pods = cluster.api.get(with_query(path, query)).get("items") or ()
    if not pods:
        raise NotFound(f"no pods that use anything in {'any namespace' if everywhere else cluster.namespace}")
    rows: list[tuple[ResourceUsage, list[str]]] = []
    for pod in pods:
        metadata, parts = pod["metadata"], [(each["name"], parse_usage(each["usage"])) for each in pod["containers"]]
        head = [metadata["namespace"], metadata["name"]] if everywhere else [metadata["name"]]
        if containers:
            rows += [
                (use, [*head, name, format_cpu(use.cpu_millis), format_memory(use.memory_bytes)]) for name, use in parts
            ]
        else:
            total = ResourceUsage(sum(use.cpu_millis for _, use in parts), sum(use.memory_bytes for _, use in parts))
            rows.append((total, [*head, format_cpu(total.cpu_millis), format_memory(total.memory_bytes)]))
    columns = [*(["Namespace"] if everywhere else []), "Pod", *(["Container"] if containers else []), "CPU", "Memory"]
    output.TextTable(columns, header=header).show(_sorted(rows, sort_by))


def _sorted(rows: list[tuple[ResourceUsage, list[str]]], sort_by: str) -> list[list[str]]:
    if sort_by == "cpu":
        rows = sorted(rows, key=lambda row: -row[0].cpu_millis)
    elif sort_by == "memory":
        rows = sorted(rows, key=lambda row: -row[0].memory_bytes)
    else:
        rows = sorted(rows, key=lambda row: row[1])
    return [cells for _, cells in rows]


class ResourceUsage(NamedTuple):
    cpu_millis: int
    memory_bytes: int


def parse_usage(amounts: Mapping[str, str]) -> ResourceUsage:
    return ResourceUsage(
        quantity.cpu_millis(amounts.get("cpu", "0")), quantity.memory_bytes(amounts.get("memory", "0"))
    )


def node_usages(cluster: Cluster, query: Mapping[str, Any]) -> list[tuple[str, ResourceUsage, ResourceUsage]]:
    """Return the name, usage and allocatable resources of each node that has reported its usage."""
    uses = cluster.api.get(with_query(f"{METRICS}/nodes", dict(query))).get("items") or ()
    nodes = cluster.api.get(with_query(cluster.find("nodes").path(None), dict(query))).get("items") or ()
    rooms = {
        node["metadata"]["name"]: parse_usage((node.get("status") or {}).get("allocatable") or {}) for node in nodes
    }
    return [
        (each["metadata"]["name"], parse_usage(each["usage"]), rooms.get(each["metadata"]["name"], ResourceUsage(0, 0)))
        for each in uses
    ]


def node_lines(cluster: Cluster, name: str, pods: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return lines for ``describe`` with the pods' requests and the node's usage, both compared with what is
    allocatable."""
    try:
        usages = node_usages(cluster, {"fieldSelector": f"metadata.name={name}"})
    except Orchestr8Error:  # an older master does not serve it
        return []
    requests = [
        parse_usage((container.get("resources") or {}).get("requests") or {})
        for pod in pods
        if not document_has_finished(pod)
        for container in pod["spec"]["containers"]
    ]
    requested = ResourceUsage(sum(each.cpu_millis for each in requests), sum(each.memory_bytes for each in requests))
    lines = []
    for _, use, allocatable in usages:
        for title, amount in (("Requested", requested), ("Used now", use)):
            cpu_share = format_percent(*_pair(amount, allocatable, 0))
            cpu = f"cpu {format_cpu(amount.cpu_millis)} of {format_cpu(allocatable.cpu_millis)} ({cpu_share})"
            memory = f"memory {format_memory(amount.memory_bytes)} of {format_memory(allocatable.memory_bytes)}"
            lines.append(f"{title + ':':<12}{cpu}, {memory} ({format_percent(*_pair(amount, allocatable, 1))})")
    return lines


def _pair(amount: ResourceUsage, allocatable: ResourceUsage, index: int) -> tuple[int, int]:
    return amount[index], allocatable[index]


def format_cpu(millis: int) -> str:
    return f"{millis}m"


def format_memory(count: int) -> str:
    """Return an amount in the largest unit of which there are at least ten."""
    for unit, factor in _UNITS:
        if count >= 10 * factor:
            return f"{count // factor}{unit}"
    return f"{count // 1024}Ki"


def format_percent(part: int, total: int) -> str:
    return f"{100 * part // total}%" if total else "-"
