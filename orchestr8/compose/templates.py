"""Assemble the pod template of a group of services from their containers, mounts and networks. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence

from orchestr8.api.pods.confinement import is_namespaced_sysctl
from orchestr8.api.well_known import DOCKER_OPTIONS, FILL_FROM_IMAGE
from orchestr8.applications.names import object_name
from orchestr8.compose import container, workloads
from orchestr8.compose.coolify.references import with_secret_references, with_secrets_in_variables
from orchestr8.compose.hidden_values import HiddenValues, visible_labels, with_hidden_check
from orchestr8.compose.networking import Networking
from orchestr8.compose.objects import SHARED_BY, Notes, Object, filled, labels
from orchestr8.compose.pods import PodGroup
from orchestr8.compose.project import Project
from orchestr8.compose.storage import Storage

_CONDITIONS = {
    "service_started": "started",
    "service_healthy": "healthy",
    "service_completed_successfully": "completed",
}


def pod_template(
    project: Project,
    group: PodGroup,
    storages: Mapping[str, Storage],
    networkings: Mapping[str, Networking],
    all_notes: Notes,
) -> Object:
    """Return the template without the fields that decide on which node it runs."""
    spec: Object = {}
    pod_labels, annotations, options = labels(project.name, group.owner), dict[str, str](), {}
    for name in group.members:
        service, storage, notes = project.services[name], storages[name], all_notes.below(f"services.{name}")
        service = with_secrets_in_variables(project, service, notes) if project.template else service
        service = with_hidden_check(service)
        hidden = HiddenValues(name, service, project.template.secrets if project.template else ())
        main = hidden.hide(container.container(project.name, name, service, notes))
        storage.add_secret(hidden.secret_name, hidden.data)
        main = with_secret_references(project, main) if project.template else main
        main |= filled(envFrom=storage.env_from, ports=networkings[name].container_ports, volumeMounts=storage.mounts)
        own = {
            "containers": [main],
            **filled(volumes=storage.volumes),
            **container.pod_fields(service, notes),
            **networkings[name].pod_fields(),
        }
        spec = _combined(spec, own)
        pod_labels |= networkings[name].pod_labels
        annotations |= workloads.as_annotations("labels", visible_labels(service, "labels"), notes)
        annotations |= workloads.as_annotations("annotations", service.get("annotations", {}), notes)
        shared = _shared_pod_options(project, group, name) if len(group.members) > 1 else {}
        options[main["name"]] = filled(**container.named_ids(service), devices=storage.devices, **shared)
    if directories := {each.name: each.path for name in group.members for each in storages[name].host_claims}:
        # No container mounts these. They put the pod under the rules for hostPath volumes, which the claims require,
        # and come last, so that a lost directory fails its claim before it could be created again.
        spec["volumes"] = [
            *spec["volumes"],
            *({"name": object_name(name, "on-node"), "hostPath": {"path": path}} for name, path in directories.items()),
        ]
    _reconcile_namespaces(project, group, spec, all_notes.below(f"services.{group.members[-1]}"))
    filled_volumes = [each for name in group.members for each in storages[name].filled_from_image]
    options = filled(**options)
    annotations |= filled(
        **{
            FILL_FROM_IMAGE: ",".join(filled_volumes),
            DOCKER_OPTIONS: json.dumps(options, sort_keys=True) if options else "",
            SHARED_BY: ",".join(group.members) if len(group.members) > 1 else "",
        }
    )
    return {"metadata": {"labels": pod_labels, "annotations": annotations}, "spec": spec}


def _shared_pod_options(project: Project, group: PodGroup, name: str) -> Object:
    """Return the options that keep a service's start order and restart policy in a pod with other services."""
    after = {
        object_name(other): _CONDITIONS[dependency["condition"]]
        for other, dependency in project.services[name]["depends_on"].items()
        if other in group.members
    }
    policy = workloads.restart_policy(project, name)
    return {"after": after, "restartPolicy": "" if policy == "Always" else policy}


def _combined(first: Object, second: Object) -> Object:
    """Merge the pod fields of two services. Lists are joined, the larger number wins, and otherwise the first value."""
    both: Object = {}
    for key in first.keys() & second.keys():
        one, other = first[key], second[key]
        if isinstance(one, dict):
            both[key] = _combined(one, other)
        elif isinstance(one, list):
            both[key] = [*one, *(each for each in other if each not in one)]
        else:
            both[key] = max(one, other) if isinstance(one, int) else one
    return first | second | both


def _reconcile_namespaces(project: Project, group: PodGroup, spec: Object, notes: Notes) -> None:
    """Resolve the settings of one service that contradict the namespaces of the whole pod."""
    if spec.get("hostPID"):
        spec.pop("shareProcessNamespace", None)
    if spec.get("hostNetwork"):
        modes = [project.services[name].get("network_mode", "") for name in group.members]
        if any(mode != "host" and not mode.startswith("service:") for mode in modes):
            notes.refuse("network_mode", "services that share a pod must all use the host's network, or none of them")
    context = spec.get("securityContext", {})
    if sysctls := context.pop("sysctls", None):
        context |= filled(sysctls=_allowed_sysctls(sysctls, spec, notes))
        if not context:
            del spec["securityContext"]


def _allowed_sysctls(sysctls: Sequence[Object], spec: Object, notes: Notes) -> list[Object]:
    allowed: dict[str, Object] = {}
    for each in sysctls:
        name = each["name"]
        if not is_namespaced_sysctl(name, host_network="hostNetwork" in spec, host_ipc="hostIPC" in spec):
            notes.ignore(f"sysctls.{name}", "it would change the whole node: set it in the node's /etc/sysctl.d")
        elif allowed.setdefault(name, each) != each:
            notes.refuse(f"sysctls.{name}", "services that share a pod set different values")
    return list(allowed.values())
