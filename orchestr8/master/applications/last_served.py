"""Find the version to which a failed release returns: the last one that served, even if it is restarting now. Pure."""

from __future__ import annotations

import copy

from orchestr8.api.encoding import codec
from orchestr8.api.well_known import HAS_SERVED
from orchestr8.api.workloads.replicas import ReplicaSet
from orchestr8.api.workloads.revision_list import Revision, revisions_among
from orchestr8.applications.objects import Document
from orchestr8.applications.rollback import keep_deploy_options
from orchestr8.store.view import View


def has_served(view: View, workload: Document) -> bool:
    """Return whether the workload wants pods, and has a version that has served."""
    status = workload.get("status", {})
    if workload["kind"] != "Deployment":
        return bool(status.get("numberAvailable") or status.get("ready"))
    is_available = status.get("availableReplicas")  # an earlier release marks no ReplicaSet
    return bool(workload["spec"]["replicas"] and (is_available or _last_served_revision(view, workload)))


def with_last_served_version(view: View, deployment: Document) -> Document:
    """Return the Deployment as it is, unless it has no available pod and an earlier revision was the last to serve."""
    revision = _last_served_revision(view, deployment)
    if revision is None or revision.is_current or deployment.get("status", {}).get("availableReplicas"):
        return deployment
    restored = copy.deepcopy(deployment)
    restored["spec"]["template"] = revision.template
    restored["metadata"]["annotations"] = revision.metadata["annotations"]
    keep_deploy_options(restored, deployment)
    return restored


def _last_served_revision(view: View, deployment: Document) -> Revision | None:
    sets = view.list(ReplicaSet, deployment["metadata"]["namespace"])
    served = (codec.to_builtins(each) for each in sets if HAS_SERVED in each.metadata.annotations)
    revisions = (each for each in revisions_among(deployment, served).values() if not each.outcome)
    return max(revisions, key=lambda each: each.number, default=None)
