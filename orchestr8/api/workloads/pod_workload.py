"""Name a pod's workload from the pod alone, for nodes, which do not know ReplicaSets. Pure."""

from __future__ import annotations

from orchestr8.api.meta import controller_of
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import POD_TEMPLATE_HASH


def workload_of(pod: Pod) -> str:
    """Return the pod's Deployment, or else its controller, as ``Kind/name``. Return "" if it has none."""
    owner = controller_of(pod)
    if owner is None:
        return ""
    suffix = f"-{pod.metadata.labels.get(POD_TEMPLATE_HASH)}"
    if owner.kind == "ReplicaSet" and owner.name.endswith(suffix):
        return f"Deployment/{owner.name.removesuffix(suffix)}"
    return f"{owner.kind}/{owner.name}"


def workload_key(namespace_uid: str, workload: str) -> str:
    """Return a key that is unique in the cluster. A namespace that is created again does not inherit the old keys."""
    return f"{namespace_uid}/{workload}"
