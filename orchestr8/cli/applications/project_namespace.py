"""Choose the namespace of a Compose project."""

from __future__ import annotations

from orchestr8.applications.names import object_name
from orchestr8.cli.transport.cluster import Cluster

_REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"


def project_namespace(cluster: Cluster, project: str) -> str:
    """Return the namespace of -n, or the project's name. A user who has no access to that gets the context's."""
    name, context = object_name(project), cluster.access.namespace
    if cluster.explicit_namespace or context in ("default", name):
        return cluster.explicit_namespace or name
    wanted = {"verb": "list", "group": "apps", "resource": "deployments", "namespace": name}
    review = cluster.api.request("POST", _REVIEWS, {"spec": {"resourceAttributes": wanted}}).json()
    return name if review["status"].get("allowed") else context
