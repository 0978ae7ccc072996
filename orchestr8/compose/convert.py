"""Convert a Compose project to Kubernetes objects. Pure: the same project always produces the same objects."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from orchestr8.api.storage.volume import SELECTED_NODE
from orchestr8.api.well_known import HOSTNAME_LABEL
from orchestr8.compose import container, keys, shapes, workloads
from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.binds import BindTarget, chooses_nodes, plan_binds
from orchestr8.compose.cluster_inputs import ClusterInputs, completed_workload, with_image_volumes
from orchestr8.compose.file_versions import with_versioned_names
from orchestr8.compose.inputs_digest import INPUTS_DIGEST, DigestKey, inputs_digest, key_secrets
from orchestr8.compose.networking import Networking
from orchestr8.compose.objects import BIND_NODE, Notes, Object, filled, label_value, labels
from orchestr8.compose.pods import PodGroup, pod_groups
from orchestr8.compose.project import Project
from orchestr8.compose.storage import Storage, claim_name, external_name
from orchestr8.compose.templates import pod_template
from orchestr8.manifests.manifest_text import ManifestError

NO_NODE = "none"  # in BIND_NODE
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
    """The objects of a project, without a namespace.

    ``services`` has the objects of each pod's services under the name of its owner, with the workload last.
    ``bare_workloads`` lack what cluster_inputs.py adds, and the claims of directories on a node, like the workloads
    that earlier releases created.
    ``keys`` has the Secret with the key of inputs_digest.py, if one is needed.
    """

    claims: list[Object]
    services: dict[str, list[Object]]
    externals: list[ExternalObject]
    warnings: list[str]
    pods: dict[str, PodGroup]
    bare_workloads: dict[str, Object]
    keys: list[Object]

    @property
    def containers(self) -> dict[str, Object]:
        """Return each service's container."""
        specs = {
            group.members: self.services[owner][-1]["spec"]["template"]["spec"] for owner, group in self.pods.items()
        }
        return {
            name: each for names, spec in specs.items() for name, each in zip(names, spec["containers"], strict=True)
        }

    @property
    def objects(self) -> list[Object]:
        return [*self.claims, *self.keys, *(each for objects in self.services.values() for each in objects)]


def convert(project: Project, sources: BindSources, state: ClusterInputs | None = None) -> ConvertedProject:
    """Return the objects of a project. Raises ManifestError, which lists every unsupported key."""
    notes, state = Notes(), state or ClusterInputs()
    notes.warnings.extend(
        f"the variable {name} is not set, and defaults to an empty string" for name in project.unset_variables
    )
    _report_unsupported(project, notes)
    pods = pod_groups(project, notes)
    binds = plan_binds(project, sources, notes)
    plain = {source: each.without_host_claim() for source, each in binds.items()}
    storages, bare = _convert_pods(project, pods, sources, plain, state.digest_key, Notes(refusals=notes.refusals))
    storages, services = _convert_pods(
        with_image_volumes(project, storages, state), pods, sources, binds, state.digest_key, notes
    )
    for owner, objects in services.items():
        objects[-1] = completed_workload(project, pods[owner], objects[-1], bare[owner][-1], state)
    return ConvertedProject(
        claims=list(_claims(storages).values()),
        services=services,
        externals=list(_externals(project)),
        warnings=list(dict.fromkeys(notes.warnings)),
        pods=pods,
        bare_workloads={owner: objects[-1] for owner, objects in bare.items()},
        keys=key_secrets(project.name, (each for objects in services.values() for each in objects), state.digest_key),
    )


def _convert_pods(
    project: Project,
    pods: Mapping[str, PodGroup],
    sources: BindSources,
    binds: Mapping[str, BindTarget],
    key: DigestKey | None,
    notes: Notes,
) -> tuple[dict[str, Storage], dict[str, list[Object]]]:
    """Return the mounts of each service and the objects of each pod. Raises ManifestError."""
    storages = {
        name: Storage(project, name, sources, binds, notes.below(f"services.{name}"), shares_pod=name not in pods)
        for name in project.services
    }
    groups = _volume_groups(storages, pods.values())
    _keep_claims_with_directories(storages, groups)
    services: dict[str, list[Object]] = {}
    templates: dict[str, Object] = {}
    for owner, pod in pods.items():
        services[owner] = _pod_objects(project, pod, storages, groups[owner], sources, templates, key, notes)
        templates |= dict.fromkeys(pod.members, services[owner][-1]["spec"]["template"])
    _check_distinct({key: [claim] for key, claim in _claims(storages).items()}, notes)
    _check_distinct({f"services.{name}": objects for name, objects in services.items()}, notes)
    if refusals := list(dict.fromkeys(notes.refusals)):
        raise ManifestError(project.where, refusals[0] if len(refusals) == 1 else "\n  ".join(["", *refusals]))
    return storages, services


