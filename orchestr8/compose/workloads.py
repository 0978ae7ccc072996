"""Convert a service's replicas, placement, restart policy and update strategy. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

from orchestr8.api.validation import syntax
from orchestr8.api.well_known import ARCHITECTURE_LABEL, HOSTNAME_LABEL, OS_LABEL
from orchestr8.applications.names import digest, object_name
from orchestr8.compose.hidden_values import visible_labels
from orchestr8.compose.objects import SPEC_DIGEST, Notes, Object, filled, labels, new_object
from orchestr8.compose.project import Project, Service

UNREAD_ROUTES = "no proxy reads routes from labels: create an Ingress"
_CONSTRAINT = re.compile(r"\s*([\w./-]+)\s*(==|!=)\s*(.*?)\s*")
_NODE_FIELDS = {"node.hostname": HOSTNAME_LABEL, "node.platform.os": OS_LABEL, "node.platform.arch": ARCHITECTURE_LABEL}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_NODE_LABELS = "node.labels."
_SWARM_KEYS = {"mode", "placement", "update_config", "rollback_config", "restart_policy", "labels"}
_NO_LIMIT = 2**31 - 1


def _restart(service: Service) -> tuple[str, int | None]:
    """Return the restart condition (``no``, ``on-failure``, ``always`` or "" if unset) and the maximum attempts."""
    policy = service.get("deploy", {}).get("restart_policy", {})
    written, _, attempts = service.get("restart", "").partition(":")
    condition = policy.get("condition", written)
    condition = {"none": "no", "any": "always", "unless-stopped": "always"}.get(condition, condition)
    return condition, policy.get("max_attempts") or (int(attempts) if attempts else None)


def kind_of(project: Project, name: str) -> str:
    """Return the kind of a service's workload.

    Most servers have no restart policy, or ``on-failure``, and must still come back after a drain. A service therefore
    becomes a Job only if it is clearly meant to finish.
    """
    service = project.services[name]
    mode = service.get("deploy", {}).get("mode")
    if mode == "global":
        return "DaemonSet"
    is_awaited = any(
        other["depends_on"].get(name, {}).get("condition") == "service_completed_successfully"
        for other in project.all_services.values()
    )
    return "Job" if is_awaited or mode == "replicated-job" or _restart(service)[0] == "no" else "Deployment"


def is_for_swarm(service: Service) -> bool:
    """Return whether a service has keys that only a stack file has reason to set."""
    return not _SWARM_KEYS.isdisjoint(service.get("deploy", {}))


def restart_policy(project: Project, name: str) -> str:
    """Return when a service's container is restarted: Always, OnFailure or Never."""
    service, kind = project.services[name], kind_of(project, name)
    condition = _restart(service)[0]
    if kind == "Job":
        return "OnFailure" if condition in ("on-failure", "always") else "Never"
    # Swarm and Coolify restart a service whenever it exits, unless it has a policy of its own.
    condition = condition or ("always" if is_for_swarm(service) or project.template is not None else "")
    return "Always" if kind == "DaemonSet" or condition == "always" else "OnFailure"


def replicas_of(service: Service) -> int:
    return int(service.get("deploy", {}).get("replicas", service.get("scale", 1)))


def workload(project: Project, members: Sequence[str], template: Object, all_notes: Notes) -> Object:
    """Return the workload for a pod. Its first service decides on the replicas and the update strategy."""
    name, *others = members
    service, kind, own_labels = project.services[name], kind_of(project, name), labels(project.name, name)
    notes, deploy, replicas = all_notes.below(f"services.{name}"), service.get("deploy", {}), replicas_of(service)
    for other in others:
        if kind == "Job" and kind_of(project, other) != "Job":
            kind = "Deployment"
        if replicas_of(project.services[other]) != replicas:
            all_notes.refuse(
                f"services.{other}", f"it shares the pod of {name}, so it needs the same number of replicas"
            )
    condition, attempts = _restart(service)
    if deploy.get("mode") == "global-job":
        notes.refuse("deploy.mode", "no workload kind runs once on every node")
    if kind == "Job":
        may_repeat = condition in ("on-failure", "always")
        spec = {
            "completions": replicas,
            "parallelism": replicas,
            "backoffLimit": (attempts or _NO_LIMIT) if may_repeat else 0,
            "template": template
            | {"spec": template["spec"] | {"restartPolicy": "OnFailure" if may_repeat else "Never"}},
        }
    else:
        key = "deploy.restart_policy" if "restart_policy" in deploy else "restart"
        if kind == "DaemonSet" and condition in ("no", "on-failure"):
            notes.warn(key, "a global service is restarted whenever it exits, even after a success")
        elif attempts:
            notes.warn(key, "the number of restarts is not limited")
        spec = {
            "selector": {"matchLabels": own_labels},
            "template": template,
            **_update_strategy(kind, deploy, replicas),
        }
    result = new_object(kind, object_name(name), own_labels, spec=spec)
    own = {SPEC_DIGEST: digest(spec)} if kind == "Job" else {}
    written = visible_labels(service, "deploy.labels")
    result["metadata"]["annotations"] = as_annotations("deploy.labels", written, notes) | own
    return result


