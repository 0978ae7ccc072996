"""StatefulSet and ControllerRevision. Source: the Kubernetes API reference, "Workload Resources"."""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Any

import msgspec

from orchestr8.api.fields import ApiStruct, Int32, Int64, IntOrString, about, always, change, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, NONE, TEMPLATE, Cell, Column, age, template_cells
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta, controller_of
from orchestr8.api.pods.defaults import default_template
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.storage.claim import PersistentVolumeClaim
from orchestr8.api.storage.volume_validation import check_claim_spec, default_claim_spec
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.workloads.replicas import SCALE, WorkloadCondition
from orchestr8.api.workloads.template_validation import check_amount, check_selected_template, is_zero


class StatefulSetOrdinals(ApiStruct, frozen=True, kw_only=True):
    """StatefulSetOrdinals describes how the pods of a StatefulSet are numbered."""

    start: Annotated[Int32, about("Ordinal of the first pod. Defaults to 0.")] = always(0)


class StatefulSetPersistentVolumeClaimRetentionPolicy(ApiStruct, frozen=True, kw_only=True):
    """StatefulSetPersistentVolumeClaimRetentionPolicy controls when claims from volumeClaimTemplates are deleted."""

    when_deleted: Annotated[
        str | None, about("What happens to claims when the StatefulSet is deleted: Retain or Delete.")
    ] = None
    when_scaled: Annotated[str | None, about("What happens to a pod's claims on scale-down: Retain or Delete.")] = None


class RollingUpdateStatefulSetStrategy(ApiStruct, frozen=True, kw_only=True):
    """RollingUpdateStatefulSetStrategy controls which pods are updated, and how many at a time."""

    max_unavailable: Annotated[
        IntOrString | None, about("Number or percentage of pods that may be unavailable. Defaults to 1.")
    ] = None
    partition: Annotated[
        Int32 | None, about("Only pods with this ordinal or higher are updated.", zero_matters=True)
    ] = None


class StatefulSetUpdateStrategy(ApiStruct, frozen=True, kw_only=True):
    """StatefulSetUpdateStrategy describes how pods are replaced when the template changes."""

    rolling_update: Annotated[RollingUpdateStatefulSetStrategy | None, about("Settings of a rolling update.")] = None
    type: Annotated[str | None, about("RollingUpdate, or OnDelete to replace pods only when they are deleted.")] = None


class StatefulSetCondition(WorkloadCondition, frozen=True, kw_only=True):
    """StatefulSetCondition describes one aspect of the state of a StatefulSet."""


class StatefulSetSpec(ApiStruct, frozen=True, kw_only=True):
    """StatefulSetSpec describes the numbered pods of a StatefulSet, their claims and how they are updated."""

    min_ready_seconds: Annotated[Int32 | None, about("Seconds that a pod must be ready to count as available.")] = None
    ordinals: Annotated[StatefulSetOrdinals | None, about("How pods are numbered.")] = None
    persistent_volume_claim_retention_policy: Annotated[
        StatefulSetPersistentVolumeClaimRetentionPolicy | None, about("What happens to claims that are no longer used.")
    ] = None
    pod_management_policy: Annotated[
        str | None, about("OrderedReady to manage pods one at a time, or Parallel for all at once.")
    ] = None
    replicas: Annotated[Int32 | None, about("Desired number of pods.", zero_matters=True)] = None
    revision_history_limit: Annotated[
        Int32 | None, about("Number of old revisions to keep for rollbacks. Defaults to 10.", zero_matters=True)
    ] = None
    selector: Annotated[LabelSelector | None, about("Selects the pods that it manages.")] = None
    service_name: Annotated[str, about("Headless Service that provides the pods' DNS names.")] = always("")
    template: Annotated[PodTemplateSpec, about("Template of the pods to create.")] = empty(PodTemplateSpec)
    update_strategy: Annotated[
        StatefulSetUpdateStrategy | None, about("How pods are replaced when the template changes.")
    ] = None
    volume_claim_templates: Annotated[
        tuple[PersistentVolumeClaim, ...], about("Claims to create for each pod. Containers mount them by name.")
    ] = ()


