"""Select the objects of an application that is exported with its data, and detach them from its cluster. Pure."""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping, Sequence

from orchestr8.api.machinery import quantity
from orchestr8.api.pods import pod_security
from orchestr8.api.storage import volume as storage
from orchestr8.api.storage.growth import round_size
from orchestr8.api.storage.host_directory import HAS_FILES, HOST_DIRECTORY
from orchestr8.api.storage.trash_messages import UNDELETE, UNDELETE_APPROVAL
from orchestr8.api.well_known import CLONE_OF, HOST_APPROVALS, HOSTNAME_LABEL
from orchestr8.applications.boundary import APPLICATION, MEMBER_KINDS, Boundaries, Ref, Scope, outline_of
from orchestr8.applications.clone import DROPPED_ANNOTATIONS
from orchestr8.applications.clone_mounts import mounted_host_paths, remove_harmless_mounts
from orchestr8.applications.clone_selection import CopiedPart, routes_of, select_copied
from orchestr8.applications.clone_variables import pod_template
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.names import object_name
from orchestr8.applications.objects import Document, annotations_of, set_annotation
from orchestr8.applications.update import CLAIM
from orchestr8.applications.variables import ENV_FILES
from orchestr8.cli.exports.application_export import application_objects
from orchestr8.compose.coolify.generated import GENERATED_FOR, USED_VALUES, secret_name
from orchestr8.compose.objects import BIND_NODE
from orchestr8.manifests.export import built_in_kind

KINDS = (*MEMBER_KINDS, "Job", "PodDisruptionBudget")
STOPPED_BY_EXPORT = "orchestr8.io/stopped-by-export"  # on a workload: its earlier replicas, or "1" for a CronJob
IMPORTED_FROM = "orchestr8.io/imported-from"  # on each object of an import: the export's ID and the options
AWAITS_DUMP = "orchestr8.io/awaits-dump"  # on the claim of a database whose dump is not imported yet
_CLUSTER_CERTIFICATE = "orchestr8.io/ingress-ca"  # no browser trusts it for another cluster
_LOCAL_ANNOTATIONS = (
    *(*DROPPED_ANNOTATIONS, BIND_NODE, CLONE_OF, ENV_FILES, HAS_FILES, HOST_APPROVALS, HOST_DIRECTORY, UNDELETE),
    *(UNDELETE_APPROVAL, storage.OLD_CLASS, storage.SELECTED_NODE, STOPPED_BY_EXPORT, IMPORTED_FROM, AWAITS_DUMP),
)
_DEFAULT_ACCOUNT = Ref("ServiceAccount", "default")


def ref_of(document: Document) -> Ref:
    return Ref(document["kind"], document["metadata"]["name"])


def database_of(document: Document) -> str:
    """Return the name of the managed database that the object is part of, or ""."""
    return str((document["metadata"].get("labels") or {}).get(DATABASE_LABEL, ""))


def pod_specs(documents: Sequence[Document]) -> Iterator[Document]:
    return (template["spec"] for template in map(pod_template, documents) if template is not None)


def image_fields(documents: Sequence[Document]) -> Iterator[tuple[Document, str]]:
    """Yield each mapping that names an image, with the key of that name."""
    for pod in pod_specs(documents):
        yield from ((each, "image") for each in (*pod.get("initContainers", ()), *pod["containers"]))
        yield from ((each["image"], "reference") for each in pod.get("volumes", ()) if "image" in each)


def select_objects(name: str, manifests: Sequence[Document]) -> tuple[list[Document], list[str]]:
    """Return the application's objects, and warnings about what it needs but does not get.

    They include the objects without an owner that apply to it, such as an Ingress that restricts one of its paths.
    """
    own, warnings = application_objects(name, manifests)
    built_in = [each for each in manifests if built_in_kind(each) and ref_of(each) != _DEFAULT_ACCOUNT]
    boundaries = Boundaries(map(outline_of, built_in))
    chosen = {ref_of(each): each for each in own if ref_of(each) != _DEFAULT_ACCOUNT}
    for each in select_copied(built_in, CopiedPart(name), boundaries):
        if boundaries.owner_of(ref_of(each)) is None:
            chosen.setdefault(ref_of(each), each)
    generated = {Ref("Secret", secret_name(name, each)) for each in generated_variables(own)}
    chosen |= {ref_of(each): each for each in built_in if ref_of(each) in generated or _is_generated_for(each, name)}
    objects = []
    for ref, each in chosen.items():
        if reason := _reason_to_skip(each, chosen):
            warnings.append(f"skipped {ref}, because {reason}")
        elif _CLUSTER_CERTIFICATE not in annotations_of(each):
            objects.append(each)
    if any(ref_of(each) == _DEFAULT_ACCOUNT and each.get("imagePullSecrets") for each in manifests):
        warnings.append(f"skipped the pull secrets of {_DEFAULT_ACCOUNT}, because they serve the whole namespace")
    return objects, [*warnings, *_describe_outside_data(objects)]


