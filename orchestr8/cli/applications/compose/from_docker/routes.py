"""Lists, validates and applies the objects that replace Traefik's routes."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.applications.names import object_name
from orchestr8.applications.plan import object_key
from orchestr8.cli.objects import files
from orchestr8.cli.objects.change.apply import apply_manifest
from orchestr8.cli.objects.workloads.compose_project import ProjectObjects
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.client.manifests import Manifest
from orchestr8.compose.from_docker import traefik
from orchestr8.compose.objects import Object

_CONFLICT = 4
_ROUTE_KINDS = ("Ingress", "Service", "NetworkPolicy", "Secret")


def list_route_objects(objects: ProjectObjects, project: str) -> list[Object]:
    cluster, selector = objects.cluster, f"{traefik.ROUTE_LABEL}={object_name(project)}"
    resources = map(objects.resource, _ROUTE_KINDS)
    return [each for kind in resources for each in cluster.list(kind, cluster.namespace, labelSelector=selector)]


def apply_all(objects: ProjectObjects, documents: Iterable[Object], *, dry_run: bool = False) -> None:
    for each in documents:
        placed = files.place(objects.cluster, Manifest(" ".join(object_key(each)), each))
        result = apply_manifest(objects.cluster.api, placed, dry_run=dry_run)
        if not dry_run:
            echo(f"{placed.item.text} {result.verb}")
            printing.print_warnings(result.warnings)


def validate_route_objects(objects: ProjectObjects, documents: Iterable[Object]) -> None:
    for each in documents:
        live = objects.get(*object_key(each))
        if live is not None and traefik.ROUTE_LABEL not in (live["metadata"].get("labels") or {}):
            raise Failure(f"{' '.join(object_key(each))} already exists", "rename or delete that object", _CONFLICT)
        apply_all(objects, [each], dry_run=True)
