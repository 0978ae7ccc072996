"""Add up what the volumes of each application and database take of the nodes' disks, for `top apps`."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable

from orchestr8.cli.objects.workloads.applications import LiveApplication
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden

_VOLUMES_PATH, _SILENT_SECONDS = "/orchestr8/v1/volumes", 60.0


def disk_by_consumer(cluster: Cluster, apps: Iterable[LiveApplication]) -> dict[tuple[str, str], int | None]:
    """Return the bytes by namespace and app/NAME or database/NAME, or None if a volume could not be measured.

    An application includes its databases, with the claims of their earlier versions.
    """
    try:
        volumes = json.loads(b"".join(cluster.api.stream(_VOLUMES_PATH, silent_seconds=_SILENT_SECONDS)))["volumes"]
    except Forbidden:
        return {(app.namespace, f"app/{app.name}"): None for app in apps if app.status.claims}
    totals, unknown, apps = Counter[tuple[str, str]](), set[tuple[str, str]](), list(apps)
    for volume in (each for each in volumes if each["phase"] != "Released"):
        namespace, database = volume["namespace"], volume.get("database")
        consumers = [f"database/{database}"] if database else []
        consumers += (
            f"app/{app.name}"
            for app in apps
            if app.namespace == namespace and (volume["claim"] in app.status.claims or database in app.status.databases)
        )
        for key in ((namespace, each) for each in consumers):
            if volume.get("allocatedBytes") is None:
                unknown.add(key)
            else:
                totals[key] += volume["allocatedBytes"] + volume["trashBytes"]
    return {**totals, **dict.fromkeys(unknown)}
