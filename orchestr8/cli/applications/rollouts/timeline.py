"""Print the timeline of an application, and the restore points of a workload."""

from __future__ import annotations

from shlex import quote

from orchestr8.cli.objects.inspect.history_requests import Document, local_time, request_history
from orchestr8.cli.objects.operations.rewind import rewind_route, target_of
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Forbidden


def print_timeline(cluster: Cluster, item: ResourceRef) -> bool:
    """Return whether the timeline has any entries."""
    if entries := _fetch_entries(cluster, item):
        printing.TextTable(["Time", "Type", "Author", "What"]).show(
            [local_time(each["time"]), each["type"], each.get("author", "-"), _describe(each)] for each in entries
        )
        command = f"orchestr8 rollback {quote(target_of(item))} -n {cluster.namespace}"
        echo(f"To take objects and data back to just before an entry: {command} --at TIME\n")
    return bool(entries)


def print_restore_points(cluster: Cluster, item: ResourceRef) -> None:
    """Print nothing if the workload has none, or the user may not see them."""
    try:
        points = [each["point"] for each in _fetch_entries(cluster, item) if "point" in each]
    except Forbidden:
        return
    if not points:
        return
    echo()
    printing.TextTable(["Restore-Point", "Time", "Revision", "Version", "Taken-Before"]).show(
        [
            point["id"] + (" (default)" if point["isDefault"] else ""),
            local_time(point["takenAt"]),
            point["revision"] or "removed",
            point["version"] or "unknown",
            point["change"],
        ]
        for point in sorted(points, key=lambda each: each["takenAt"])
    )
    echo(
        f"To restore images and data: orchestr8 rollback {quote(item.text)} -n {item.namespace} --to-point POINT",
        err=True,
    )


def _fetch_entries(cluster: Cluster, item: ResourceRef) -> list[Document]:
    """Return the entries, oldest first."""
    timeline = request_history(cluster, rewind_route(item.namespace or cluster.namespace, target_of(item)), None)
    printing.print_warnings(timeline["warnings"])
    return list(timeline["entries"][::-1])


def _describe(entry: Document) -> str:
    facts = [f"revision {entry['revision']}" if "revision" in entry else "", entry.get("outcome", "")]
    text = entry["text"] + (f" ({', '.join(filter(None, facts))})" if any(facts) else "")
    is_point = entry["to"][:1].isalpha()  # the option is the only place for a point's name
    target = f"deployment/{entry['database']} " if "database" in entry else ""
    return f"{text}; undo: {target}--to-point {entry['to']}" if is_point else text
