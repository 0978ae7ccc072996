"""Refuse a Compose project that cannot run, or that would take what belongs to something else."""

from __future__ import annotations

from collections.abc import Mapping
from shlex import quote

from orchestr8.api.cluster.node import Node
from orchestr8.api.cluster.upgrade_gate import Feature, node_versions, require_upgraded
from orchestr8.api.pods.pod import Pod
from orchestr8.api.pods.volume_claims import uses_claim
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.host_directory import HOST_CLASS, HOST_DIRECTORY
from orchestr8.api.storage.volume import RESTORE_PENDING, SELECTED_NODE, PersistentVolume, StorageClass, node_of
from orchestr8.applications.databases.objects import Database
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import DATABASE_URL, DeployOptions, Document
from orchestr8.applications.origin import check_same_origin, recorded_origin
from orchestr8.applications.plan import WORKLOAD_KINDS, ObjectKey, ReleasePlan, object_key
from orchestr8.applications.site_check import check_host_is_free
from orchestr8.applications.update import CLAIM
from orchestr8.compose.bind_sources import BindNodes
from orchestr8.compose.convert import ExternalObject
from orchestr8.compose.for_release import ProjectConversion
from orchestr8.compose.hidden_values import has_hidden_action
from orchestr8.compose.live import annotation, claims_apart
from orchestr8.compose.objects import BIND_SOURCE, label_value
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.site import read_host_report
from orchestr8.master.applications.typed import as_object
from orchestr8.master.operations.requested import OperationFailed
from orchestr8.master.volume_rules.matching import hostname_of, is_host_class
from orchestr8.store.view import View

_Live = Mapping[ObjectKey, Document]


def check_origin(options: DeployOptions, live: _Live, ingress: str) -> None:
    """Raise Conflict if the project is named after its directory, and another one may have that name."""
    if options.is_name_implied and options.origin is not None:
        earlier = next(filter(None, map(recorded_origin, live.values())), None)
        check_same_origin(
            options.name, options.origin, options.host, earlier, ingress_hosts(live.get(("Ingress", ingress)))
        )


def bind_nodes(view: View, namespace: str, project: str) -> BindNodes:
    nodes, running = view.list(Node), dict[str, list[str]]()
    for pod in view.list(Pod, namespace):
        if pod.metadata.labels.get(PROJECT_LABEL) == label_value(project) and pod.spec.node_name:
            is_current = not pod.has_finished and pod.metadata.deletion_timestamp is None
            for source in filter(None, (each.host_path for each in pod.spec.volumes if is_current)):
                running.setdefault(source.path, []).append(pod.spec.node_name)
    return BindNodes(
        support_directories=is_host_class(view.get(StorageClass, "", HOST_CLASS)),
        versions=node_versions(each for each in nodes if each.is_ready),
        names={hostname_of(each): each.metadata.name for each in nodes},
        running=running,
    )


async def check_conversion(api: RequesterApi, conversion: ProjectConversion, live: _Live) -> None:
    """Make the checks that need no image."""
    for external in conversion.objects.externals:
        await _check_external(api, external)
    if any(map(has_hidden_action, conversion.objects.containers.values())):
        require_upgraded(Feature.HIDDEN_WORDS, node_versions(each for each in api.view.list(Node) if each.is_ready))
    pods = (as_object(each).spec.template.spec for key, each in live.items() if key[0] in WORKLOAD_KINDS)
    for path in (volume.host_path.path for each in pods for volume in each.volumes if volume.host_path):
        if path in conversion.template.directories:
            raise Conflict(f"an empty volume would replace {path}: write that absolute path, or add `x-coolify: false`")
    own = {name for kind, name in live if kind == "Ingress"}
    for route in (each for each in conversion.routes or () if each.ingress_name not in own):
        report = await read_host_report(api, route.host)
        others = {name: problems for name, problems in report["problems"].items() if name not in own}
        check_host_is_free(report | {"problems": others}, route.host, route.ingress_name)
        if not report["enabled"]:
            api.warn(f"{route.url} is not served, because Ingress is disabled")
        elif route.has_acme and not report["acme"]:
            api.warn(f"browsers will not trust {route.host}: the cluster has no ACME account")


