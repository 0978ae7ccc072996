"""Keep an edit and a cordon or taint from stopping an application or database whose volume ties it to one node.

Operations ask the scheduler before they stop a pod (whatif/restarts.py), but a direct edit is not an operation. Only
applications and databases are guarded, so other manifests behave as in Kubernetes.
"""

from __future__ import annotations

from collections.abc import Iterable
from shlex import quote

from orchestr8.api.cluster.node import Node, Taint
from orchestr8.api.network.request_holds import held_services
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.pods.matching import repelling_taints, tolerates
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import UNSCHEDULABLE_TAINT
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.errors import Conflict
from orchestr8.master.controllers.workloads.revisions import current_replica_set
from orchestr8.master.state.object_state import is_active, pods_of
from orchestr8.master.volume_rules.pod_volumes import is_pinned
from orchestr8.store.view import View


def check_pod_can_return(view: View, deployment: Deployment) -> None:
    """Raise Conflict if the edited Deployment would stop a serving pod whose only node would not take the next one."""
    name, namespace = deployment.metadata.name, deployment.metadata.namespace
    for pod in _outdated_pods(view, deployment):
        node = view.get(Node, "", pod.spec.node_name or "")
        if node is not None and (taint := _find_obstacle(view, deployment, node, repelling_taints(node))):
            state, remedy = "tainted", f"taint node {node.metadata.name} {taint.key}-"
            if taint.key == UNSCHEDULABLE_TAINT:
                state, remedy = "cordoned", f"uncordon {node.metadata.name}"
            raise Conflict(
                f"deployment/{name} was not changed, because its pod would stop and could not start again: its volume "
                f"is on a {state} node. First run `orchestr8 {remedy}`, or accept an outage "
                f"with `orchestr8 scale deployment/{quote(name)} -n {namespace} --replicas 0`"
            )


def check_no_restart(view: View, old: Node, node: Node) -> None:
    """Raise Conflict if a new cordon or taint would keep a restarting pod from returning to the node."""
    held = held_services(view.list(EndpointSlice))  # a hold expires, so a pod that never returns blocks nothing
    added = repelling_taints(node) - repelling_taints(old)
    for each in (each for each in view.list(Deployment) if _find_obstacle(view, each, node, added)):
        is_scheduled = any(is_active(pod) and pod.spec.node_name for pod in pods_of(view, each))
        is_awaited = (each.metadata.namespace, each.metadata.name) in held and not is_scheduled
        if is_awaited or _outdated_pods(view, each):
            name = node.metadata.name
            raise Conflict(
                f"node/{name} was not changed, because a pod whose volume is only there is restarting, and could not "
                f"return. Try again in a few seconds, or stop the node's pods with `orchestr8 drain {quote(name)}`"
            )


def checked_objects(view: View, old: object, new: object) -> list[Node] | list[Deployment]:
    """Return what must not change before the write, or an edit and a cordon could both pass their checks."""
    if isinstance(old, Node) and isinstance(new, Node) and (added := repelling_taints(new) - repelling_taints(old)):
        return [each for each in view.list(Deployment) if _find_obstacle(view, each, new, added)]
    if isinstance(old, Deployment) and isinstance(new, Deployment) and old.spec != new.spec and _is_guarded(new):
        return [node for pod in _outdated_pods(view, new) if (node := view.get(Node, "", pod.spec.node_name or ""))]
    return []


def _is_guarded(deployment: Deployment) -> bool:
    is_own = not deployment.metadata.labels.keys().isdisjoint((APPLICATION_LABEL, PROJECT_LABEL, DATABASE_LABEL))
    return is_own and deployment.spec.strategy is not None and deployment.spec.strategy.type == "Recreate"


def _find_obstacle(view: View, deployment: Deployment, node: Node, taints: Iterable[Taint]) -> Taint | None:
    """Return one of the node's taints that would leave a guarded Deployment without a new pod."""
    spec, template = deployment.spec, deployment.spec.template.spec
    if not _is_guarded(deployment) or not spec.replicas or template.node_name:
        return None
    taint = min((each for each in taints if not tolerates(template.tolerations, each)), key=str, default=None)
    return taint if taint and is_pinned(view, Pod(metadata=deployment.metadata, spec=template), [node]) else None


def _outdated_pods(view: View, deployment: Deployment) -> list[Pod]:
    """Return the serving pods that the Deployment's controller is about to stop."""
    if deployment.spec.paused:
        return []
    sets = [each for each in view.owned_by(deployment.metadata) if isinstance(each, ReplicaSet)]
    current = current_replica_set(deployment, sets)
    pods = (pod for each in sets if each is not current for pod in pods_of(view, each))
    return [pod for pod in pods if is_active(pod) and pod.is_ready]
