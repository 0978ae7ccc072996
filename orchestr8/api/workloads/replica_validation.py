"""Defaults, validation and table columns for ReplicaSet and Deployment."""

from __future__ import annotations

import datetime as dt

from orchestr8.api.fields import change, fill
from orchestr8.api.machinery import selectors
from orchestr8.api.machinery.columns import AGE, NAME, NONE, TEMPLATE, Cell, Column, age, template_cells
from orchestr8.api.machinery.conditions import has_condition
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.pods.defaults import default_template
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.workloads.replicas import (
    SCALE,
    Deployment,
    DeploymentSpec,
    DeploymentStrategy,
    ReplicaSet,
    RollingUpdateDeployment,
)
from orchestr8.api.workloads.sleep import SLEEPING
from orchestr8.api.workloads.template_validation import (
    check_amount,
    check_selected_template,
    check_selector_update,
    is_zero,
)


def default_replica_set(replica_set: ReplicaSet) -> ReplicaSet:
    spec = fill(replica_set.spec, replicas=1)
    return change(replica_set, spec=change(spec, template=default_template(spec.template)))


def default_deployment(deployment: Deployment) -> Deployment:
    spec = fill(
        deployment.spec,
        replicas=1,
        revision_history_limit=10,
        progress_deadline_seconds=600,
        strategy=DeploymentStrategy(),
    )
    return change(
        deployment,
        spec=change(spec, strategy=_default_strategy(spec.strategy), template=default_template(spec.template)),
    )


def _default_strategy(strategy: DeploymentStrategy | None) -> DeploymentStrategy:
    strategy = fill(strategy or DeploymentStrategy(), type="RollingUpdate")
    if strategy.type != "RollingUpdate":
        return strategy
    rolling = fill(strategy.rolling_update or RollingUpdateDeployment(), max_unavailable="25%", max_surge="25%")
    return change(strategy, rolling_update=rolling)


def check_replica_set(errors: FieldErrors, replica_set: ReplicaSet) -> None:
    spec = replica_set.spec
    errors.at_least("spec.replicas", spec.replicas, 0)
    errors.at_least("spec.minReadySeconds", spec.min_ready_seconds, 0)
    check_selected_template(errors, spec.selector, spec.template)


def check_deployment(errors: FieldErrors, deployment: Deployment) -> None:
    spec = deployment.spec
    errors.at_least("spec.replicas", spec.replicas, 0)
    errors.at_least("spec.minReadySeconds", spec.min_ready_seconds, 0)
    errors.at_least("spec.revisionHistoryLimit", spec.revision_history_limit, 0)
    deadline = spec.progress_deadline_seconds
    errors.at_least("spec.progressDeadlineSeconds", deadline, 0)
    if deadline is not None and deadline <= (spec.min_ready_seconds or 0):
        errors.invalid("spec.progressDeadlineSeconds", deadline, "must be greater than minReadySeconds")
    _check_strategy(errors, spec)
    check_selected_template(errors, spec.selector, spec.template)


def _check_strategy(errors: FieldErrors, spec: DeploymentSpec) -> None:
    strategy = spec.strategy
    if strategy is None:
        return
    rolling = strategy.rolling_update
    match strategy.type:
        case "Recreate":
            if rolling is not None:
                errors.forbidden(
                    "spec.strategy.rollingUpdate", "may not be specified when strategy `type` is 'Recreate'"
                )
        case "RollingUpdate":
            if rolling is None:
                errors.required("spec.strategy.rollingUpdate", "this should be defaulted and never be nil")
                return
            path = "spec.strategy.rollingUpdate"
            check_amount(errors, rolling.max_unavailable, f"{path}.maxUnavailable", most_percent=100)
            check_amount(errors, rolling.max_surge, f"{path}.maxSurge", most_percent=None)
            if is_zero(rolling.max_unavailable) and is_zero(rolling.max_surge):
                errors.invalid(f"{path}.maxUnavailable", rolling.max_unavailable, "may not be 0 when `maxSurge` is 0")
        case _:
            errors.not_supported("spec.strategy.type", strategy.type, ("Recreate", "RollingUpdate"))


def _deployment_row(deployment: Deployment, now: dt.datetime) -> list[Cell]:
    status = deployment.status
    return [
        deployment.metadata.name,
        "asleep"
        if has_condition(deployment, SLEEPING)
        else f"{status.ready_replicas or 0}/{deployment.spec.replicas or 0}",
        status.updated_replicas or 0,
        status.available_replicas or 0,
        age(deployment.metadata.creation_timestamp, now),
        *template_cells(deployment.spec.template),
        selectors.format_object(deployment.spec.selector) or NONE,
    ]


def _replica_set_row(replica_set: ReplicaSet, now: dt.datetime) -> list[Cell]:
    return [
        replica_set.metadata.name,
        replica_set.spec.replicas or 0,
        replica_set.status.replicas,
        replica_set.status.ready_replicas or 0,
        age(replica_set.metadata.creation_timestamp, now),
        *template_cells(replica_set.spec.template),
        selectors.format_object(replica_set.spec.selector) or NONE,
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ReplicaSet,
        short_names=("rs",),
        categories=("all",),
        subresources=(STATUS, SCALE),
        level=0,
        generation=True,
        selectable_fields={"status.replicas": lambda obj: str(obj.status.replicas)},
        defaults=default_replica_set,
        validate=check_replica_set,
        validate_update=check_selector_update,
        columns=(
            NAME,
            Column("Desired", "Desired number of pods.", type="integer"),
            Column("Current", "Current number of pods.", type="integer"),
            Column("Ready", "Number of ready pods.", type="integer"),
            AGE,
            *TEMPLATE,
        ),
        row=_replica_set_row,
    ),
    Kind(
        cls=Deployment,
        short_names=("deploy",),
        categories=("all",),
        subresources=(STATUS, SCALE),
        level=0,
        generation=True,
        defaults=default_deployment,
        validate=check_deployment,
        validate_update=check_selector_update,
        columns=(
            NAME,
            Column("Ready", "Number of ready pods out of the desired number."),
            Column("Up-to-date", "Number of pods that use the latest template.", type="integer"),
            Column("Available", "Number of pods that have been ready for minReadySeconds.", type="integer"),
            AGE,
            *TEMPLATE,
        ),
        row=_deployment_row,
    ),
)