async def check_plan(api: RequesterApi, project: str, plan: ReleasePlan, live: _Live) -> None:
    """Refuse to overwrite another object, or to replace running pods with pods that no node can run."""
    for kind, name in sorted(plan.applied - live.keys()):
        if await api.find(kind, name):
            raise OperationFailed(
                f"{kind} {name} already exists in namespace {api.namespace}, and does not belong to project {project}",
                "choose another namespace with -n" + (", or set `external: true`" if kind == CLAIM else ""),
                Conflict.code,
            )
    for claim in (each for each in plan.shared if each["kind"] == CLAIM and object_key(each) not in live):
        _check_directory_is_unused(api.view, claim)
    ready = {hostname_of(each) for each in api.view.list(Node) if each.is_ready}
    nodes = {
        ref.name or "": node_of(each)
        for each in api.view.list(PersistentVolume)
        if (ref := each.spec.claim_ref) and ref.namespace == api.namespace and each.status.phase == "Bound"
        if node_of(each) in ready or RESTORE_PENDING not in each.metadata.annotations  # its restore follows the pods
    }
    hostnames = {each.metadata.name: hostname_of(each) for each in api.view.list(Node)}
    directories = {
        each["metadata"]["name"]: hostnames.get(annotation(each, SELECTED_NODE), "")
        for each in (*live.values(), *plan.shared)
        if each["kind"] == CLAIM and each["spec"].get("storageClassName") == HOST_CLASS
    }
    if moves := claims_apart([each.objects[-1] for each in plan.workloads], nodes, directories):
        names = ", ".join(name for name, _ in moves)
        raise OperationFailed(
            f"{names}: the data is on another node than the other mounts of its services; no service was changed",
            "; ".join(
                f"orchestr8 volume move {quote(name)} -n {api.namespace} --to {quote(to)} --stop-pods"
                for name, to in moves
            ),
            Conflict.code,
        )


def _check_directory_is_unused(view: View, claim: Document) -> None:
    """A forgotten -n or --name would start a project a second time, and two servers would write the same files."""
    place = {key: annotation(claim, key) for key in (BIND_SOURCE, HOST_DIRECTORY, SELECTED_NODE)}
    if not (all(place.values()) and place[BIND_SOURCE].startswith("./")):
        return
    for other in (each for each in view.list(PersistentVolumeClaim) if each.spec.storage_class_name == HOST_CLASS):
        meta = other.metadata
        pods = view.list(Pod, meta.namespace) if place.items() <= meta.annotations.items() else ()
        if any(uses_claim(pod, meta.name) and not pod.has_finished for pod in pods):
            project = meta.labels.get(PROJECT_LABEL, "")
            raise OperationFailed(
                f"nothing was deployed, because project {project} in namespace {meta.namespace} already runs with "
                f"{place[HOST_DIRECTORY]} on node {place[SELECTED_NODE]}",
                f"to update that project, use its name and add -n {meta.namespace}. For a second instance, copy the "
                "project to another directory",
                Conflict.code,
            )


def check_databases(namespace: str, plan: ReleasePlan, live: _Live) -> None:
    """Refuse to point a variable at a new, empty database in place of its present one, as a typo in the name would."""
    created = (Database.of(each.objects[-1]) for each in plan.workloads if each.key not in plan.live)
    new = {each.name: each.engine_name for each in created if each}
    for workload in (each for each in plan.workloads if each.key in live):
        before = _database_variables(live[workload.key])
        for variable, name in _database_variables(workload.objects[-1]).items():
            if name in new and (old := before.get(variable, name)) != name:
                raise OperationFailed(
                    f"x-orchestr8.databases.{name}: {workload.title} would get an empty database in place of {old}",
                    "correct the name, or first run: "
                    f"orchestr8 database create {quote(new[name])} {quote(name)} -n {namespace}",
                    Conflict.code,
                )


def _database_variables(workload: Document) -> dict[str, str]:
    variables = (
        each for container in workload["spec"]["template"]["spec"]["containers"] for each in container.get("env", ())
    )
    sources = {each["name"]: each.get("valueFrom", {}).get("secretKeyRef", {}) for each in variables}
    return {name: each.get("name", "") for name, each in sources.items() if each.get("key") == DATABASE_URL}


async def _check_external(api: RequesterApi, external: ExternalObject) -> None:
    found = await api.find(external.kind, external.name)
    if found and (not external.item or external.item in {**found.get("data", {}), **found.get("binaryData", {})}):
        return
    verb = {"Secret": "secret generic", "ConfigMap": "configmap"}.get(external.kind)
    hint = f"orchestr8 create {verb} {quote(external.name)} -n {api.namespace} --from-file={quote(external.item)}=FILE"
    hint = hint if verb else f"create that claim in namespace {api.namespace}, or remove `external`"
    if not api.has_namespace:
        hint = f"orchestr8 create namespace {api.namespace} && {hint}"
    reason = f"has no key {external.item}" if found else "does not exist"
    raise OperationFailed(
        f"{external.key} is external, but the {external.kind} {external.name} {reason}", hint, NotFound.code
    )
