"""Find the application that each pod belongs to, for `top apps`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.cli.objects.workloads.applications import LiveApplication
from orchestr8.cli.transport.cluster import Cluster

_Name = tuple[str, str]  # the namespace, and a name or KIND/NAME


def consumer_by_pod(cluster: Cluster, namespace: str | None, apps: Iterable[LiveApplication]) -> dict[_Name, str]:
    """Return app/NAME or database/NAME for each pod that has one. Applications can share a database."""
    consumers = {(app.namespace, each): f"app/{app.name}" for app in apps for each in app.status.workloads}
    owners = {
        (each["metadata"]["namespace"], f"{kind}/{each['metadata']['name']}"): _owner(each["metadata"])
        for kind in ("replicaset", "job")
        for each in cluster.list(cluster.find(kind), namespace)
    }
    found = {}
    for meta in (each["metadata"] for each in cluster.list(cluster.find("pods"), namespace)):
        space, owner = meta["namespace"], _owner(meta)
        database = (meta.get("labels") or {}).get(DATABASE_LABEL)
        if consumer := consumers.get((space, owners.get((space, owner)) or owner), database and f"database/{database}"):
            found[space, meta["name"]] = consumer
    return found


def _owner(metadata: Mapping[str, Any]) -> str:
    controllers = (each for each in metadata.get("ownerReferences") or () if each.get("controller"))
    return next((f"{each['kind'].lower()}/{each['name']}" for each in controllers), "")
