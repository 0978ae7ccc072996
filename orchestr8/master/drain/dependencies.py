"""Find the pods whose removal can make a namespace's sites fail. Pure.

The cluster does not know which pod calls which, so every site is assumed to depend on every Service of its namespace.
"""

from __future__ import annotations

from orchestr8.api.machinery import selectors
from orchestr8.api.meta import controller_of
from orchestr8.api.network.service import Service
from orchestr8.api.pods.pod import Pod
from orchestr8.store.view import View


def ready_pods(view: View, namespace: str, name: str) -> list[Pod]:
    """Return the Service's ready pods, except those that are terminating or have finished."""
    service = view.get(Service, namespace, name)
    if service is None or not service.spec.selector:
        return []
    pods = view.matching(Pod, namespace, selectors.from_labels(service.spec.selector))
    return [pod for pod in pods if pod.is_ready and pod.metadata.deletion_timestamp is None and not pod.has_finished]


def interrupted_services(view: View, pod: Pod) -> set[str]:
    """Return the pod's Services that have no ready pod on another node. Ignore a pod that nothing would replace."""
    meta = pod.metadata
    if not pod.is_ready or meta.deletion_timestamp is not None or controller_of(pod) is None:
        return set()
    return {
        name
        for name in (each.metadata.name for each in view.services_selecting(meta.namespace, meta.labels))
        if all(each.spec.node_name == pod.spec.node_name for each in ready_pods(view, meta.namespace, name))
    }
