"""PodDisruptionBudget: a limit on concurrent evictions. Source: the Kubernetes API reference, policy/v1."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, Int32, Int64, IntOrString, Time, about, always, empty
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import STATUS, Kind
from orchestr8.api.meta import Condition, LabelSelector, Object, ObjectMeta
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.validation.metadata import check_selector
from orchestr8.api.workloads.template_validation import check_amount

GROUP = "policy"
ALWAYS_ALLOW = "AlwaysAllow"
EVICTION_POLICIES = ("IfHealthyBudget", ALWAYS_ALLOW)


class PodDisruptionBudgetSpec(ApiStruct, frozen=True, kw_only=True):
    """PodDisruptionBudgetSpec selects the protected pods and limits how many of them may be unavailable."""

    max_unavailable: Annotated[
        IntOrString | None, about("Number or percentage of the expected pods that may be unavailable.")
    ] = None
    min_available: Annotated[
        IntOrString | None, about("Number or percentage of the expected pods that must stay available.")
    ] = None
    selector: Annotated[
        LabelSelector | None, about("Selects the protected pods. An empty selector matches all.", strategy="replace")
    ] = None
    unhealthy_pod_eviction_policy: Annotated[
        str | None,
        about("When unready pods may be evicted: IfHealthyBudget (if enough others are ready) or AlwaysAllow."),
    ] = None


class PodDisruptionBudgetStatus(ApiStruct, frozen=True, kw_only=True):
    """PodDisruptionBudgetStatus describes how many protected pods may currently be evicted."""

    conditions: Annotated[tuple[Condition, ...], about("Current conditions, one per type.", merge_key="type")] = ()
    current_healthy: Annotated[Int32, about("Protected pods that are ready.")] = always(0)
    desired_healthy: Annotated[Int32, about("Number of pods that must stay ready.")] = always(0)
    disrupted_pods: Annotated[
        dict[str, Time], about("Pods whose eviction is in progress, with its start time. They do not count as healthy.")
    ] = {}
    disruptions_allowed: Annotated[Int32, about("Number of pods that may currently be evicted.")] = always(0)
    expected_pods: Annotated[Int32, about("Number of pods that are expected to exist.")] = always(0)
    observed_generation: Annotated[Int64 | None, about("Generation of the spec that this status is based on.")] = None


class PodDisruptionBudget(Object, frozen=True, kw_only=True):
    """A PodDisruptionBudget keeps evictions, such as those of a drain, from removing too many of its pods at once."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("PodDisruptionBudget")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    spec: Annotated[PodDisruptionBudgetSpec, about("Desired state.")] = empty(PodDisruptionBudgetSpec)
    status: Annotated[PodDisruptionBudgetStatus, about("Observed state. Set by the system, not by users.")] = empty(
        PodDisruptionBudgetStatus
    )


def check_budget(errors: FieldErrors, budget: PodDisruptionBudget) -> None:
    spec = budget.spec
    if spec.min_available is not None and spec.max_unavailable is not None:
        errors.invalid("spec", spec, "minAvailable and maxUnavailable cannot be both set")
    check_amount(errors, spec.min_available, "spec.minAvailable", most_percent=100)
    check_amount(errors, spec.max_unavailable, "spec.maxUnavailable", most_percent=100)
    errors.one_of("spec.unhealthyPodEvictionPolicy", spec.unhealthy_pod_eviction_policy, EVICTION_POLICIES)
    if spec.selector is not None:
        check_selector(errors, spec.selector, "spec.selector")


def _budget_row(budget: PodDisruptionBudget, now: dt.datetime) -> list[Cell]:
    amounts = (budget.spec.min_available, budget.spec.max_unavailable)
    return [
        budget.metadata.name,
        *("N/A" if amount is None else str(amount) for amount in amounts),
        budget.status.disruptions_allowed,
        age(budget.metadata.creation_timestamp, now),
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=PodDisruptionBudget,
        name_syntax=syntax.path_segment,
        short_names=("pdb",),
        subresources=(STATUS,),
        generation=True,
        validate=check_budget,
        columns=(
            NAME,
            Column("Min Available", "Pods that must stay available."),
            Column("Max Unavailable", "Pods that may be unavailable."),
            Column("Allowed Disruptions", "Number of pods that may currently be evicted.", type="integer"),
            AGE,
        ),
        row=_budget_row,
    ),
)
