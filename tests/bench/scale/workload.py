"""The sizes of the simulated clusters, and the objects that fill them. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from tests.bench import objects
from tests.bench.scale import reports

_SERVICES_PER_NAMESPACE = 100
# Both systems get orchestr8's delay. Kubernetes' own would add five minutes to the loss of a node.
_TOLERATION = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
_POD_FIELDS = {
    "nodeSelector": {reports.LABEL: "yes"},
    "terminationGracePeriodSeconds": 30,
    "tolerations": [{**_TOLERATION, "tolerationSeconds": 3}],
}


@dataclass(frozen=True)
class Size:
    """Each Service has a Deployment. The first has ``rollout`` of the pods, and the others share the rest."""

    nodes: int
    pods: int
    services: int
    masters: int = 1
    memory_target_mb: float | None = None
    idle_target_percent: float | None = None
    rollout: int = 1_000
    seconds: int = 60  # of the period with new pods
    idle_seconds: int = 60

    def replicas(self, number):
        each, rest = divmod(self.pods - self.rollout, self.services - 1)
        return each + (number <= rest) if number else self.rollout


def namespace(number):
    return f"team-{number // _SERVICES_PER_NAMESPACE}"


def path(resource, number):
    group = "/apis/apps/v1" if resource == "deployments" else "/api/v1"
    return f"{group}/namespaces/{namespace(number)}/{resource}"


def service(number):
    spec = {"selector": {"app": f"app-{number}"}, "ports": [{"port": 80}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": f"app-{number}"}, "spec": spec}


def deployment(number, replicas):
    return objects.deployment(f"app-{number}", replicas, **_POD_FIELDS)


def timed_pod(name, number):
    """Return a pod that joins an existing Service, so that its start changes an EndpointSlice on every node."""
    pod = objects.pod(name)
    pod["metadata"]["labels"] = {"app": f"app-{number}", "timed": "yes"}
    pod["spec"] |= _POD_FIELDS
    return pod