def _update_strategy(kind: str, deploy: Object, replicas: int) -> Object:
    """Return the update strategy. As in Docker, the old pod stops first unless ``order`` says otherwise."""
    config = deploy.get("update_config", {})
    at_once, starts_first = config.get("parallelism", 1) or "100%", config.get("order") == "start-first"
    steps = {"maxSurge": at_once if starts_first else 0, "maxUnavailable": 0 if starts_first else at_once}
    rolling = {"type": "RollingUpdate", "rollingUpdate": steps}
    if kind == "DaemonSet":
        return filled(updateStrategy=rolling, minReadySeconds=config.get("delay"))
    # Only Recreate waits until the old pod has terminated and released its files.
    strategy = rolling if starts_first or replicas > 1 else {"type": "Recreate"}
    return filled(replicas=replicas, strategy=strategy, minReadySeconds=config.get("delay"))


def as_annotations(key: str, written: dict[str, str | None], notes: Notes) -> dict[str, str]:
    """Convert Docker labels to annotations, which accept any value."""
    if any(name.startswith(("traefik.", "caddy")) for name in written):
        notes.warn(key, UNREAD_ROUTES)
    if invalid := [name for name in written if syntax.qualified_name(name)]:
        notes.ignore(
            key, f"{', '.join(invalid)}: too long for an annotation name, or contains punctuation other than . _ -"
        )
    return {name: value or "" for name, value in written.items() if name not in invalid}


def placement(service: Service, own_labels: dict[str, str], together: dict[str, str], notes: Notes) -> Object:
    """Return the pod's scheduling fields. ``together`` has the labels of pods that must share one node."""
    written = service.get("deploy", {}).get("placement", {})
    required = [each for constraint in written.get("constraints", ()) if (each := _requirement(constraint, notes))]
    if platform := service.get("platform"):
        for label, value in zip((OS_LABEL, ARCHITECTURE_LABEL), platform.lower().split("/"), strict=False):
            label = label if "/" in platform or value in ("linux", "windows") else ARCHITECTURE_LABEL
            required.append({"key": label, "operator": "In", "values": [_ARCHITECTURES.get(value, value)]})
    if (max_per_node := written.get("max_replicas_per_node", 0)) > 1:
        notes.refuse(
            "deploy.placement.max_replicas_per_node", "the value must be 1; use `preferences` to spread replicas evenly"
        )
    on_nodes = {"nodeSelectorTerms": [{"matchExpressions": required}]}
    rules = {
        "nodeAffinity": on_nodes if required else None,
        "podAffinity": [_same_node(together)] if together else None,
        "podAntiAffinity": [_same_node(own_labels)] if max_per_node == 1 else None,
    }
    spread = {"maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": own_labels}}
    spread_over = [_node_label(each["spread"]) for each in written.get("preferences", ())]
    if None in spread_over:
        notes.ignore("deploy.placement.preferences", "replicas are spread only over node.labels and node.hostname")
    return filled(
        affinity={key: {"requiredDuringSchedulingIgnoredDuringExecution": rule} for key, rule in rules.items() if rule},
        topologySpreadConstraints=[spread | {"topologyKey": label} for label in spread_over if label],
    )


def with_preferred_neighbours(affinity: Object, pod_labels: dict[str, str]) -> Object:
    """Return the affinity with a preference for the nodes that run pods with these labels."""
    preferred = [{"weight": 100, "podAffinityTerm": _same_node(pod_labels)}]
    rules = affinity.get("podAffinity", {}) | {"preferredDuringSchedulingIgnoredDuringExecution": preferred}
    return affinity | {"podAffinity": rules}


def _same_node(pod_labels: dict[str, str]) -> Object:
    return {"labelSelector": {"matchLabels": pod_labels}, "topologyKey": HOSTNAME_LABEL}


def _node_label(field: str) -> str | None:
    return field.removeprefix(_NODE_LABELS) if field.startswith(_NODE_LABELS) else _NODE_FIELDS.get(field.lower())


def _requirement(constraint: str, notes: Notes) -> Object | None:
    key, match = "deploy.placement.constraints", _CONSTRAINT.fullmatch(constraint)
    if match and match[1].lower() == "node.role":
        notes.ignore(
            key, f"{constraint}: every node can run pods; label the nodes you want and use node.labels.NAME == VALUE"
        )
        return None
    if not match or not (label := _node_label(match[1])):
        notes.refuse(key, f"{constraint}: use node.labels.NAME, {', '.join(_NODE_FIELDS)}, followed by == or !=")
        return None
    value = _ARCHITECTURES.get(match[3], match[3]) if label == ARCHITECTURE_LABEL else match[3]
    return {"key": label, "operator": "In" if match[2] == "==" else "NotIn", "values": [value]}
