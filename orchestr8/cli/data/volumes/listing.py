"""The `volume list` command."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import click

from orchestr8.cli.data.volumes.common import IDLE_TIMEOUT_SECONDS, VOLUMES_PATH
from orchestr8.cli.data.volumes.trash import show_deleted
from orchestr8.cli.options.arguments import output_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.util.sizes import format_size


@click.command("list")
@output_option
@click.option("--deleted", is_flag=True, help="List the deleted and replaced data in the nodes' trash.")
@click.option("-A", "--all-namespaces", is_flag=True, help="Include all namespaces, which is the default without -n.")
@with_cluster
def list_(cluster: Cluster, deleted: bool, all_namespaces: bool, output_format: str | None) -> None:
    """List all volumes and the free disk space on each node.

    -n selects one namespace. If your roles are limited to namespaces, only the volumes of those are listed.
    USED is the size of the files. ON DISK is what a volume takes of the nodes' disks, with its SNAPSHOTS and with the
    earlier data in the TRASH. They are "?" if the node is unreachable or the storage is not local.
    STATE and COPIES appear if a volume is replicated, and "*" marks the copy that is mounted.
    With --deleted, ALLOCATED is the disk space that an entry occupies, including the free space inside its volume.
    """
    namespace = None if all_namespaces else cluster.explicit_namespace
    if deleted:
        show_deleted(cluster, namespace, output_format)
        return
    response = json.loads(b"".join(cluster.api.stream(VOLUMES_PATH, silent_seconds=IDLE_TIMEOUT_SECONDS)))
    response["volumes"] = [each for each in response["volumes"] if namespace in (None, each["namespace"])]
    if output_format:
        printing.show_object(response, output_format)
        return
    if response["volumes"]:
        _show_volumes(response["volumes"])
    else:
        echo("No volumes found. A claim gets its volume when its first pod is scheduled.", err=True)
    nodes = [
        [
            node["node"],
            format_size(node["diskBytes"]),
            _size_cell(node.get("volumeBytes")),
            _size_cell(node.get("trashBytes")),
            format_size(node["promisedBytes"]),
            format_size(_free_bytes(node)),
        ]
        for node in response["nodes"]
    ]
    if nodes:
        echo()
        printing.TextTable(["Node", "Disk", "Volumes", "Trash", "Promised", "Free"]).show(nodes)
    printing.print_warnings(_replication_warnings(response["volumes"]))
    printing.print_warnings(
        f"node {node['node']}: {node['problem']}" for node in response["nodes"] if node.get("problem")
    )
    printing.print_warnings(_orphan_warnings(response["nodes"]))


def _orphan_warnings(nodes: list[dict[str, Any]]) -> Iterator[str]:
    """Omit a size of 0, which a node also reports for a replicated copy, because it cannot mount that copy."""
    return (
        f"node {node['node']} has an orphaned volume directory for {name}{f' ({format_size(used)})' if used else ''}"
        for node in nodes
        for name, used in node.get("strays", {}).items()
    )


def _show_volumes(entries: list[dict[str, Any]]) -> None:
    has_replicated = any(entry.get("replication") for entry in entries)
    replication = ["State", "Copies"] if has_replicated else []
    sizes = ["Size", "Used", "Snapshots", "Trash", "On Disk"]
    titles = ["Namespace", "Claim", "Node", *sizes, "Status", *replication, "Class", "Policy", "Backup"]
    printing.TextTable([*titles, "Pods", "Volume"]).show(sorted([*_row(entry, has_replicated)] for entry in entries))


def _row(entry: dict[str, Any], has_replicated: bool) -> Iterator[str]:
    used = entry.get("usedBytes")
    yield entry["namespace"] or "-"
    yield entry["claim"] or "-"
    yield entry["node"] or "-"
    yield format_size(entry["capacityBytes"])
    yield "?" if used is None else format_size(used) + ("!" if used > entry["capacityBytes"] else "")
    if (allocated := entry.get("allocatedBytes")) is None:
        yield from "???"
    else:
        yield from map(_size_cell, (entry["snapshotBytes"], entry["trashBytes"], allocated + entry["trashBytes"]))
    yield entry["phase"] + (f" ({entry['note']})" if entry.get("note") else "")
    if has_replicated:
        yield from _replication_cells(entry.get("replication"))
    yield entry["storageClass"] or "-"
    yield entry["policy"]
    yield _backup_cell(entry["backup"])
    yield ",".join(entry["pods"]) or "-"
    yield entry["volume"]


def _replication_cells(replication: dict[str, Any] | None) -> tuple[str, str]:
    if not replication:
        return "-", "-"
    copies = ", ".join(f"{node}*" if node == replication["primary"] else node for node in replication["copies"])
    percent = f" ({replication['percent']}%)" if replication["state"] == "Rebuilding" else ""
    return replication["state"], (copies or "-") + percent


def _replication_warnings(entries: list[dict[str, Any]]) -> Iterator[str]:
    for entry in entries:
        replication = entry.get("replication")
        if not replication:
            continue
        name = f"{entry['namespace']}/{entry['claim']}" if entry["claim"] else entry["volume"]
        if replication["state"] != "Protected" and replication["message"]:
            yield f"{name} is {replication['state']}: {replication['message']}"
        yield from (f"{name}: {each}" for each in replication["warnings"])


def _backup_cell(health: dict[str, Any]) -> str:
    """Return the age of the last backup, and its state unless all is well."""
    if health["state"] == "Unmanaged":
        return "-"
    age = f"{printing.age_of(health['last']['at'])} ago" if health.get("last") else "none"
    if health["state"] == "Ok" and health.get("intervalSeconds"):  # an idle volume's backup is old, but current
        return f"{age} (continuous)"
    return age if health["state"] in ("Ok", "NoTarget") else f"{age} ({health['state']})"


def _size_cell(size_bytes: int | None) -> str:
    return "?" if size_bytes is None else format_size(size_bytes) if size_bytes else "-"


def _free_bytes(node: dict[str, Any]) -> int:
    """A node that is unreachable, has a volume group or runs an earlier version does not measure its free space."""
    if node.get("freeBytes") is not None:
        return int(node["freeBytes"])
    return max(int(node["diskBytes"]) - int(node["promisedBytes"]), 0)