def _claims(storages: Mapping[str, Storage]) -> dict[str, Object]:
    return {key: claim for storage in storages.values() for key, claim in storage.claims.items()}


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


def _volume_groups(storages: Mapping[str, Storage], pods: Iterable[PodGroup]) -> dict[str, set[str]]:
    """Return for each service the services that must share its node because of shared claims, including itself."""
    groups = {name: set(pod.members) for pod in pods for name in pod.members}
    for name, storage in storages.items():
        for other, others in storages.items():
            if storage.claim_names & others.claim_names:
                joined = groups[name] | groups[other]
                groups |= dict.fromkeys(joined, joined)
    return groups


def _keep_claims_with_directories(storages: Mapping[str, Storage], groups: Mapping[str, set[str]]) -> None:
    """Otherwise a pod without the directory could take a shared claim to another node."""
    for name, storage in storages.items():
        nodes = (claim.node for other in sorted(groups[name]) for claim in storages[other].host_claims)
        if node := next(filter(None, nodes), ""):
            for claim in storage.claims.values():
                claim["metadata"]["annotations"].setdefault(SELECTED_NODE, node)


def _pod_objects(
    project: Project,
    pod: PodGroup,
    storages: Mapping[str, Storage],
    group: set[str],
    sources: BindSources,
    earlier: Mapping[str, Object],
    key: DigestKey | None,
    notes: Notes,
) -> list[Object]:
    """Return the objects of a pod's services. ``earlier`` has the pod templates of the services before them."""
    networkings = {name: Networking(project, name, pod.owner, notes.below(f"services.{name}")) for name in pod.members}
    template = pod_template(project, pod, storages, networkings, notes)
    # One claim already pins its pods to one node. Only a group with several claims could be split across nodes.
    claims = {claim for each in group for claim in storages[each].claim_names}
    needs_affinity = len(group) > len(pod.members) and len(claims) > 1
    together = {_VOLUME_GROUP: label_value(f"{project.name}.{min(group)}")} if needs_affinity else {}
    is_bound = any(storages[each].host_paths and not chooses_nodes(project.services[each]) for each in group)
    node = sources.node
    for name in pod.members:
        if storages[name].host_paths and not node and not chooses_nodes(project.services[name]):
            where = f"is mounted from whichever node runs the pod: choose one with {sources.node_option}"
            notes.warn(f"services.{name}.volumes", f"{', '.join(storages[name].host_paths)} {where}")
    owner_labels = labels(project.name, pod.owner)
    spec = {
        **template["spec"],
        **filled(nodeSelector={HOSTNAME_LABEL: node} if node and is_bound else None),
        **workloads.placement(
            project.services[pod.owner], owner_labels, together, notes.below(f"services.{pod.owner}")
        ),
    }
    for name in pod.members[1:]:
        if "placement" in project.services[name].get("deploy", {}):
            notes.ignore(f"services.{name}.deploy.placement", f"the service runs in the pod of {pod.owner}")
    files = [each for name in pod.members for each in storages[name].files]
    inputs = [*files, *(earlier[other] for other, dependency in pod.depends_on if dependency.get("restart"))]
    metadata = filled(
        labels=template["metadata"]["labels"] | together,
        annotations=template["metadata"]["annotations"] | filled(**{INPUTS_DIGEST: inputs_digest(inputs, key)}),
    )
    if key is not None:
        files, spec = with_versioned_names(files, spec, key)
    workload = workloads.workload(project, pod.members, {"metadata": metadata, "spec": spec}, notes)
    if any(storages[name].has_binds for name in pod.members):
        workload["metadata"]["annotations"][BIND_NODE] = node or NO_NODE
    workload["metadata"] = filled(**workload["metadata"])
    return [*files, *(each for networking in networkings.values() for each in networking.objects), workload]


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
