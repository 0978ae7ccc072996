"""Find unusual values that Kubernetes accepts but version 0.1.0 cannot handle, because its API rejected them."""

from __future__ import annotations

from collections.abc import Iterator

from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.network.service import EndpointSlice
from orchestr8.api.pods.pod import Pod, PodSpec, PodTemplateSpec
from orchestr8.api.storage.volume import PersistentVolume
from orchestr8.api.validation.metadata import template_problem
from orchestr8.api.workloads.daemon_set import DaemonSet
from orchestr8.api.workloads.jobs import CronJob, Job, JobSpec
from orchestr8.api.workloads.replicas import Deployment, ReplicaSet
from orchestr8.api.workloads.replication_controller import ReplicationController
from orchestr8.api.workloads.stateful import StatefulSet
from orchestr8.errors import Cause
from orchestr8.limits import SECONDS_MAX

Finding = tuple[str, str]  # the field's path and the requirement that it violates


def find_misread(obj: Object | None) -> tuple[Cause, ...]:
    """Return the causes for rejecting ``obj`` while version 0.1.0 is still running in the cluster."""
    return tuple(
        Cause(path, f"Forbidden: must be {wanted} until no host runs version 0.1.0", "FieldValueForbidden")
        for path, wanted in _findings(obj)
    )


def _findings(obj: Object | None) -> Iterator[Finding]:
    match obj:
        case Pod():
            yield from _pod_findings(obj.spec, "spec")
        case Deployment() | ReplicaSet() | DaemonSet() | ReplicationController():
            yield from _template_findings(obj.spec.template, "spec.template")
        case StatefulSet():
            yield from _template_findings(obj.spec.template, "spec.template")
            names = [each.metadata.name for each in obj.spec.volume_claim_templates]
            if len(set(names)) < len(names):
                yield "spec.volumeClaimTemplates", "uniquely named"
        case Job():
            yield from _job_findings(obj.spec, "spec")
        case CronJob():
            yield from _seconds_findings(obj.spec.starting_deadline_seconds, "spec.startingDeadlineSeconds")
            yield from _metadata_findings(obj.spec.job_template.metadata, "spec.jobTemplate.metadata")
            yield from _job_findings(obj.spec.job_template.spec, "spec.jobTemplate.spec")
        case EndpointSlice():
            for index, port in enumerate(obj.ports):
                if port.port and not port.number:
                    yield f"ports[{index}].port", "between 0 and 65535"
        case PersistentVolume() if obj.spec.local is not None and not obj.spec.local.path.startswith("/"):
            yield "spec.local.path", "an absolute path"


def _job_findings(spec: JobSpec, path: str) -> Iterator[Finding]:
    yield from _seconds_findings(spec.active_deadline_seconds, f"{path}.activeDeadlineSeconds")
    yield from _template_findings(spec.template, f"{path}.template")


def _template_findings(template: PodTemplateSpec, path: str) -> Iterator[Finding]:
    yield from _metadata_findings(ObjectMeta(finalizers=template.metadata.finalizers), f"{path}.metadata")
    yield from _pod_findings(template.spec, f"{path}.spec")


def _metadata_findings(meta: ObjectMeta, path: str) -> Iterator[Finding]:
    if problem := template_problem(meta):
        yield path, f"valid ({problem})"


def _pod_findings(spec: PodSpec, path: str) -> Iterator[Finding]:
    return _seconds_findings(spec.termination_grace_period_seconds, f"{path}.terminationGracePeriodSeconds")


def _seconds_findings(seconds: int | None, path: str) -> Iterator[Finding]:
    if seconds is not None and seconds > SECONDS_MAX:
        yield path, f"at most {SECONDS_MAX}"
