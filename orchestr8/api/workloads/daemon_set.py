"""DaemonSet: one pod on every eligible node. Source: the Kubernetes API reference, "Workload Resources"."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Int64, IntOrString, about, always, change, empty, fill
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.columns import AGE, NAME, NONE, TEMPLATE, Cell, Column, age, labels_text, template_cells
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import LabelSelector, Object, ObjectMeta
from orchestr8.api.pods.defaults import default_template
from orchestr8.api.pods.pod import PodTemplateSpec
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.workloads.replicas import WorkloadCondition
from orchestr8.api.workloads.template_validation import (
    check_amount,
    check_selected_template,
    check_selector_update,
    is_zero,
)


class RollingUpdateDaemonSet(ApiStruct, frozen=True, kw_only=True):
    """RollingUpdateDaemonSet limits how many nodes may have no pod, or two pods. Exactly one limit must be 0."""

    max_surge: Annotated[
        IntOrString | None,
        about("Number or percentage of nodes that may start the new pod before the old pod stops. Defaults to 0."),
    ] = None
    max_unavailable: Annotated[
        IntOrString | None, about("Number or percentage of nodes whose pod may be unavailable. Defaults to 1.")
    ] = None


class DaemonSetUpdateStrategy(ApiStruct, frozen=True, kw_only=True):
    """DaemonSetUpdateStrategy describes how pods are replaced when the template changes."""

    rolling_update: Annotated[RollingUpdateDaemonSet | None, about("Settings of a rolling update.")] = None
    type: Annotated[str | None, about("RollingUpdate, or OnDelete to replace pods only when they are deleted.")] = None


class DaemonSetCondition(WorkloadCondition, frozen=True, kw_only=True):
    """DaemonSetCondition describes one aspect of the state of a DaemonSet."""


class DaemonSetSpec(ApiStruct, frozen=True, kw_only=True):
    """DaemonSetSpec describes the pod that every matching node should run and how it is updated."""

    min_ready_seconds: Annotated[Int32 | None, about("Seconds that a pod must be ready to count as available.")] = None
    revision_history_limit: Annotated[
        Int32 | None, about("Number of old revisions to keep for rollbacks. Defaults to 10.", zero_matters=True)
    ] = None
    selector: Annotated[LabelSelector | None, about("Selects the pods that it manages.")] = None
    template: Annotated[
        PodTemplateSpec, about("Pod to create on each node that its node selector, affinity and tolerations allow.")
    ] = empty(PodTemplateSpec)
    update_strategy: Annotated[
        DaemonSetUpdateStrategy | None, about("How pods are replaced when the template changes.")
    ] = None


class DaemonSetStatus(ApiStruct, frozen=True, kw_only=True):
    """DaemonSetStatus describes the observed state of a DaemonSet. All counts are numbers of nodes."""

    collision_count: Annotated[
        Int32 | None, about("Number of name collisions when creating revisions.", zero_matters=True)
    ] = None
    conditions: Annotated[
        tuple[DaemonSetCondition, ...], about("Current conditions, one per type.", merge_key="type")
    ] = ()
    current_number_scheduled: Annotated[Int32, about("Nodes that should run the pod and do.")] = always(0)
    desired_number_scheduled: Annotated[Int32, about("Nodes that should run the pod.")] = always(0)
    number_available: Annotated[Int32 | None, about("Nodes whose pod has been ready for minReadySeconds.")] = None
    number_misscheduled: Annotated[Int32, about("Nodes that run the pod but should not.")] = always(0)
    number_ready: Annotated[Int32, about("Nodes whose pod is ready.")] = always(0)
    number_unavailable: Annotated[Int32 | None, about("Nodes that should run the pod but have no available pod.")] = (
        None
    )
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None
    updated_number_scheduled: Annotated[Int32 | None, about("Nodes whose pod uses the latest template.")] = None


class DaemonSet(Object, frozen=True, kw_only=True):
    """A DaemonSet keeps one pod running on every matching node, including nodes that join later."""

    api_version: str = always("apps/v1")
    kind: str = always("DaemonSet")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[DaemonSetSpec, about("Desired state.")] = empty(DaemonSetSpec)
    status: Annotated[DaemonSetStatus, about("Observed state. Set by the system, not by users.")] = empty(
        DaemonSetStatus
    )


def default_daemon_set(daemon_set: DaemonSet) -> DaemonSet:
    spec = fill(daemon_set.spec, revision_history_limit=10, update_strategy=DaemonSetUpdateStrategy())
    strategy = fill(spec.update_strategy or DaemonSetUpdateStrategy(), type="RollingUpdate")
    if strategy.type == "RollingUpdate":
        rolling = fill(strategy.rolling_update or RollingUpdateDaemonSet(), max_unavailable=1, max_surge=0)
        strategy = change(strategy, rolling_update=rolling)
    return change(daemon_set, spec=change(spec, update_strategy=strategy, template=default_template(spec.template)))


def check_daemon_set(errors: FieldErrors, daemon_set: DaemonSet) -> None:
    spec = daemon_set.spec
    errors.at_least("spec.minReadySeconds", spec.min_ready_seconds, 0)
    errors.at_least("spec.revisionHistoryLimit", spec.revision_history_limit, 0)
    _check_update(errors, spec)
    check_selected_template(errors, spec.selector, spec.template)


def _check_update(errors: FieldErrors, spec: DaemonSetSpec) -> None:
    strategy = spec.update_strategy
    if strategy is None:
        return
    path = "spec.updateStrategy"
    errors.one_of(f"{path}.type", strategy.type, ("OnDelete", "RollingUpdate"))
    rolling = strategy.rolling_update
    if rolling is None or strategy.type != "RollingUpdate":
        return
    check_amount(errors, rolling.max_unavailable, f"{path}.rollingUpdate.maxUnavailable", most_percent=100)
    check_amount(errors, rolling.max_surge, f"{path}.rollingUpdate.maxSurge", most_percent=100)
    no_unavailable, surges = is_zero(rolling.max_unavailable), not is_zero(rolling.max_surge)
    if no_unavailable and not surges:
        errors.required(f"{path}.rollingUpdate.maxUnavailable", "cannot be 0 when maxSurge is 0")
    elif surges and not no_unavailable:
        errors.invalid(
            f"{path}.rollingUpdate.maxSurge", rolling.max_surge, "may not be set when maxUnavailable is non-zero"
        )


def _daemon_set_row(daemon_set: DaemonSet, now: dt.datetime) -> list[Cell]:
    status, template = daemon_set.status, daemon_set.spec.template
    return [
        daemon_set.metadata.name,
        status.desired_number_scheduled,
        status.current_number_scheduled,
        status.number_ready,
        status.updated_number_scheduled or 0,
        status.number_available or 0,
        labels_text(template.spec.node_selector),
        age(daemon_set.metadata.creation_timestamp, now),
        *template_cells(template),
        selectors.format_object(daemon_set.spec.selector) or NONE,
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=DaemonSet,
        short_names=("ds",),
        categories=("all",),
        subresources=(STATUS,),
        generation=True,
        defaults=default_daemon_set,
        validate=check_daemon_set,
        validate_update=check_selector_update,
        columns=(
            NAME,
            Column("Desired", "Nodes that should run the pod.", type="integer"),
            Column("Current", "Nodes that should run the pod and do.", type="integer"),
            Column("Ready", "Nodes whose pod is ready.", type="integer"),
            Column("Up-to-date", "Nodes whose pod uses the latest template.", type="integer"),
            Column("Available", "Nodes whose pod has been ready for minReadySeconds.", type="integer"),
            Column("Node Selector", "Labels that a node must have."),
            AGE,
            *TEMPLATE,
        ),
        row=_daemon_set_row,
    ),
)
