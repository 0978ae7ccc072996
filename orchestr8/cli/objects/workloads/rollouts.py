"""Rollout status of workloads: progress, blocking pod problems and revisions.

The rules are those of ``kubectl rollout status``.
"""

from __future__ import annotations

import shlex
from typing import Any
from urllib.parse import quote

from orchestr8.api.machinery.conditions import document_is_ready
from orchestr8.api.pods.closed_port import describe_wait
from orchestr8.api.well_known import DEPLOYMENT_REVISION, POD_TEMPLATE_HASH
from orchestr8.api.workloads.revision_list import (
    Revision,
    check_claims,
    is_owned_by,
    revision_by_number,
    revisions_among,
    revisions_resource,
)
from orchestr8.applications.names import PROJECT_LABEL
from orchestr8.cli.output import printing
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.client.resources import with_query
from orchestr8.compose.file_versions import rollback_warnings
from orchestr8.errors import Forbidden, NotFound, Orchestr8Error

KINDS = ("Deployment", "StatefulSet", "DaemonSet")

Document = dict[str, Any]
_CHECK_SECONDS = 2.0
_PERSISTENT_SECONDS = 15.0  # long enough for the node to have retried
_MAX_DIAGNOSED_PODS = 3  # limit on the unready pods to diagnose


def rollout_progress(workload: Document) -> tuple[bool, str]:
    """Return whether the rollout is complete, and a progress message.

    Raises Failure for a Deployment that exceeded its progress deadline, and for a failed Job or pod.
    """
    if workload["kind"] == "Job":
        return job_progress(workload)
    if workload["kind"] == "Pod":
        return _pod_progress(workload)
    name, status = workload["metadata"]["name"], workload.get("status") or {}
    if status.get("observedGeneration", 0) < workload["metadata"].get("generation", 0):
        return False, f"{workload['kind'].lower()} {name}: waiting for the controller to observe the change"
    rules = {"StatefulSet": _stateful_set_progress, "DaemonSet": _daemon_set_progress}
    return rules.get(workload["kind"], _deployment_progress)(workload)


def _pod_progress(pod: Document) -> tuple[bool, str]:
    name, phase = pod["metadata"]["name"], (pod.get("status") or {}).get("phase")
    if phase == "Failed":
        raise Failure(
            f"pod {name} has failed",
            f"for details: orchestr8 why {shlex.quote(name)} -n {pod['metadata']['namespace']}",
        )
    if phase == "Succeeded":
        return True, f"pod {name} has succeeded"
    return (True, f"pod {name} is ready") if document_is_ready(pod) else (False, f"pod {name} is not ready")


def _deployment_progress(deployment: Document) -> tuple[bool, str]:
    name, status = deployment["metadata"]["name"], deployment.get("status") or {}
    desired = deployment["spec"].get("replicas", 1)
    updated, available = status.get("updatedReplicas", 0), status.get("availableReplicas", 0)
    for condition in status.get("conditions") or ():
        if condition.get("type") == "Progressing" and condition.get("reason") == "ProgressDeadlineExceeded":
            raise Failure(
                f"deployment {name} exceeded its progress deadline",
                f"orchestr8 why deploy/{shlex.quote(name)} -n {deployment['metadata']['namespace']}",
            )
    if updated < desired:
        return False, f"deployment {name}: {updated} of {desired} new replicas created"
    if status.get("replicas", 0) > updated:
        return False, f"deployment {name}: {status['replicas'] - updated} old replicas are pending termination"
    if available < updated:
        return False, f"deployment {name}: {available} of {updated} new replicas available"
    return True, f"deployment {name} rolled out: {available} of {desired} available"


def _stateful_set_progress(stateful_set: Document) -> tuple[bool, str]:
    name, status, spec = stateful_set["metadata"]["name"], stateful_set.get("status") or {}, stateful_set["spec"]
    desired, ready, updated = spec.get("replicas", 1), status.get("readyReplicas", 0), status.get("updatedReplicas", 0)
    strategy = spec.get("updateStrategy") or {}
    if strategy.get("type") == "OnDelete":
        return True, f"statefulset {name} updates pods only when you delete them: {updated} of {desired} updated"
    if ready < desired:
        return False, f"statefulset {name}: {ready} of {desired} replicas ready"
    partition = (strategy.get("rollingUpdate") or {}).get("partition") or 0
    if updated < desired - partition:
        return False, f"statefulset {name}: {updated} of {desired - partition} new replicas created"
    if partition:
        return True, f"statefulset {name} rolled out to partition {partition}: {updated} new replicas"
    if status.get("updateRevision") != status.get("currentRevision"):
        return False, f"statefulset {name}: waiting for the rolling update to complete"
    return True, f"statefulset {name} rolled out: {ready} of {desired} ready"


