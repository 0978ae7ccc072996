"""Tell how far the roll-out of a workload is, what holds it up, and which revisions it has.

The rules are those of ``kubectl rollout status``.
"""

from __future__ import annotations

import time
from typing import Any
from urllib.parse import quote

from orchestr8.api.status import document_is_ready
from orchestr8.api.well_known import DEPLOYMENT_REVISION, POD_TEMPLATE_HASH
from orchestr8.api.workloads.revision_list import Revision, is_owned_by, revisions_among, revisions_resource
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.failures import Failure
from orchestr8.client.resources import with_query
from orchestr8.errors import Orchestr8Error

KINDS = ("Deployment", "StatefulSet", "DaemonSet")

Document = dict[str, Any]
_LOOK_SECONDS = 2.0
_SURE_SECONDS = 15.0  # by then the node has tried again
_PODS_LOOKED_UP = 3  # of many pods that do not run, only these are looked up


def rollout_progress(workload: Document) -> tuple[bool, str]:
    """Return whether the roll-out is done, and its progress in words.

    Raises Failure for a Deployment past its progress deadline and for a Job or pod that has failed.
    """
    if workload["kind"] == "Job":
        return job_progress(workload)
    if workload["kind"] == "Pod":
        return _of_pod(workload)
    name, status = workload["metadata"]["name"], workload.get("status") or {}
    if status.get("observedGeneration", 0) < workload["metadata"].get("generation", 0):
        return False, f"{workload['kind'].lower()} {name}: waiting for the controller to see the change"
    rules = {"StatefulSet": _of_stateful_set, "DaemonSet": _of_daemon_set}
    return rules.get(workload["kind"], _of_deployment)(workload)


def _of_pod(pod: Document) -> tuple[bool, str]:
    name, phase = pod["metadata"]["name"], (pod.get("status") or {}).get("phase")
    if phase == "Failed":
        raise Failure(f"pod {name} has failed", f"see why: orchestr8 why {name} -n {pod['metadata']['namespace']}")
    if phase == "Succeeded":
        return True, f"pod {name} has succeeded"
    return (True, f"pod {name} is ready") if document_is_ready(pod) else (False, f"pod {name} is not ready")


def _of_deployment(deployment: Document) -> tuple[bool, str]:
    name, status = deployment["metadata"]["name"], deployment.get("status") or {}
    desired = deployment["spec"].get("replicas", 1)
    updated, available = status.get("updatedReplicas", 0), status.get("availableReplicas", 0)
    for condition in status.get("conditions") or ():
        if condition.get("type") == "Progressing" and condition.get("reason") == "ProgressDeadlineExceeded":
            raise Failure(
                f"deployment {name} has made no progress within its deadline",
                f"see why: orchestr8 get pods, orchestr8 why POD; go back: orchestr8 rollout undo deploy/{name}",
            )
    if updated < desired:
        return False, f"deployment {name}: {updated} of {desired} new replicas made"
    if status.get("replicas", 0) > updated:
        return False, f"deployment {name}: {status['replicas'] - updated} old replicas still to end"
    if available < updated:
        return False, f"deployment {name}: {available} of {updated} new replicas available"
    return True, f"deployment {name} rolled out: {available} of {desired} available"


def _of_stateful_set(stateful_set: Document) -> tuple[bool, str]:
    name, status, spec = stateful_set["metadata"]["name"], stateful_set.get("status") or {}, stateful_set["spec"]
    desired, ready, updated = spec.get("replicas", 1), status.get("readyReplicas", 0), status.get("updatedReplicas", 0)
    strategy = spec.get("updateStrategy") or {}
    if strategy.get("type") == "OnDelete":
        return True, f"statefulset {name} updates pods only when you delete them: {updated} of {desired} are new"
    if ready < desired:
        return False, f"statefulset {name}: {ready} of {desired} replicas ready"
    partition = (strategy.get("rollingUpdate") or {}).get("partition") or 0
    if updated < desired - partition:
        return False, f"statefulset {name}: {updated} of {desired - partition} new replicas made"
    if partition:
        return True, f"statefulset {name} rolled out down to number {partition}: {updated} new replicas"
    if status.get("updateRevision") != status.get("currentRevision"):
        return False, f"statefulset {name}: waiting for its revision to be complete"
    return True, f"statefulset {name} rolled out: {ready} of {desired} ready"


