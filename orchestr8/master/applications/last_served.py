"""Find the version to which a failed release returns: the last one that served, even if it is restarting now."""

from __future__ import annotations

from contextlib import suppress

from orchestr8.api.encoding import codec
from orchestr8.api.meta import with_metadata
from orchestr8.api.patch import MERGE_PATCH
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.well_known import HAS_SERVED
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import Job
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.revision_list import Revision, revisions_among
from orchestr8.applications.rollback import keep_deploy_options
from orchestr8.master.apiserver.object_client import RequestRejected
from orchestr8.master.applications.pods import Workload
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.applications.typed import as_type, with_spec
from orchestr8.store.view import View


def has_served(view: View, workload: Workload) -> bool:
    """Return whether the workload wants pods, and has a version that has served."""
    if isinstance(workload, Job):
        return bool(workload.status.ready)
    if isinstance(workload, DaemonSet):
        return bool(workload.status.number_available)
    is_available = workload.status.available_replicas  # an earlier release marks no ReplicaSet
    return bool(workload.spec.replicas and (is_available or _last_served_revision(view, workload)))


def with_last_served_version(view: View, deployment: Deployment) -> Deployment:
    """Return the Deployment as it is, unless it has no available pod and an earlier revision was the last to serve."""
    revision = _last_served_revision(view, deployment)
    if revision is None or revision.is_current or deployment.status.available_replicas:
        return deployment
    earlier = with_spec(deployment, template=as_type(PodTemplateSpec, revision.template))
    restored = codec.to_builtins(with_metadata(earlier, annotations=revision.metadata["annotations"]))
    keep_deploy_options(restored, codec.to_builtins(deployment))
    return as_type(Deployment, restored)


async def mark_revision(api: RequesterApi, deployment: Deployment, annotation: str, suffix: str = "") -> None:
    """Annotate the ReplicaSet that has this pod template with its revision number, if the requester may do so."""
    labels = deployment.spec.selector.match_labels if deployment.spec.selector else {}
    with suppress(RequestRejected):
        sets = await api.list_objects("ReplicaSet", labelSelector=",".join(map("=".join, labels.items())))
        for each in revisions_among(codec.to_builtins(deployment), sets).values():
            if as_type(PodTemplateSpec, each.template) == deployment.spec.template:
                mark = {"metadata": {"annotations": {annotation: f"{each.number}{suffix}"}}}
                await api.client.request("PATCH", api.target("ReplicaSet", each.metadata["name"]), mark, MERGE_PATCH)


def _last_served_revision(view: View, deployment: Deployment) -> Revision | None:
    sets = view.list(ReplicaSet, deployment.metadata.namespace)
    served = (codec.to_builtins(each) for each in sets if HAS_SERVED in each.metadata.annotations)
    revisions = (each for each in revisions_among(codec.to_builtins(deployment), served).values() if not each.outcome)
    return max(revisions, key=lambda each: each.number, default=None)
