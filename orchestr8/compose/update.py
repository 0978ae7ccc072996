"""Order the changes that take a project from its live objects to its converted ones. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping

import msgspec

from orchestr8.api.apply.last_applied import last_applied
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.plan import (
    WORKLOAD_KINDS,
    Dependency,
    ObjectKey,
    PlannedWorkload,
    ReleasePlan,
    Removal,
    object_key,
)
from orchestr8.applications.project_request import UpOptions
from orchestr8.applications.update import CLAIM, writable_volumes
from orchestr8.compose.cluster_inputs import IMAGE_VOLUMES, RECREATED
from orchestr8.compose.for_release import ProjectConversion
from orchestr8.compose.frontend import PROXY_PORTS
from orchestr8.compose.live import annotation, service_of, services_in
from orchestr8.compose.objects import SPEC_DIGEST, Object, claims_in, filled, label_value
from orchestr8.errors import Conflict

_FILE_KINDS = ("Secret", "ConfigMap")


class ProjectUpdate:
    """``live`` has the objects with the project's label. ``kept_files`` are those that a rollback may need.

    `deploy` has no ``up``, and always removes the *orphans*: the objects of services that have left the files.
    """

    def __init__(
        self,
        conversion: ProjectConversion,
        live: Mapping[ObjectKey, Object],
        kept_files: Collection[ObjectKey],
        up: UpOptions | None,
    ) -> None:
        self._conversion, self._converted, self._live = conversion, conversion.objects, live
        self._kept_files, self._removes_orphans = kept_files, up is None or up.remove_orphans
        pods = self._converted.pods
        self._owners = {label_value(name): owner for owner, group in pods.items() for name in group.members}
        wanted = set(map(object_key, [*self._converted.objects, *conversion.route_objects]))
        self._unwanted = [each for key, each in live.items() if key not in wanted and each["kind"] != CLAIM]
        self._orphans = [each for each in self._unwanted if service_of(each) not in {"", *conversion.known}]
        self._running = [each for each in live.values() if each["kind"] in WORKLOAD_KINDS]

    def plan(self) -> ReleasePlan:
        """Raises Conflict."""
        converted, conversion = self._converted, self._conversion
        own = [each for objects in converted.services.values() for each in objects]
        removed, in_the_way = self._orphans if self._removes_orphans else [], self._orphans_in_the_way()
        stopped = [*self._split_workloads(), *(each for each in removed if service_of(each) in in_the_way)]
        unused = [each for each in self._unwanted if service_of(each) in self._owners and each not in stopped]
        workloads = [self._workload(owner, unused, stopped) for owner in converted.pods]
        mounted = {name for each in workloads for name in claims_in(each.objects[-1])}
        # Existing claims are left unchanged, because a user may have expanded them.
        claims = [each for each in converted.claims if object_key(each) not in self._live]
        main = object_key(converted.services[conversion.main][-1]) if conversion.main else ("", "")
        plan = ReleasePlan(
            files=[*converted.keys, *(each for each in own if each["kind"] in _FILE_KINDS)],
            stopped=list(dict.fromkeys(map(Removal.of, stopped))),
            # A new access restriction must already apply to the new pods, and a container may resolve a name that it
            # does not declare as a dependency.
            shared=[
                *conversion.route_objects,
                *(each for each in claims if each["metadata"]["name"] in mounted),
                *(each for each in own if each["kind"] == "Service"),
            ],
            workloads=workloads,
            leftovers=[
                *(Removal.of(each) for each in removed if each not in stopped),
                *(
                    Removal.of(each)
                    for each in unused
                    if not _must_go_first(each) and object_key(each) not in self._kept_files
                ),
            ],
            main=main[1] if main[0] == "Deployment" else "",
            hosts=conversion.hosts,
        )
        return msgspec.structs.replace(plan, applied=frozenset(map(object_key, plan.objects)), site=conversion.site)

    def warnings(self) -> Iterator[str]:
        yield from self._converted.warnings
        if self._orphans and not self._removes_orphans:
            names, metadata = sorted(set(map(service_of, self._orphans))), self._orphans[0]["metadata"]
            project = metadata["labels"].get(PROJECT_LABEL)  # `down` leaves the routes, which lack this label
            arguments = "up --remove-orphans"
            if project:
                arguments = f"down -p {shlex.quote(project)} -n {metadata['namespace']} {shlex.join(names)}"
            command = f"orchestr8 compose {arguments}"
            yield f"{', '.join(names)}: no longer in the files but still running. To remove: {command}"
        mounted = {name for objects in self._converted.services.values() for name in claims_in(objects[-1])}
        for workload in self._running:
            if service_of(workload) in self._owners or (self._removes_orphans and workload in self._orphans):
                for name in sorted(claims_in(workload) - mounted):
                    yield f"{service_of(workload)} no longer mounts the claim {name}, which keeps its data"

    def _orphans_in_the_way(self) -> set[str]:
        """Return the removed services that may hold the data or ports of a successor, as after a change of name.

        The others run until the release has succeeded, because the old pods may still call them.
        """
        mounted = {name for objects in self._converted.services.values() for name in claims_in(objects[-1])}
        return {service_of(each) for each in self._orphans if _is_exclusive(each, mounted)}

    def _workload(self, owner: str, unused: list[Object], stopped: list[Object]) -> PlannedWorkload:
        converted, seconds = self._converted, self._conversion.unhealthy_seconds
        (*others, workload), group, containers = converted.services[owner], converted.pods[owner], converted.containers
        replaced = [each for each in unused if _must_go_first(each) and self._owners[service_of(each)] == owner]
        if workload["kind"] == "Job" and (live := self._live.get(object_key(workload))) and live not in stopped:
            if is_outdated_job(workload, live):
                replaced.append(live)
            else:
                workload = _kept_job(workload, live)
        databases = (
            each.request.name for each in self._conversion.databases if set(each.services) & set(group.members)
        )
        dependencies = [Dependency(name, ("Deployment", name)) for name in databases]
        for name, written in group.depends_on:
            key = object_key(converted.services[self._owners[label_value(name)]][-1])
            dependencies.append(
                Dependency(name, key, containers[name]["name"], written["condition"], written["required"])
            )
        return PlannedWorkload(
            title=owner,
            objects=[*(each for each in others if each["kind"] not in ("Service", *_FILE_KINDS)), workload],
            depends_on=dependencies,
            replaces=list(map(Removal.of, replaced)),
            unhealthy_seconds={containers[name]["name"]: seconds[name] for name in group.members if name in seconds},
        )

    def _split_workloads(self) -> Iterator[Object]:
        """Yield the workloads that a service is leaving. They are deleted first, so that it never runs twice."""
        for workload in self._running:
            owner, *others = services_in(workload["spec"]["template"])
            if leaving := [name for name in others if label_value(self._owners.get(name, owner)) != owner]:
                is_orphan = owner not in self._conversion.known
                if owner not in self._owners and not (is_orphan and self._removes_orphans):
                    advice = "add --remove-orphans" if is_orphan else f"update {owner} in the same command"
                    raise Conflict(f"{leaving[0]} still runs in the pod of {owner}: {advice}")
                yield workload


def _is_exclusive(orphan: Object, claims: set[str]) -> bool:
    """Return whether the object uses a node's ports or paths, one of the claims, or a route."""
    if orphan["kind"] not in WORKLOAD_KINDS:
        return bool(orphan["kind"] == "Ingress" or orphan.get("spec", {}).get("type") == "LoadBalancer")
    pod = orphan["spec"]["template"]["spec"]
    has_host_ports = any("hostPort" in port for each in pod["containers"] for port in each.get("ports", ()))
    written = (each for each in pod.get("volumes", ()) if each["name"] in writable_volumes(pod))
    has_shared_files = any("persistentVolumeClaim" not in each for each in written)
    return bool(pod.get("hostNetwork") or has_host_ports or has_shared_files or claims_in(orphan) & claims)


