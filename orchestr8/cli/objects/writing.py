"""Create or replace a group of objects. The server validates all of them before the first one changes."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from orchestr8.applications.objects import Document
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client.resources import with_query
from orchestr8.compose.objects import API_VERSIONS
from orchestr8.errors import Forbidden, NotFound
from orchestr8.manifests.export import as_manifest
from orchestr8.util.retries import Attempts

_MAX_ATTEMPTS = 10

Planner = Callable[[Mapping[str, Document]], list[Document]]  # the live objects by kind -> the desired objects


def reference(cluster: Cluster, kind: str, name: str) -> ResourceRef:
    if (resource := cluster.by_kind(API_VERSIONS[kind], kind)) is None:
        raise NotFound(f"the cluster does not serve {kind}")
    return ResourceRef(resource, name, cluster.namespace)


def read_objects(cluster: Cluster, names: Mapping[str, str]) -> dict[str, Document]:
    """Return the objects that exist. The argument and the result are keyed by kind."""
    found = {}
    for kind, name in names.items():
        try:
            found[kind] = cluster.get(reference(cluster, kind, name))
        except NotFound:
            continue
    return found


def ensure_namespace(cluster: Cluster, sender: ChangeSender) -> None:
    names = {"Namespace": cluster.namespace}
    try:
        if read_objects(cluster, names):
            return
    except Forbidden:
        return  # a user who may not read it may not create it either
    document = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": cluster.namespace}}
    write_objects(cluster, sender, names, lambda live: [live.get("Namespace", document)])
    if sender.is_dry:
        sender.is_local = True  # the server cannot validate objects in a namespace that does not exist


def write_objects(cluster: Cluster, sender: ChangeSender, names: Mapping[str, str], plan: Planner) -> list[Document]:
    """Write and print the planned objects, and return them. A concurrent change causes a new plan."""
    done: dict[str, Document] = {}
    attempts = Attempts(_MAX_ATTEMPTS)
    while True:
        live = read_objects(cluster, names)
        remaining = [each for each in plan(live) if each["kind"] not in done]
        changed = [] if sender.is_local else [each for each in remaining if each != live.get(each["kind"])]
        with attempts:
            for each in changed:
                _send(cluster, each, dry_run=True)
            for each in remaining:
                kind = each["kind"]
                done[kind] = _send(cluster, each, dry_run=False) if each in changed and not sender.is_dry else each
                verb = "created" if kind not in live else "unchanged" if done[kind] == live[kind] else "configured"
                sender.show(reference(cluster, kind, names[kind]), as_manifest(each), verb)
            return list(done.values())


def _send(cluster: Cluster, document: Document, *, dry_run: bool) -> Document:
    exists = "resourceVersion" in document["metadata"]
    item = reference(cluster, document["kind"], document["metadata"]["name"] if exists else "")
    path = with_query(cluster.path(item), {"dryRun": "All" if dry_run else ""})
    response = cluster.api.request("PUT" if exists else "POST", path, document)
    if not dry_run:
        printing.print_warnings(response.warnings)
    return dict(response.json())
