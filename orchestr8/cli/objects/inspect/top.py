"""The `top` command, which shows current usage from metrics.k8s.io, the usage history, or the traffic of sites."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote

import click

from orchestr8.api.machinery import quantity
from orchestr8.api.machinery.conditions import document_has_finished
from orchestr8.cli.objects.inspect.site_traffic import print_sites
from orchestr8.cli.objects.inspect.usage_history import fetch_history, sparkline
from orchestr8.cli.objects.workloads.pods import selector_of
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client.resources import with_query
from orchestr8.errors import NotFound, Orchestr8Error

_SUBJECTS = ("nodes", "node", "no", "pods", "pod", "po", "sites", "site")
_APPLICATION = ("app", "apps", "application", "applications")
_SORTS = ("cpu", "disk", "memory", "name")
METRICS = "/apis/metrics.k8s.io/v1beta1"
_UNITS = (("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10))


class _Subject(click.Choice):  # type: ignore[type-arg]
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        return value if value.partition("/")[0] in _APPLICATION else super().convert(value, param, ctx)


def _complete_name(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    what = context.params.get("what") or "pods"
    return [] if what.startswith("site") else complete_names(what)(context, parameter, incomplete)


@click.command(
    epilog="""\b
Examples:
  orchestr8 top nodes
  orchestr8 top apps -A --sort-by memory
  orchestr8 top app/shop
  orchestr8 top pods -A --sort-by memory
  orchestr8 top pods -l app=web --containers
  orchestr8 top nodes --history  # Show the last 24 hours
  orchestr8 top pod web-7d9f --since 30m
  orchestr8 top sites  # Show requests, errors and latency of the last 5 minutes
  orchestr8 top site shop.example.com --since 6h  # Graph them, with deploys
