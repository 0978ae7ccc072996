"""The `volume list` command."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import click

from orchestr8.cli.cluster import Cluster, with_cluster
from orchestr8.cli.display import output
from orchestr8.cli.volumes.common import IDLE_TIMEOUT_SECONDS, VOLUMES_PATH, format_size


@click.command("list")
@click.option("-o", "--output", "output_format", type=click.Choice(("json", "yaml")), help="Output format.")
@with_cluster
def list_(cluster: Cluster, output_format: str | None) -> None:
    """List all volumes and the free disk space on each node.

    USED is measured when you run the command. It is "?" if the node is unreachable or the storage is not local.
    """
    response = json.loads(b"".join(cluster.api.stream(VOLUMES_PATH, silent_seconds=IDLE_TIMEOUT_SECONDS)))
    if output_format:
        output.show_object(response, output_format)
        return
    rows = [[*_row(entry)] for entry in response["volumes"]]
    if rows:
        titles = ["Namespace", "Claim", "Node", "Size", "Used", "Status", "Class", "Policy", "Pods", "Volume"]
        output.TextTable(titles).show(sorted(rows))
    else:
        click.echo("No volumes found. A claim gets its volume when its first pod is scheduled.", err=True)
    nodes = [
        [
            node["node"],
            format_size(node["diskBytes"]),
            format_size(node["promisedBytes"]),
            format_size(_free_bytes(node)),
        ]
        for node in response["nodes"]
    ]
    if nodes:
        click.echo()
        output.TextTable(["Node", "Disk", "Promised", "Free"]).show(nodes)
    output.print_warnings(
        f"node {node['node']}: {node['problem']}" for node in response["nodes"] if node.get("problem")
    )
    output.print_warnings(
        f"node {node['node']} has an orphaned volume directory for {name} ({format_size(used)})"
        for node in response["nodes"]
        for name, used in node.get("strays", {}).items()
    )


def _row(entry: dict[str, Any]) -> Iterator[str]:
    used = entry.get("usedBytes")
    yield entry["namespace"] or "-"
    yield entry["claim"] or "-"
    yield entry["node"] or "-"
    yield format_size(entry["capacityBytes"])
    yield "?" if used is None else format_size(used) + ("!" if used > entry["capacityBytes"] else "")
    yield entry["phase"] + (f" ({entry['note']})" if entry.get("note") else "")
    yield entry["storageClass"] or "-"
    yield entry["policy"]
    yield ",".join(entry["pods"]) or "-"
    yield entry["volume"]


def _free_bytes(node: dict[str, Any]) -> int:
    return max(int(node["diskBytes"]) - int(node["promisedBytes"]), 0)
