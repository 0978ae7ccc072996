"""The table of a workload's restore points, which `rollout history` prints."""

from __future__ import annotations

from urllib.parse import quote

from orchestr8.cli.objects.inspect.history_requests import local_time
from orchestr8.cli.output import printing
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.errors import Forbidden


def print_restore_points(cluster: Cluster, item: ResourceRef) -> None:
    """Print nothing if the workload has none, or the user may not see them."""
    path = f"/orchestr8/v1/restore-points/{quote(item.namespace)}/{item.resource.plural}/{quote(item.name)}"
    try:
        response = cluster.api.get(path)
    except Forbidden:
        return
    printing.print_warnings(
        f"cannot list the snapshots of {claim}: {why}" for claim, why in response["problems"].items()
    )
    if not response["points"]:
        return
    echo()
    printing.TextTable(["Restore-Point", "Time", "Revision", "Images", "Taken-Before"]).show(
        [
            point["id"] + (" (default)" if point["isDefault"] else ""),
            local_time(point["takenAt"]),
            point["revision"] or "removed",
            ",".join(point["images"]) or "unknown",
            point["change"],
        ]
        for point in reversed(response["points"])
    )
    echo(f"To restore images and data: orchestr8 rollback {item.text} -n {item.namespace} --to-point POINT", err=True)