def _daemon_set_progress(daemon_set: Document) -> tuple[bool, str]:
    name, status = daemon_set["metadata"]["name"], daemon_set.get("status") or {}
    desired, updated = status.get("desiredNumberScheduled", 0), status.get("updatedNumberScheduled", 0)
    available = status.get("numberAvailable", 0)
    if (daemon_set["spec"].get("updateStrategy") or {}).get("type") == "OnDelete":
        return True, f"daemonset {name} updates pods only when you delete them: {updated} of {desired} updated"
    if updated < desired:
        return False, f"daemonset {name}: {updated} of {desired} nodes have the new pod"
    if available < desired:
        return False, f"daemonset {name}: available on {available} of {desired} nodes"
    return True, f"daemonset {name} rolled out: available on {available} of {desired} nodes"


def revisions_of(cluster: Cluster, workload: Document) -> dict[int, Revision]:
    """Return the workload's revisions by number."""
    labels = workload["spec"]["selector"].get("matchLabels") or {}
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    resource = cluster.find(revisions_resource(workload["kind"]))
    path = with_query(resource.path(workload["metadata"]["namespace"]), {"labelSelector": selector})
    return revisions_among(workload, cluster.api.get(path).get("items") or ())


def rollback_target(cluster: Cluster, item: ResourceRef, workload: Document, number: int) -> Revision:
    """Return the revision with this number; 0 means the last one that was not undone. Raises NotFound or Conflict.

    For an application, 0 also skips the revisions that never served.
    """
    from orchestr8.applications.objects import APPLICATION_LABEL  # imported late: it loads the API's models

    def is_missing(claim: str) -> bool:
        try:
            found = cluster.get(ResourceRef(cluster.find("persistentvolumeclaims"), claim, item.namespace))
        except NotFound:
            return True
        except Forbidden:  # a rollback needs no permission on claims
            return False
        return "deletionTimestamp" in found["metadata"]

    revisions = revisions_of(cluster, workload)
    earlier = [each.number for each in revisions.values() if not each.is_current and not each.outcome]
    if not number and not earlier:
        raise no_earlier_revision(item, list(revisions))
    is_application = {APPLICATION_LABEL, PROJECT_LABEL} & (workload["metadata"].get("labels") or {}).keys()
    if is_application and not number and not revisions[max(earlier)].has_served:
        earlier = [*{*earlier} - _never_served(cluster, item)]
        if not earlier:
            raise NotFound(f"no earlier revision of {item.text} has served: to use one anyway, add --to-revision N")
    revision = revision_by_number(item.text, revisions, number or max(earlier))
    check_claims(workload, revision, is_missing)
    return revision


def _never_served(cluster: Cluster, item: ResourceRef) -> set[int]:
    path = f"/orchestr8/v1/revisions/{quote(item.namespace)}/{item.resource.plural}/{quote(item.name)}"
    return set(cluster.api.get(path)["neverServed"])


def warn_of_overwritten_files(cluster: Cluster, workload: Document, number: int) -> None:
    """Warn if a rollback to this revision would not restore the values of a Compose service."""
    if PROJECT_LABEL in (workload["metadata"].get("labels") or {}):
        printing.print_warnings(rollback_warnings(revisions_of(cluster, workload), number))


def job_progress(job: Document) -> tuple[bool, str]:
    """Return whether the Job is finished, and a progress message. Raises Failure if it has failed."""
    name, spec, status = job["metadata"]["name"], job["spec"], job.get("status") or {}
    true_conditions = {each["type"]: each for each in status.get("conditions") or () if each.get("status") == "True"}
    succeeded, desired = status.get("succeeded", 0), spec.get("completions") or 1
    if "Failed" in true_conditions:
        raise Failure(
            f"job {name} has failed: {true_conditions['Failed'].get('message', '')}",
            f"for details: orchestr8 logs job/{shlex.quote(name)} -n {job['metadata']['namespace']}",
        )
    if "Complete" in true_conditions:
        return True, f"job {name} is complete: {succeeded} succeeded"
    if "Suspended" in true_conditions:
        return True, f"job {name} is suspended: {succeeded} of {desired} succeeded"
    counts = f"{status.get('active', 0)} active, {status.get('failed', 0)} failed"
    return False, f"job {name}: {succeeded} of {desired} succeeded, {counts}"


