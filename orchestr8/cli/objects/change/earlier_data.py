"""Look up the data that an earlier claim of the same name has left in the trash or the backup target."""

from __future__ import annotations

import shlex
from typing import Any
from urllib.parse import quote

from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import Forbidden, Orchestr8Error

Place = dict[str, Any]  # an EarlierData of master/storage/health/deleted_claims.py


def find_earlier_data(cluster: Cluster, claim: str, *, with_backups: bool = True) -> list[Place]:
    """Return the places, the most complete data first. A user who may not search finds none."""
    try:
        search = cluster.api.get(_path(cluster.namespace, claim) + ("" if with_backups else "?backups=false"))
    except Forbidden:
        return []
    if search["unread"]:
        unread = " or ".join(search["unread"])
        printing.print_warnings([f"cannot read {unread}, which may have the data of an earlier claim {claim}"])
    return list(search["found"])


def warn_of_earlier_data(cluster: Cluster, claim: dict[str, Any]) -> None:
    """Warn if a claim that has just been created starts empty, although the trash has data under its name."""
    namespace, name, spec = claim["metadata"]["namespace"], claim["metadata"]["name"], claim.get("spec", {})
    if spec.keys() & {"volumeName", "dataSource", "dataSourceRef"}:
        return
    try:
        found = cluster.api.get(f"{_path(namespace, name)}?backups=false")["found"]
    except Orchestr8Error:
        return  # the remaining objects must still be applied
    for place in found[:1]:
        restore = f"orchestr8 volume restore {shlex.quote(name)} -n {namespace} --from {shlex.quote(place['source'])}"
        advice = f". To restore it: {restore}" if place["source"] else ""
        printing.print_warnings(
            [f"claim {name} starts empty, but the data of an earlier claim is in {place['description']}{advice}"]
        )


def _path(namespace: str, claim: str) -> str:
    return f"/orchestr8/v1/earlier-data/{quote(namespace)}/{quote(claim)}"
