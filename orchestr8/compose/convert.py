"""Convert a Compose project to Kubernetes objects. Pure: the same project always produces the same objects."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from orchestr8.api.well_known import FILL_FROM_IMAGE, HOSTNAME_LABEL
from orchestr8.client.manifests import ManifestError
from orchestr8.compose import container, keys, shapes, workloads
from orchestr8.compose.networking import Networking
from orchestr8.compose.objects import Notes, Object, digest, filled, label_value, labels
from orchestr8.compose.project import Project
from orchestr8.compose.storage import BindSources, Storage, claim_name, external_name

BIND_NODE = "compose.orchestr8.io/bind-node"  # on a workload with bind mounts: their node, or NO_NODE
NO_NODE = "none"
_INPUTS_DIGEST = "compose.orchestr8.io/inputs-digest"  # on a pod, so that it is replaced when its files change
_VOLUME_GROUP = "compose.orchestr8.io/volume-group"


@dataclass(frozen=True, slots=True)
class ExternalObject:
    """An object that must already exist because ``key`` is ``external``. Its data must contain the key ``item``."""

    key: str
    kind: str
    name: str
    item: str = ""


@dataclass(frozen=True, slots=True)
class ConvertedProject:
    """The objects of a project, without a namespace. In ``services``, each service's workload comes last."""

    claims: list[Object]
    services: dict[str, list[Object]]
    externals: list[ExternalObject]
    warnings: list[str]

    @property
    def objects(self) -> list[Object]:
        return [*self.claims, *(each for objects in self.services.values() for each in objects)]


def convert(project: Project, sources: BindSources) -> ConvertedProject:
    """Return the objects of a project. Raises ManifestError, which lists every unsupported key."""
    notes = Notes()
    notes.warnings.extend(
        f"the variable {name} is not set, and defaults to an empty string" for name in project.unset_variables
    )
    _report_unsupported(project, notes)
    storages = {name: Storage(project, name, sources, notes.below(f"services.{name}")) for name in project.services}
    groups = _volume_groups(storages)
    services: dict[str, list[Object]] = {}
    for name in project.services:
        services[name] = _service_objects(project, name, storages, groups[name], sources.node, services, notes)
    claims = {key: claim for storage in storages.values() for key, claim in storage.claims.items()}
    _check_distinct({key: [claim] for key, claim in claims.items()}, notes)
    _check_distinct({f"services.{name}": objects for name, objects in services.items()}, notes)
    if refusals := list(dict.fromkeys(notes.refusals)):
        raise ManifestError(project.where, refusals[0] if len(refusals) == 1 else "\n  ".join(["", *refusals]))
    return ConvertedProject(
        list(claims.values()), services, list(_externals(project)), list(dict.fromkeys(notes.warnings))
    )


def _report_unsupported(project: Project, notes: Notes) -> None:
    used = {key: getattr(project, key) for key in ("services", "networks", "volumes", "secrets", "configs")}
    for path, rule in shapes.unsupported_keys(used, keys.FILE):
        (notes.refuse if rule.is_refused else notes.ignore)(path, rule.why)
    for name, network in project.networks.items():
        if network.get("external"):
            notes.warn(
                f"networks.{name}.external",
                "services of other projects on this network are reachable as SERVICE.PROJECT",
            )
    for name, service in project.services.items():
        for other, dependency in service["depends_on"].items():
            is_checked = other not in project.services or container.probes(project.services[other])
            if dependency["condition"] == "service_healthy" and not is_checked:
                why = (
                    f"{other} counts as healthy once it is running, because an image's own health check is not "
                    "run: add a healthcheck"
                )
                notes.warn(f"services.{name}.depends_on.{other}", why)