class StatefulSetStatus(ApiStruct, frozen=True, kw_only=True):
    """StatefulSetStatus describes the observed state of a StatefulSet."""

    available_replicas: Annotated[Int32, about("Number of pods that have been ready for minReadySeconds.")] = always(0)
    collision_count: Annotated[
        Int32 | None, about("Number of name collisions when creating revisions.", zero_matters=True)
    ] = None
    conditions: Annotated[
        tuple[StatefulSetCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    current_replicas: Annotated[Int32 | None, about("Number of pods that use currentRevision.")] = None
    current_revision: Annotated[
        str | None, about("Revision being replaced. Equals updateRevision after a rollout.")
    ] = None
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    ready_replicas: Annotated[Int32 | None, about("Number of ready pods.")] = None
    replicas: Annotated[Int32, about("Current number of pods.")] = always(0)
    update_revision: Annotated[str | None, about("Revision of the latest template.")] = None
    updated_replicas: Annotated[Int32 | None, about("Number of pods that use the latest template.")] = None


class StatefulSet(Object, frozen=True, kw_only=True):
    """A StatefulSet runs numbered pods with stable names and their own claims, and updates them in order."""

    api_version: str = always("apps/v1")
    kind: str = always("StatefulSet")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[StatefulSetSpec, about("Desired state.")] = empty(StatefulSetSpec)
    status: Annotated[StatefulSetStatus, about("Observed state. Set by the system, not by users.")] = empty(
        StatefulSetStatus
    )


class ControllerRevision(Object, frozen=True, kw_only=True):
    """A ControllerRevision stores a version of a workload's template for rollbacks. Its data is immutable."""

    api_version: str = always("apps/v1")
    kind: str = always("ControllerRevision")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    data: Annotated[dict[str, Any], about("Patch that restores the template.")] = always({})
    revision: Annotated[Int64, about("Number of the revision; the highest is the newest.")] = always(0)


def default_stateful_set(stateful_set: StatefulSet) -> StatefulSet:
    spec = fill(
        stateful_set.spec,
        pod_management_policy="OrderedReady",
        replicas=1,
        revision_history_limit=10,
        update_strategy=StatefulSetUpdateStrategy(),
        persistent_volume_claim_retention_policy=StatefulSetPersistentVolumeClaimRetentionPolicy(),
    )
    strategy = spec.update_strategy or StatefulSetUpdateStrategy()
    if not strategy.type:
        strategy = fill(strategy, type="RollingUpdate", rolling_update=RollingUpdateStatefulSetStrategy())
    if strategy.type == "RollingUpdate" and strategy.rolling_update is not None:
        strategy = change(strategy, rolling_update=fill(strategy.rolling_update, partition=0))
    retention = fill(
        spec.persistent_volume_claim_retention_policy or StatefulSetPersistentVolumeClaimRetentionPolicy(),
        when_deleted="Retain",
        when_scaled="Retain",
    )
    spec = change(
        spec,
        update_strategy=strategy,
        persistent_volume_claim_retention_policy=retention,
        template=default_template(spec.template),
        volume_claim_templates=default_claim_templates(spec),
    )
    return change(stateful_set, spec=spec)


def default_claim_templates(spec: StatefulSetSpec) -> tuple[PersistentVolumeClaim, ...]:
    return tuple(
        PersistentVolumeClaim(
            metadata=each.metadata, spec=default_claim_spec(each.spec), status=fill(each.status, phase="Pending")
        )
        for each in spec.volume_claim_templates
    )


_MUTABLE_FIELDS = (
    "min_ready_seconds",
    "ordinals",
    "persistent_volume_claim_retention_policy",
    "replicas",
    "revision_history_limit",
    "template",
    "update_strategy",
)


def check_stateful_set(errors: FieldErrors, stateful_set: StatefulSet) -> None:
    spec = stateful_set.spec
    errors.at_least("spec.replicas", spec.replicas, 0)
    errors.at_least("spec.minReadySeconds", spec.min_ready_seconds, 0)
    errors.at_least("spec.ordinals.start", spec.ordinals.start if spec.ordinals is not None else 0, 0)
    errors.one_of("spec.podManagementPolicy", spec.pod_management_policy, ("OrderedReady", "Parallel"))
    if spec.service_name and (problem := syntax.label(spec.service_name)):
        errors.invalid("spec.serviceName", spec.service_name, problem)
    retention = spec.persistent_volume_claim_retention_policy
    if retention is not None:
        path = "spec.persistentVolumeClaimRetentionPolicy"
        errors.one_of(f"{path}.whenDeleted", retention.when_deleted, ("Delete", "Retain"))
        errors.one_of(f"{path}.whenScaled", retention.when_scaled, ("Delete", "Retain"))
    _check_stateful_update(errors, spec)
    names: set[str] = set()
    for index, claim in enumerate(spec.volume_claim_templates):
        path = f"spec.volumeClaimTemplates[{index}]"
        if not claim.metadata.name:
            errors.required(f"{path}.metadata.name", "the name of the volume that the claim provides")
        elif problem := syntax.label(claim.metadata.name):
            errors.invalid(f"{path}.metadata.name", claim.metadata.name, problem)
        names.add(claim.metadata.name)
        check_claim_spec(errors, claim.spec, f"{path}.spec")
    check_selected_template(errors, spec.selector, spec.template, claimed=names)


def check_stateful_set_update(errors: FieldErrors, old: StatefulSet, new: StatefulSet) -> None:
    fixed = msgspec.structs.replace(new.spec, **{name: getattr(old.spec, name) for name in _MUTABLE_FIELDS})
    if fixed != old.spec:
        errors.forbidden(
            "spec",
            "only replicas, ordinals, template, updateStrategy, revisionHistoryLimit, "
            "persistentVolumeClaimRetentionPolicy and minReadySeconds may change; re-create the StatefulSet to "
            "change other fields",
        )


def check_controller_revision(errors: FieldErrors, revision: ControllerRevision) -> None:
    errors.at_least("revision", revision.revision, 0)


def check_controller_revision_update(errors: FieldErrors, old: ControllerRevision, new: ControllerRevision) -> None:
    if old.data != new.data:
        errors.invalid("data", "", "field is immutable")


def _check_stateful_update(errors: FieldErrors, spec: StatefulSetSpec) -> None:
    strategy = spec.update_strategy
    if strategy is None:
        return
    path = "spec.updateStrategy"
    errors.one_of(f"{path}.type", strategy.type, ("OnDelete", "RollingUpdate"))
    rolling = strategy.rolling_update
    if rolling is None:
        return
    if strategy.type == "OnDelete":
        errors.forbidden(f"{path}.rollingUpdate", "may not be specified when updateStrategy `type` is 'OnDelete'")
    errors.at_least(f"{path}.rollingUpdate.partition", rolling.partition, 0)
    unavailable = f"{path}.rollingUpdate.maxUnavailable"
    check_amount(errors, rolling.max_unavailable, unavailable, most_percent=100)
    if is_zero(rolling.max_unavailable):
        errors.invalid(unavailable, rolling.max_unavailable, "cannot be 0")


def _stateful_set_row(stateful_set: StatefulSet, now: dt.datetime) -> list[Cell]:
    return [
        stateful_set.metadata.name,
        f"{stateful_set.status.ready_replicas or 0}/{stateful_set.spec.replicas or 0}",
        age(stateful_set.metadata.creation_timestamp, now),
        *template_cells(stateful_set.spec.template),
    ]


def _controller_revision_row(revision: ControllerRevision, now: dt.datetime) -> list[Cell]:
    owner = controller_of(revision)
    return [
        revision.metadata.name,
        f"{owner.kind.lower()}.{owner.api_version.partition('/')[0]}/{owner.name}" if owner is not None else NONE,
        revision.revision,
        age(revision.metadata.creation_timestamp, now),
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=StatefulSet,
        short_names=("sts",),
        categories=("all",),
        subresources=(STATUS, SCALE),
        generation=True,
        defaults=default_stateful_set,
        validate=check_stateful_set,
        validate_update=check_stateful_set_update,
        columns=(
            NAME,
            Column("Ready", "Number of ready pods out of the desired number."),
            AGE,
            *TEMPLATE[:2],
        ),
        row=_stateful_set_row,
    ),
    Kind(
        cls=ControllerRevision,
        validate=check_controller_revision,
        validate_update=check_controller_revision_update,
        columns=(
            NAME,
            Column("Controller", "Workload that the revision belongs to."),
            Column("Revision", "Number of the revision.", type="integer"),
            AGE,
        ),
        row=_controller_revision_row,
    ),
)