"""
)
@click.argument("what", type=_Subject(_SUBJECTS), metavar="nodes | apps | pods | sites | app/NAME")
@click.argument("name", required=False, shell_complete=_complete_name)
@click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces.")
@click.option("-l", "--selector", metavar="LABELS", help="Select by label: app=web.")
@click.option("--containers", is_flag=True, help="Show a line for each container.")
@click.option(
    "--sort-by",
    type=click.Choice(_SORTS),
    default="name",
    show_default=True,
    help="Sort by this column; amounts sort in descending order, and only apps have disk.",
)
@click.option("--history", is_flag=True, help="Graph the last 24 hours, oldest first; a dot means no data.")
@click.option("--since", metavar="TIME", help="Graph this period instead, such as 30m or 6h.")
@click.option("--no-headers", is_flag=True, help="Do not print column headers.")
@with_cluster
def top(
    cluster: Cluster,
    what: str,
    name: str | None,
    all_namespaces: bool,
    selector: str | None,
    containers: bool,
    sort_by: str,
    history: bool,
    since: str | None,
    no_headers: bool,
) -> None:
    """Show the CPU and memory usage of nodes, applications or pods, or the traffic of sites.

    The DISK of an application is what its volumes and databases take of the nodes' disks, with snapshots and trash.
    """
    if what in _APPLICATION and not name:
        if selector or containers or history or since:
            raise click.UsageError("--selector, --containers, --history and --since need pods or app/NAME")
        _print_applications(cluster, sort_by, everywhere=all_namespaces, header=not no_headers)
        return
    if sort_by == "disk":
        raise click.UsageError("--sort-by disk applies only to `top apps`")
    if what.startswith("app"):
        apps = cluster.items([what, name] if name else [what])
        if len(apps) != 1 or not apps[0].name or selector or all_namespaces:
            raise click.UsageError("specify one application as app/NAME, without --selector and --all-namespaces")
        name, selector = None, _application_selector(cluster, apps[0], needs_pods=not (history or since))
    if what.startswith("site"):
        if selector or containers or sort_by != "name":
            raise click.UsageError("--selector, --containers and --sort-by apply only to nodes and pods")
        period = since or ("24h" if history else None)
        print_sites(cluster, name, period, everywhere=all_namespaces, header=not no_headers)
        return
    if history or since:
        if containers:
            raise click.UsageError("--containers cannot be combined with --history or --since")
        for_nodes = what.startswith("no")
        everywhere = all_namespaces and not (for_nodes or name)
        path = "nodes" if for_nodes else "pods" if everywhere else f"namespaces/{cluster.namespace}/pods"
        items = fetch_history(cluster, f"{path}/{quote(name, safe='')}" if name else path, since or "24h", selector)
        _print_history(items, sort_by, for_nodes=for_nodes, everywhere=everywhere, header=not no_headers)
        return
    fields = f"metadata.name={name}" if name else None
    query = {"labelSelector": selector, "fieldSelector": fields}
    if what.startswith("no"):
        _print_nodes(cluster, query, sort_by, header=not no_headers)
    else:
        _print_pods(cluster, query, sort_by, everywhere=all_namespaces, containers=containers, header=not no_headers)


def _application_selector(cluster: Cluster, item: ResourceRef, *, needs_pods: bool) -> str:
    from orchestr8.api.application import SLEEPING  # imported late: these load the API's models
    from orchestr8.cli.objects.workloads.applications import read_application

    app = read_application(cluster, item)
    if needs_pods and app.status.health == SLEEPING:
        raise NotFound(f"app/{app.name} is asleep, so it has no pods. For its earlier usage, add --history")
    return app.project_selector or selector_of(cluster.get(app.main_workload(cluster)))


def _print_applications(cluster: Cluster, sort_by: str, *, everywhere: bool, header: bool) -> None:
    # imported late: they load the API's models
    from orchestr8.cli.objects.inspect.application_disk import disk_by_consumer
    from orchestr8.cli.objects.inspect.application_pods import consumer_by_pod
    from orchestr8.cli.objects.workloads.applications import APPLICATIONS, LiveApplication

    namespace = None if everywhere else cluster.namespace
    apps = [LiveApplication.parse(each) for each in cluster.list(APPLICATIONS, namespace)]
    consumers = consumer_by_pod(cluster, namespace, apps)
    limits = {(app.namespace, f"app/{app.name}"): (app.spec.cpu, app.spec.memory) for app in apps}
    usages: dict[tuple[str, str], list[ResourceUsage]] = {each: [] for each in limits}
    for pod in _pod_metrics(cluster, {}, everywhere=everywhere):
        meta = pod["metadata"]
        if consumer := consumers.get((meta["namespace"], meta["name"])):
            usage = _total(parse_usage(each["usage"]) for each in pod["containers"])
            usages.setdefault((meta["namespace"], consumer), []).append(usage)
    if not usages:
        raise NotFound(f"no applications found in {namespace or 'any namespace'}")
    rows, disk = [], disk_by_consumer(cluster, apps)
    for key, pods in sorted(usages.items(), key=lambda pair: (-(disk.get(pair[0]) or 0), pair[0])):
        total, limit = _total(pods), (each or "-" for each in limits.get(key, ("", "")))
        amounts = [str(len(pods)), format_cpu(total.cpu_millis), format_memory(total.memory_bytes)]
        on_disk = "?" if (size := disk.get(key, 0)) is None else format_memory(size) if size else "-"
        rows.append((total, [*(key if everywhere else key[1:]), *amounts, *limit, on_disk]))
    columns = [*(["Namespace"] if everywhere else []), "Name", "Pods", "CPU", "Memory", "CPU Limit", "Memory Limit"]
    ordered = [cells for _, cells in rows] if sort_by == "disk" else _sorted(rows, sort_by)
    printing.TextTable([*columns, "Disk"], header=header).show(ordered)


def _pod_metrics(cluster: Cluster, query: dict[str, Any], *, everywhere: bool) -> list[dict[str, Any]]:
    path = f"{METRICS}/pods" if everywhere else f"{METRICS}/namespaces/{cluster.namespace}/pods"
    return list(cluster.api.get(with_query(path, query)).get("items") or ())


def _total(parts: Iterable[ResourceUsage]) -> ResourceUsage:
    return ResourceUsage(*map(sum, zip((0, 0), *parts, strict=True)))


def _print_nodes(cluster: Cluster, query: dict[str, Any], sort_by: str, *, header: bool) -> None:
    usages = node_usages(cluster, query)
    if not usages:
        raise NotFound("no node has reported its usage yet: this takes a few seconds after a node joins")
    rows = [
        (
            usage,
            [
                name,
                format_cpu(usage.cpu_millis),
                format_percent(usage.cpu_millis, allocatable.cpu_millis),
                format_memory(usage.memory_bytes),
                format_percent(usage.memory_bytes, allocatable.memory_bytes),
            ],
        )
        for name, usage, allocatable in usages
    ]
    printing.TextTable(["Name", "CPU", "CPU%", "Memory", "Memory%"], header=header).show(_sorted(rows, sort_by))


def _print_pods(
    cluster: Cluster, query: dict[str, Any], sort_by: str, *, everywhere: bool, containers: bool, header: bool
) -> None:
    pods = _pod_metrics(cluster, query, everywhere=everywhere)
    if not pods:
        raise NotFound(f"no pod metrics found in {'any namespace' if everywhere else cluster.namespace}")
    rows: list[tuple[ResourceUsage, list[str]]] = []
    for pod in pods:
        metadata, parts = pod["metadata"], [(each["name"], parse_usage(each["usage"])) for each in pod["containers"]]
        head = [metadata["namespace"], metadata["name"]] if everywhere else [metadata["name"]]
        if containers:
            rows += [
                (usage, [*head, name, format_cpu(usage.cpu_millis), format_memory(usage.memory_bytes)])
                for name, usage in parts
            ]
        else:
            total = _total(usage for _, usage in parts)
            rows.append((total, [*head, format_cpu(total.cpu_millis), format_memory(total.memory_bytes)]))
    columns = [*(["Namespace"] if everywhere else []), "Pod", *(["Container"] if containers else []), "CPU", "Memory"]
    printing.TextTable(columns, header=header).show(_sorted(rows, sort_by))


def _print_history(
    items: list[Mapping[str, Any]], sort_by: str, *, for_nodes: bool, everywhere: bool, header: bool
) -> None:
    if not items:
        raise NotFound(f"no matching {'nodes' if for_nodes else 'pods'} found")
    rows = []
    for item in items:
        cells, amounts = [item["namespace"], item["name"]] if everywhere else [item["name"]], []
        for series in ("cpuCores", "memoryBytes", *(["diskBytes"] if for_nodes else [])):
            values = item.get(series) or ()
            known = [value for value in values if value is not None]
            is_cpu = series == "cpuCores"
            amounts.append(round(1000 * sum(known) / max(len(known), 1)) if is_cpu else max(known, default=0))
            amount = format_cpu(amounts[-1]) if is_cpu else format_memory(amounts[-1])
            cells += [sparkline(values), amount] if known else ["unknown", "-"]
        rows.append((ResourceUsage(*amounts[:2]), cells))
    names = ["Name"] if for_nodes else ["Namespace", "Pod"] if everywhere else ["Pod"]
    columns = [*names, "CPU", "Mean", "Memory", "Peak", *(["Disk", "Peak"] if for_nodes else [])]
    printing.TextTable(columns, header=header).show(_sorted(rows, sort_by))
    printing.print_warnings(sorted({item["unknown"] for item in items if "unknown" in item}))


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
    metrics = cluster.api.get(with_query(f"{METRICS}/nodes", dict(query))).get("items") or ()
    nodes = cluster.api.get(with_query(cluster.find("nodes").path(None), dict(query))).get("items") or ()
    capacities = {
        node["metadata"]["name"]: parse_usage((node.get("status") or {}).get("allocatable") or {}) for node in nodes
    }
    return [
        (
            each["metadata"]["name"],
            parse_usage(each["usage"]),
            capacities.get(each["metadata"]["name"], ResourceUsage(0, 0)),
        )
        for each in metrics
    ]


def node_lines(cluster: Cluster, name: str, pods: Iterable[Mapping[str, Any]]) -> list[str]:
    """Return lines for `describe` that compare the pods' requests and the node's usage with its capacity."""
    try:
        usages = node_usages(cluster, {"fieldSelector": f"metadata.name={name}"})
    except Orchestr8Error:  # the user may not read metrics, or they are unavailable
        return []
    requests = [
        parse_usage((container.get("resources") or {}).get("requests") or {})
        for pod in pods
        if not document_has_finished(pod)
        for container in pod["spec"]["containers"]
    ]
    requested = ResourceUsage(sum(each.cpu_millis for each in requests), sum(each.memory_bytes for each in requests))
    lines = []
    for _, usage, allocatable in usages:
        for title, amount in (("Requested", requested), ("Used now", usage)):
            cpu_share = format_percent(*_amount_and_capacity(amount, allocatable, 0))
            cpu = f"cpu {format_cpu(amount.cpu_millis)} of {format_cpu(allocatable.cpu_millis)} ({cpu_share})"
            memory = f"memory {format_memory(amount.memory_bytes)} of {format_memory(allocatable.memory_bytes)}"
            lines.append(
                f"{title + ':':<12}{cpu}, {memory} ({format_percent(*_amount_and_capacity(amount, allocatable, 1))})"
            )
    return lines


def _amount_and_capacity(amount: ResourceUsage, allocatable: ResourceUsage, index: int) -> tuple[int, int]:
    return amount[index], allocatable[index]


def format_cpu(millis: int) -> str:
    return f"{millis}m"


def format_memory(count: int) -> str:
    """Format a byte count in the largest unit that gives a value of at least 10."""
    for unit, factor in _UNITS:
        if count >= 10 * factor:
            return f"{count // factor}{unit}"
    return f"{count // 1024}Ki"


def format_percent(part: int, total: int) -> str:
    return f"{100 * part // total}%" if total else "-"