def _volume_groups(storages: Mapping[str, Storage]) -> dict[str, set[str]]:
    """Return for each service the services that must share its node because of shared claims, including itself."""
    groups = {name: {name} for name in storages}
    for name, storage in storages.items():
        for other, others in storages.items():
            if storage.claim_names & others.claim_names:
                joined = groups[name] | groups[other]
                groups |= dict.fromkeys(joined, joined)
    return groups


def _service_objects(
    project: Project,
    name: str,
    storages: Mapping[str, Storage],
    group: set[str],
    node: str,
    earlier: Mapping[str, list[Object]],
    all_notes: Notes,
) -> list[Object]:
    service, storage, notes = project.services[name], storages[name], all_notes.below(f"services.{name}")
    networking, own_labels = Networking(project, name, notes), labels(project.name, name)
    # One claim already pins its pods to one node. Only a group with several claims could be split across nodes.
    needs_affinity = len(group) > 1 and len({claim for each in group for claim in storages[each].claim_names}) > 1
    together = {_VOLUME_GROUP: label_value(f"{project.name}.{min(group)}")} if needs_affinity else {}
    is_bound = any(storages[each].host_paths and not _chooses_nodes(project.services[each]) for each in group)
    if storage.host_paths and not node and not _chooses_nodes(service):
        where = "is mounted from whichever node runs the pod: choose one with --bind-node"
        notes.warn("volumes", f"{', '.join(storage.host_paths)} {where}")
    main = container.container(project.name, name, service, notes)
    main |= filled(envFrom=storage.env_from, ports=networking.container_ports, volumeMounts=storage.mounts)
    spec = {
        "containers": [main],
        **filled(volumes=storage.volumes, nodeSelector={HOSTNAME_LABEL: node} if node and is_bound else None),
        **container.pod_fields(service, notes),
        **networking.pod_fields(),
        **workloads.placement(service, own_labels, together, notes),
    }
    restarting = [other for other, each in service["depends_on"].items() if each.get("restart") and other in earlier]
    inputs = [*storage.files, *(earlier[other][-1]["spec"]["template"] for other in restarting)]
    annotations = {
        **workloads.as_annotations("labels", service["labels"], notes),
        **workloads.as_annotations("annotations", service.get("annotations", {}), notes),
        **filled(**{_INPUTS_DIGEST: inputs and digest(inputs), FILL_FROM_IMAGE: ",".join(storage.filled_from_image)}),
    }
    metadata = filled(labels=own_labels | networking.pod_labels | together, annotations=annotations)
    workload = workloads.workload(project, name, {"metadata": metadata, "spec": spec}, notes)
    if storage.has_binds:
        workload["metadata"]["annotations"][BIND_NODE] = node or NO_NODE
    workload["metadata"] = filled(**workload["metadata"])
    return [*storage.files, *networking.objects, workload]


def _chooses_nodes(service: Object) -> bool:
    deploy = service.get("deploy", {})
    constraints = deploy.get("placement", {}).get("constraints", ())
    return deploy.get("mode") == "global" or any("node.role" not in each for each in constraints)


def _check_distinct(objects: Mapping[str, list[Object]], notes: Notes) -> None:
    owners: dict[tuple[str, str], str] = {}
    for key, generated in objects.items():
        for each in generated:
            kind, name = each["kind"], each["metadata"]["name"]
            if (kind, name) in owners:
                notes.refuse(
                    key, f"its {kind} would be named {name}, like that of {owners[kind, name]}: rename one of them"
                )
                break
            owners[kind, name] = key


def _externals(project: Project) -> Iterator[ExternalObject]:
    for name, volume in project.volumes.items():
        if volume.get("external"):
            yield ExternalObject(f"volumes.{name}", "PersistentVolumeClaim", claim_name(project, name))
    for section, kind, definitions in (
        ("secrets", "Secret", project.secrets),
        ("configs", "ConfigMap", project.configs),
    ):
        for name, each in definitions.items():
            if each.get("external"):
                yield ExternalObject(f"{section}.{name}", kind, external_name(name, each), each.get("name") or name)
