"""Define PodDisruptionBudget: how many pods may be taken away at once. Source: the API reference, policy/v1."""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api import syntax
from orchestr8.api.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.field_errors import FieldErrors
from orchestr8.api.fields import ApiStruct, Int32, Int64, IntOrString, Time, about, always, empty
from orchestr8.api.kind import STATUS, Kind
from orchestr8.api.meta import Condition, LabelSelector, Object, ObjectMeta
from orchestr8.api.metadata_rules import check_selector
from orchestr8.api.workloads.template_rules import check_amount

GROUP = "policy"
ALWAYS_ALLOW = "AlwaysAllow"
EVICTION_POLICIES = ("IfHealthyBudget", ALWAYS_ALLOW)


class PodDisruptionBudgetSpec(ApiStruct, frozen=True, kw_only=True):
    """PodDisruptionBudgetSpec selects the protected pods and says how many of them may be missing."""

    max_unavailable: Annotated[
        IntOrString | None, about("How many of the wanted pods may be missing, as number or percentage.")
    ] = None
    min_available: Annotated[
        IntOrString | None, about("How many pods must be left, as number or as percentage of the wanted ones.")
    ] = None
    selector: Annotated[
        LabelSelector | None, about("Which pods are protected; an empty selector means all.", strategy="replace")
    ] = None
    unhealthy_pod_eviction_policy: Annotated[
        str | None,
        about("When pods that are not ready may go: IfHealthyBudget (enough others are ready) or AlwaysAllow."),
    ] = None


class PodDisruptionBudgetStatus(ApiStruct, frozen=True, kw_only=True):
    """PodDisruptionBudgetStatus describes how many protected pods may be evicted at the moment."""

    conditions: Annotated[tuple[Condition, ...], about("Aspects of the state, one per type.", merge_key="type")] = ()
    current_healthy: Annotated[Int32, about("Protected pods that are ready.")] = always(0)
    desired_healthy: Annotated[Int32, about("How many of them must stay ready.")] = always(0)
    disrupted_pods: Annotated[
        dict[str, Time], about("Pods that somebody is about to delete, with the time since when; they do not count.")
    ] = {}
    disruptions_allowed: Annotated[Int32, about("How many more pods may be taken away now.")] = always(0)
    expected_pods: Annotated[Int32, about("How many pods are wanted.")] = always(0)
    observed_generation: Annotated[Int64 | None, about("The generation of the spec that this was computed from.")] = (
        None
    )


class PodDisruptionBudget(Object, frozen=True, kw_only=True):
    """A PodDisruptionBudget keeps evictions, such as those of a drain, from removing too many of its pods at once."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("PodDisruptionBudget")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and what the server records.")] = empty(ObjectMeta)
    spec: Annotated[PodDisruptionBudgetSpec, about("Desired state.")] = empty(PodDisruptionBudgetSpec)
    status: Annotated[PodDisruptionBudgetStatus, about("Observed state; set by the system, not by users.")] = empty(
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
            Column("Min Available", "How many pods must be left."),
            Column("Max Unavailable", "How many pods may be missing."),
            Column("Allowed Disruptions", "How many more pods may be taken away now.", type="integer"),
            AGE,
        ),
        row=_budget_row,
    ),
)
