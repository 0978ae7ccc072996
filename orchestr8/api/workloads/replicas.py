"""ReplicaSet, Deployment and Scale. Source: the Kubernetes API reference, "Workload Resources"."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Int64, IntOrString, Time, about, always, empty
from orchestr8.api.machinery.kind import Subresource
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.validation.field_errors import FieldErrors


class WorkloadCondition(ApiStruct, frozen=True, kw_only=True):
    """The fields that the conditions of most workloads have."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    type: Annotated[str, about("Type of the condition.")] = always("")


class ReplicaSetCondition(WorkloadCondition, frozen=True, kw_only=True):
    """ReplicaSetCondition describes one aspect of the state of a ReplicaSet."""


class ReplicaSetSpec(ApiStruct, frozen=True, kw_only=True):
    """ReplicaSetSpec describes the desired state of a ReplicaSet."""

    min_ready_seconds: Annotated[Int32 | None, about("Seconds that a pod must be ready to count as available.")] = None
    replicas: Annotated[Int32 | None, about("Desired number of pods.", zero_matters=True)] = None
    selector: Annotated[LabelSelector | None, about("Selects the pods that it manages.")] = None
    template: Annotated[PodTemplateSpec, about("Template of the pods to create.")] = empty(PodTemplateSpec)


class ReplicaSetStatus(ApiStruct, frozen=True, kw_only=True):
    """ReplicaSetStatus describes the observed state of a ReplicaSet."""

    available_replicas: Annotated[Int32 | None, about("Number of pods that have been ready for minReadySeconds.")] = (
        None
    )
    conditions: Annotated[
        tuple[ReplicaSetCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    fully_labeled_replicas: Annotated[Int32 | None, about("Number of pods that have all the template's labels.")] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    ready_replicas: Annotated[Int32 | None, about("Number of ready pods.")] = None
    replicas: Annotated[Int32, about("Current number of pods.")] = always(0)
    terminating_replicas: Annotated[Int32 | None, about("Number of terminating pods.", zero_matters=True)] = None


class ReplicaSet(Object, frozen=True, kw_only=True):
    """A ReplicaSet keeps a number of identical pods running. It is usually created by a Deployment."""

    api_version: str = always("apps/v1")
    kind: str = always("ReplicaSet")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ReplicaSetSpec, about("Desired state.")] = empty(ReplicaSetSpec)
    status: Annotated[ReplicaSetStatus, about("Observed state. Set by the system, not by users.")] = empty(
        ReplicaSetStatus
    )


class RollingUpdateDeployment(ApiStruct, frozen=True, kw_only=True):
    """RollingUpdateDeployment limits the unavailable and additional pods during a rollout."""

    max_surge: Annotated[
        IntOrString | None,
        about("Number or percentage of pods allowed above the desired count. Defaults to 25%."),
    ] = None
    max_unavailable: Annotated[
        IntOrString | None, about("Number or percentage of pods that may be unavailable. Defaults to 25%.")
    ] = None


class DeploymentStrategy(ApiStruct, frozen=True, kw_only=True):
    """DeploymentStrategy describes how old pods are replaced by new ones."""

    rolling_update: Annotated[RollingUpdateDeployment | None, about("Settings of a rolling update.")] = None
    type: Annotated[str | None, about("RollingUpdate or Recreate.")] = None


class DeploymentCondition(ApiStruct, frozen=True, kw_only=True):
    """DeploymentCondition describes one aspect of a Deployment's state: Available, Progressing or ReplicaFailure."""

    last_transition_time: Annotated[Time | None, about("Time of the last status change.")] = None
    last_update_time: Annotated[Time | None, about("Time of the last update.")] = None
    message: Annotated[str | None, about("Human-readable explanation.")] = None
    reason: Annotated[str | None, about("Machine-readable, one-word reason.")] = None
    status: Annotated[str, about("True, False or Unknown.")] = always("")
    type: Annotated[str, about("Type of the condition.")] = always("")


class DeploymentSpec(ApiStruct, frozen=True, kw_only=True):
    """DeploymentSpec describes the pods that a Deployment keeps running and how it updates them."""

    min_ready_seconds: Annotated[Int32 | None, about("Seconds that a pod must be ready to count as available.")] = None
    paused: Annotated[bool | None, about("Whether rollouts of template changes are paused.")] = None
    progress_deadline_seconds: Annotated[
        Int32 | None,
        about("Seconds without progress after which a rollout counts as failed. Defaults to 600.", zero_matters=True),
    ] = None
    replicas: Annotated[Int32 | None, about("Desired number of pods.", zero_matters=True)] = None
    revision_history_limit: Annotated[
        Int32 | None, about("Number of old ReplicaSets to keep for rollbacks. Defaults to 10.", zero_matters=True)
    ] = None
    selector: Annotated[LabelSelector | None, about("Selects the pods that it manages.")] = None
    strategy: Annotated[DeploymentStrategy | None, about("How pods are replaced.", strategy="retainKeys")] = None
    template: Annotated[PodTemplateSpec, about("Template of the pods to create.")] = empty(PodTemplateSpec)


class DeploymentStatus(ApiStruct, frozen=True, kw_only=True):
    """DeploymentStatus describes the observed state of a Deployment."""

    available_replicas: Annotated[Int32 | None, about("Number of pods that have been ready for minReadySeconds.")] = (
        None
    )
    collision_count: Annotated[
        Int32 | None, about("Number of name collisions when creating ReplicaSets.", zero_matters=True)
    ] = None
    conditions: Annotated[
        tuple[DeploymentCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    ready_replicas: Annotated[Int32 | None, about("Number of ready pods.")] = None
    replicas: Annotated[Int32 | None, about("Total number of pods, old and new.", zero_matters=True)] = None
    terminating_replicas: Annotated[Int32 | None, about("Number of terminating pods.", zero_matters=True)] = None
    unavailable_replicas: Annotated[Int32 | None, about("Number of desired pods that are not available.")] = None
    updated_replicas: Annotated[Int32 | None, about("Number of pods that use the latest template.")] = None


class Deployment(Object, frozen=True, kw_only=True):
    """A Deployment keeps identical pods running and replaces them gradually when their template changes."""

    api_version: str = always("apps/v1")
    kind: str = always("Deployment")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[DeploymentSpec, about("Desired state.")] = empty(DeploymentSpec)
    status: Annotated[DeploymentStatus, about("Observed state. Set by the system, not by users.")] = empty(
        DeploymentStatus
    )


class ScaleSpec(ApiStruct, frozen=True, kw_only=True):
    """ScaleSpec holds the desired number of pods of a workload."""

    replicas: Annotated[Int32 | None, about("Desired number of pods.", zero_matters=True)] = None


class ScaleStatus(ApiStruct, frozen=True, kw_only=True):
    """ScaleStatus holds the current number of pods of a workload."""

    replicas: Annotated[Int32, about("Current number of pods.")] = always(0)
    selector: Annotated[str | None, about("Label selector of the pods, in string form.")] = None


class Scale(Object, frozen=True, kw_only=True):
    """A Scale exposes a workload's replica count to clients that change nothing else."""

    api_version: str = always("autoscaling/v1")
    kind: str = always("Scale")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[ScaleSpec, about("Desired state.")] = empty(ScaleSpec)
    status: Annotated[ScaleStatus, about("Observed state. Set by the system, not by users.")] = empty(ScaleStatus)


def new_scale(meta: ObjectMeta, *, desired: int, current: int, selector: str | None) -> Scale:
    """Return the Scale of the workload that ``meta`` belongs to."""
    return Scale(
        metadata=ObjectMeta(
            name=meta.name,
            namespace=meta.namespace,
            uid=meta.uid,
            resource_version=meta.resource_version,
            creation_timestamp=meta.creation_timestamp,
        ),
        spec=ScaleSpec(replicas=desired),
        status=ScaleStatus(replicas=current, selector=selector),
    )


def check_scale(errors: FieldErrors, scale: Scale) -> None:
    errors.at_least("spec.replicas", scale.spec.replicas, 0)


SCALE = Subresource(name="scale", kind="Scale", group="autoscaling", cls=Scale, validate=check_scale)