def _must_go_first(unused: Object) -> bool:
    """A service that changes its kind or pod must never run twice, and the site's check needs the proxies' ports."""
    if unused["kind"] == "Service" and unused["spec"].get("type") == "LoadBalancer":
        return any(each["port"] in PROXY_PORTS for each in unused["spec"]["ports"])
    return unused["kind"] in WORKLOAD_KINDS


def is_outdated_job(job: Object, live: Object) -> bool:
    """Return whether a Job must be re-created because it has changed or failed."""
    conditions = [(each["type"], each["status"]) for each in live.get("status", {}).get("conditions") or ()]
    old, new = (
        (annotation(each, SPEC_DIGEST), annotation(each["spec"]["template"], RECREATED)) for each in (live, job)
    )
    return ("Failed", "True") in conditions or old != new


def _kept_job(job: Object, live: Object) -> Object:
    """A Job that stays keeps its immutable spec, and the volumes that were recorded for it."""
    annotations = {key: text for key, text in job["metadata"]["annotations"].items() if key != IMAGE_VOLUMES}
    annotations |= filled(**{IMAGE_VOLUMES: annotation(live, IMAGE_VOLUMES)})
    spec = last_applied(live).get("spec")
    return job | {"metadata": job["metadata"] | {"annotations": annotations}, "spec": spec} if spec else job