def generated_variables(documents: Sequence[Document]) -> set[str]:
    """Return a template's variables on which its data depends. No pod may refer to their Secrets, but releases do."""
    return {name for each in documents for name in annotations_of(each).get(USED_VALUES, "").split(",") if name}


def shared_claims(name: str, manifests: Sequence[Document]) -> Iterator[str]:
    """Describe each exported claim that may also have a neighbour's data."""
    boundary = Boundaries(outline_of(each) for each in manifests if built_in_kind(each)).of(Scope(APPLICATION, name))
    for ref, part in sorted(boundary.shared.items()):
        if ref.kind == CLAIM and ref not in boundary.borrowed:
            yield f"{part.name} is also used by {', '.join(map(str, part.users))}"


def detach(manifest: Document, least_bytes: Mapping[str, int]) -> Document:
    """Return the object without this cluster's nodes and volumes. Claims get at least their size in ``least_bytes``."""
    result = copy.deepcopy(manifest)
    kind, metadata, spec = result["kind"], result["metadata"], result.get("spec", {})
    if kind == "Namespace":
        labels = {key: text for key, text in metadata.get("labels", {}).items() if key.startswith(pod_security.PREFIX)}
        return result | {"metadata": {"name": metadata["name"], **({"labels": labels} if labels else {})}}
    if (before := annotations_of(result).get(STOPPED_BY_EXPORT, "")).isdecimal():
        spec |= {"suspend": False} if kind == "CronJob" else {"replicas": spec.get("replicas") or int(before)}
    for key in (each for each in annotations_of(result) if each.startswith(_LOCAL_ANNOTATIONS)):
        set_annotation(result, key, "")
    if kind == "Deployment" and database_of(result):
        spec["replicas"] = 1
    elif kind == CLAIM:
        _detach_claim(spec, least_bytes.get(metadata["name"], 0))
    elif kind == "Service":
        for field in ("externalIPs", "healthCheckNodePort", "loadBalancerIP", "ipFamilies", "ipFamilyPolicy"):
            spec.pop(field, None)
        for port in spec.get("ports", ()):
            port.pop("nodePort", None)
    for pod in pod_specs([result]):
        _detach_pod(pod)
    return result


def size_for(data_bytes: int) -> int:
    return round_size(data_bytes + data_bytes // 4)


def outside_volumes(pod: Document) -> list[str]:
    """Return the paths of the node and of NFS servers that the pod mounts, except for harmless ones."""
    remove_harmless_mounts(pod := copy.deepcopy(pod), ())
    shares = (each["nfs"] for each in pod.get("volumes", ()) if "nfs" in each)
    return [*mounted_host_paths(pod), *(f"{each['server']}:{each['path']}" for each in shares)]


def _is_generated_for(document: Document, name: str) -> bool:
    project = (document["metadata"].get("labels") or {}).get(GENERATED_FOR)
    return project is not None and object_name(project) == name


def _reason_to_skip(document: Document, chosen: Mapping[Ref, Document]) -> str:
    kind, spec = built_in_kind(document), document.get("spec", {})
    if kind not in (*KINDS, "Namespace"):
        return "it is not part of an application: `orchestr8 export FILE` writes every kind"
    if kind in ("NetworkPolicy", "PodDisruptionBudget") and not (spec.get("podSelector") or spec.get("selector")):
        return "it applies to the whole namespace"
    routed = {Ref("Service", service) for _, service in routes_of(document)} if kind == "Ingress" else set()
    return "it leads to other applications" if routed and routed.isdisjoint(chosen) else ""


def _describe_outside_data(objects: Sequence[Document]) -> Iterator[str]:
    for each in objects:
        for paths in filter(None, map(outside_volumes, pod_specs([each]))):
            yield f"{ref_of(each)} mounts {', '.join(paths)}, whose files are not exported"


def _detach_claim(spec: Document, least_bytes: int) -> None:
    """The claim gets the other cluster's default class."""
    for field in ("volumeName", "selector", "dataSource", "dataSourceRef", "volumeAttributesClassName"):
        spec.pop(field, None)
    spec.pop("storageClassName", None)
    requests = spec["resources"]["requests"]
    if least_bytes > quantity.memory_bytes(requests["storage"]):
        requests["storage"] = quantity.format_bytes(least_bytes)


def _detach_pod(pod: Document) -> None:
    """A host path that no container mounts accompanies the claim of a host directory, which becomes a volume."""
    pod.pop("nodeName", None)
    pod.get("nodeSelector", {}).pop(HOSTNAME_LABEL, None)
    if not pod.get("nodeSelector"):
        pod.pop("nodeSelector", None)
    containers = (*pod.get("initContainers", ()), *pod["containers"])
    mounted = {mount["name"] for each in containers for mount in each.get("volumeMounts", ())}
    if "volumes" in pod:
        pod["volumes"] = [each for each in pod["volumes"] if "hostPath" not in each or each["name"] in mounted]