def _of_daemon_set(daemon_set: Document) -> tuple[bool, str]:
    name, status = daemon_set["metadata"]["name"], daemon_set.get("status") or {}
    desired, updated = status.get("desiredNumberScheduled", 0), status.get("updatedNumberScheduled", 0)
    available = status.get("numberAvailable", 0)
    if (daemon_set["spec"].get("updateStrategy") or {}).get("type") == "OnDelete":
        return True, f"daemonset {name} updates pods only when you delete them: {updated} of {desired} are new"
    if updated < desired:
        return False, f"daemonset {name}: {updated} of {desired} nodes have the new pod"
    if available < desired:
        return False, f"daemonset {name}: available on {available} of {desired} nodes"
    return True, f"daemonset {name} rolled out: available on {available} of {desired} nodes"


def revisions_of(cluster: Cluster, workload: Document) -> dict[int, Revision]:
    """Return the workload's own revisions by their numbers."""
    labels = workload["spec"]["selector"].get("matchLabels") or {}
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    resource = cluster.find(revisions_resource(workload["kind"]))
    path = with_query(resource.path(workload["metadata"]["namespace"]), {"labelSelector": selector})
    return revisions_among(workload, cluster.api.get(path).get("items") or ())


def job_progress(job: Document) -> tuple[bool, str]:
    """Return whether the Job is done, and its progress in words. Raises Failure if it has failed."""
    name, spec, status = job["metadata"]["name"], job["spec"], job.get("status") or {}
    true = {each["type"]: each for each in status.get("conditions") or () if each.get("status") == "True"}
    succeeded, desired = status.get("succeeded", 0), spec.get("completions") or 1
    if "Failed" in true:
        raise Failure(
            f"job {name} has failed: {true['Failed'].get('message', '')}", f"see why: orchestr8 logs job/{name}"
        )
    if "Complete" in true:
        return True, f"job {name} is complete: {succeeded} succeeded"
    if "Suspended" in true:
        return True, f"job {name} is suspended: {succeeded} of {desired} succeeded"
    counts = f"{status.get('active', 0)} active, {status.get('failed', 0)} failed"
    return False, f"job {name}: {succeeded} of {desired} succeeded, {counts}"


def schedule_summary(cron_job: Document) -> str:
    spec, status = cron_job["spec"], cron_job.get("status") or {}
    parts = [f"{spec['schedule']} in {spec.get('timeZone') or 'UTC'}", f"{len(status.get('active') or ())} active"]
    if status.get("lastScheduleTime"):
        parts.append(f"last run for {status['lastScheduleTime']}")
    return ", ".join([*(["suspended"] if spec.get("suspend") else []), *parts])


class PodProblemFinder:
    """Look from time to time why pods of a workload do not run.

    ``problem`` is that of one pod, None while all is well.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._looked_at = time.monotonic()  # a pod that starts at once needs no look-up
        self._since = 0.0
        self.problem: Document | None = None

    @property
    def is_hopeless(self) -> bool:
        """Tell whether the problem has stayed the same for a while and does not pass by itself."""
        return bool(self.problem and self.problem.get("lasting")) and time.monotonic() - self._since >= _SURE_SECONDS

    def look(self, workload: Document, *, at_once: bool = False) -> None:
        now = time.monotonic()
        if now - self._looked_at < _LOOK_SECONDS and not at_once:
            return
        self._looked_at = now
        try:
            problem = self._find_problem(workload)
        except Orchestr8Error:
            # The wait itself reports a cluster that does not answer, and an older master has no such path.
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
        for pod in waiting[:_PODS_LOOKED_UP]:
            answer = self._cluster.api.get(f"/orchestr8/v1/why/{quote(namespace)}/{quote(pod['metadata']['name'])}")
            if answer.get("problem"):
                return dict(answer["problem"])
        return None

    def _newest_pod_labels(self, workload: Document) -> str:
        """Return the labels of the newest template's pods. Older pods are about to go, whatever their problem."""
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
                labels[key] = (max(owned, key=_number)["metadata"].get("labels") or {}).get(key, "")
        return ",".join(f"{key}={value}" for key, value in labels.items() if value)


def _number(revision: Document) -> int:
    return int(
        revision.get("revision") or (revision["metadata"].get("annotations") or {}).get(DEPLOYMENT_REVISION) or 0
    )