def schedule_summary(cron_job: Document) -> str:
    spec, status = cron_job["spec"], cron_job.get("status") or {}
    parts = [f"{spec['schedule']} in {spec.get('timeZone') or 'UTC'}", f"{len(status.get('active') or ())} active"]
    if status.get("lastScheduleTime"):
        parts.append(f"last scheduled at {status['lastScheduleTime']}")
    return ", ".join([*(["suspended"] if spec.get("suspend") else []), *parts])


class PodProblemFinder:
    """A periodic check of why a workload's pods are not running.

    ``problem`` is the problem of one pod, or None if there is none.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._checked_at = cluster.clock.monotonic_seconds()  # delay the first check, since most pods start quickly
        self._since = 0.0
        self.problem: Document | None = None

    @property
    def is_persistent(self) -> bool:
        """Return whether the problem has persisted for a while and will not resolve itself."""
        return (
            bool(self.problem and self.problem.get("lasting"))
            and self._cluster.clock.monotonic_seconds() - self._since >= _PERSISTENT_SECONDS
        )

    @property
    def delay(self) -> str:
        """Return the problem for a progress line, or ""."""
        return describe_wait(self.problem["reason"], self.problem["cause"]) if self.problem else ""

    def check(self, workload: Document, *, force: bool = False) -> None:
        now = self._cluster.clock.monotonic_seconds()
        if now - self._checked_at < _CHECK_SECONDS and not force:
            return
        self._checked_at = now
        try:
            problem = self._find_problem(workload)
        except Orchestr8Error:
            # The caller's own polling reports an unreachable cluster, and the explanation is optional.
            return
        if problem is None or self.problem is None or problem["reason"] != self.problem["reason"]:
            self._since = now
        self.problem = problem

    def _find_problem(self, workload: Document) -> Document | None:
        namespace = workload["metadata"]["namespace"]
        pods = [workload]
        if workload["kind"] != "Pod":
            labels = self._newest_pod_labels(workload)
            pods = list(self._cluster.list(self._cluster.find("pods"), namespace, labelSelector=labels))
        waiting = [
            pod for pod in pods if not document_is_ready(pod) and pod.get("status", {}).get("phase") != "Succeeded"
        ]
        for pod in waiting[:_MAX_DIAGNOSED_PODS]:
            response = self._cluster.api.get(f"/orchestr8/v1/why/{quote(namespace)}/{quote(pod['metadata']['name'])}")
            if response.get("problem"):
                return dict(response["problem"])
        return None

    def _newest_pod_labels(self, workload: Document) -> str:
        """Return a selector for the pods of the newest template. Older pods are being replaced anyway."""
        labels = dict((workload["spec"].get("selector") or {}).get("matchLabels") or {})
        metadata, kind = workload["metadata"], workload["kind"]
        if kind == "StatefulSet":
            labels["controller-revision-hash"] = (workload.get("status") or {}).get("updateRevision") or ""
        elif kind in ("Deployment", "DaemonSet"):
            key, plural = POD_TEMPLATE_HASH, "replicasets"
            if kind == "DaemonSet":
                key, plural = "controller-revision-hash", "controllerrevisions"
            candidates = self._cluster.list(self._cluster.find(plural), metadata["namespace"])
            owned = [each for each in candidates if is_owned_by(each, metadata["uid"])]
            if owned:
                labels[key] = (max(owned, key=revision_number)["metadata"].get("labels") or {}).get(key, "")
        return ",".join(f"{key}={value}" for key, value in labels.items() if value)


def with_problem(failure: Failure, problem: Document | None) -> Failure:
    """Return the failure with the cause and remedy of a pod's problem."""
    if problem is None:
        return failure
    message = f"{failure.message}\n  {problem['hurts']}: {problem['cause']}"
    return Failure(message, problem["remedy"], failure.exit_code)


def revision_number(revision: Document) -> int:
    return int(
        revision.get("revision") or (revision["metadata"].get("annotations") or {}).get(DEPLOYMENT_REVISION) or 0
    )


def no_earlier_revision(item: ResourceRef, numbers: list[int]) -> NotFound:
    message = f"{item.text} has no earlier revision" + (" that was released" if len(numbers) > 1 else "")
    if len(numbers) == 1 and numbers[0] > 1:
        message += ": they were deleted, for example to free disk space. Deploy the earlier release again"
    return NotFound(message)
