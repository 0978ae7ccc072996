"""Keeps the Ingresses of a project that has moved from Docker in step with Traefik's labels."""

from __future__ import annotations

from collections.abc import Iterable

from orchestr8.applications.site_check import check_host_is_free
from orchestr8.cli.deployment.site import HttpsSite
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import Failure
from orchestr8.cli.objects import files
from orchestr8.cli.objects.compose_project import ProjectObjects, key_of
from orchestr8.cli.verbs.apply import apply_manifest
from orchestr8.client.manifests import Manifest
from orchestr8.compose.from_docker import traefik
from orchestr8.compose.from_docker.traefik_setup import read_setup
from orchestr8.compose.live import service_of
from orchestr8.compose.objects import Notes, Object, label_value, object_name
from orchestr8.compose.pods import pod_groups
from orchestr8.compose.project import Project
from orchestr8.manifests.manifest_text import ManifestError

_CONFLICT = 4
_ROUTE_KINDS = ("Ingress", "Service", "NetworkPolicy", "Secret")


def list_route_objects(objects: ProjectObjects, project: str, kinds: Iterable[str] = _ROUTE_KINDS) -> list[Object]:
    cluster, selector = objects.cluster, f"{traefik.ROUTE_LABEL}={object_name(project)}"
    resources = map(objects.resource, kinds)
    return [each for kind in resources for each in cluster.list(kind, cluster.namespace, labelSelector=selector)]


def apply_all(objects: ProjectObjects, documents: Iterable[Object], *, dry_run: bool = False) -> None:
    for each in documents:
        placed = files.place(objects.cluster, Manifest(" ".join(key_of(each)), each))
        result = apply_manifest(objects.cluster.api, placed, dry_run=dry_run)
        if not dry_run:
            echo(f"{placed.item.text} {result.verb}")
            output.print_warnings(result.warnings)


def validate_route_objects(objects: ProjectObjects, documents: Iterable[Object]) -> None:
    for each in documents:
        live = objects.get(*key_of(each))
        if live is not None and traefik.ROUTE_LABEL not in (live["metadata"].get("labels") or {}):
            raise Failure(f"{' '.join(key_of(each))} already exists", "rename or delete that object", _CONFLICT)
        apply_all(objects, [each], dry_run=True)


class ImportedRoutes:
    """The validated routes of the selected services. A project whose move created no Ingress has none.

    ``obsolete_warnings`` are the warnings of the conversion that do not apply, because the labels are translated.
    """

    def __init__(self, objects: ProjectObjects, project: Project) -> None:
        self._objects, self._project = objects, project
        self._wanted: list[Object] = []
        self._live: list[Object] = []
        self.obsolete_warnings: set[str] = set()
        if (setup := read_setup(project.name, list_route_objects(objects, project.name, ["Secret"]))) is None:
            return
        routes = traefik.find_routes(project, setup, notes := Notes())
        if refusals := list(dict.fromkeys(notes.refusals)):
            raise ManifestError(project.where, "\n  ".join(["", *refusals]))
        output.print_warnings(dict.fromkeys(notes.warnings))
        owners = {name: owner for owner, group in pod_groups(project, Notes()).items() for name in group.members}
        self._wanted = traefik.route_objects(project.name, routes, owners)
        self._live = list_route_objects(objects, project.name)
        self.obsolete_warnings = traefik.obsolete_warnings(project)
        self._check_new_hosts(routes)
        validate_route_objects(objects, self._wanted)

    def apply(self, deadline: float, *, remove_orphans: bool, dry_run: bool) -> None:
        wanted, live = set(map(key_of, self._wanted)), set(map(key_of, self._live))
        selected, known = (set(map(label_value, each)) for each in (self._project.services, self._project.all_services))
        apply_all(self._objects, self._wanted, dry_run=dry_run)
        for key in sorted(wanted - live) if dry_run else ():
            echo(f"{self._objects.ref(*key).text} created (dry run)")
        leftovers = (
            each
            for each in self._live
            if key_of(each) not in wanted
            and (service_of(each) in selected or (remove_orphans and service_of(each) not in {"", *known}))
        )
        self._objects.delete(leftovers, deadline, dry_run=dry_run)

    def _check_new_hosts(self, routes: Iterable[traefik.TraefikRoute]) -> None:
        own = {name for kind, name in map(key_of, self._live) if kind == "Ingress"}
        for route in (each for each in routes if each.ingress_name not in own):
            report = HttpsSite(self._objects.cluster, route.host).report()
            others = {name: problems for name, problems in report["problems"].items() if name not in own}
            check_host_is_free(report | {"problems": others}, route.host, route.ingress_name)
            if not report["enabled"]:
                output.print_warnings([f"{route.url} is not served, because Ingress is disabled"])
            elif route.has_acme and not report["acme"]:
                output.print_warnings([f"browsers will not trust {route.host}: the cluster has no ACME account"])
