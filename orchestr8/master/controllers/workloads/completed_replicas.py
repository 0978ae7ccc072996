"""Keep track of the replicas that have finished, in a set whose template requests restartPolicy OnFailure. Pure.

Kubernetes allows only Always in a ReplicaSet's template, so the request is an annotation. A pod that succeeds without
being deleted then keeps its place as a replica. Its name is recorded on the set, so that it does not run again after
the pod is deleted. A drained or evicted pod is replaced as usual, which distinguishes such a set from a Job.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from orchestr8.api.meta import Object
from orchestr8.api.pods.pod import Pod, PodTemplateSpec
from orchestr8.api.well_known import COMPLETED_PODS, RESTART_POLICY

_ON_FAILURE = "OnFailure"


def may_complete(template: PodTemplateSpec) -> bool:
    return template.metadata.annotations.get(RESTART_POLICY) == _ON_FAILURE


def with_restart_policy(template: PodTemplateSpec) -> PodTemplateSpec:
    """Return the template with the restart policy that its annotation requests."""
    if not may_complete(template):
        return template
    return msgspec.structs.replace(template, spec=msgspec.structs.replace(template.spec, restart_policy=_ON_FAILURE))


def recorded_names(replica_set: Object) -> list[str]:
    """Return the names of the completed pods, which may no longer exist."""
    return [name for name in replica_set.metadata.annotations.get(COMPLETED_PODS, "").split(",") if name]


def completed_pods(pods: Sequence[Pod]) -> list[Pod]:
    """Return the pods that succeeded by themselves. A server may also exit with code 0 when its pod is deleted."""
    return [pod for pod in pods if pod.status.phase == "Succeeded" and pod.metadata.deletion_timestamp is None]
