"""PriorityClass: a named pod priority. Source: the Kubernetes API reference, scheduling.k8s.io/v1.

Two system classes exist in every cluster, and their values cannot be changed.
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import Int32, about, always, empty, fill
from orchestr8.api.machinery.columns import AGE, NAME, Cell, Column, age
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta
from orchestr8.api.validation.field_errors import FieldErrors

GROUP = "scheduling.k8s.io"
HIGHEST_USER_PRIORITY = 1_000_000_000
SYSTEM_CRITICAL = 2_000_000_000  # pods with at least this priority are critical
NODE_CRITICAL_PRIORITY = SYSTEM_CRITICAL + 1000
CLUSTER_CRITICAL, NODE_CRITICAL = "system-cluster-critical", "system-node-critical"
SYSTEM_PREFIX = "system-"
PREEMPTION_POLICIES = ("PreemptLowerPriority", "Never")


class PriorityClass(Object, frozen=True, kw_only=True):
    """A PriorityClass gives a name to a pod priority."""

    api_version: str = always(f"{GROUP}/v1")
    kind: str = always("PriorityClass")
    metadata: Annotated[ObjectMeta, about("Name, labels, owners and other object metadata.")] = empty(ObjectMeta)
    value: Annotated[Int32, about("Priority of the pods in this class. Higher is more important.")] = always(0)
    global_default: Annotated[bool | None, about("Whether this is the default for pods without a class.")] = None
    description: Annotated[str | None, about("When to use this class.")] = None
    preemption_policy: Annotated[
        str | None, about("Whether these pods may preempt others: PreemptLowerPriority or Never.")
    ] = None


def _system_class(name: str, value: int, description: str) -> PriorityClass:
    return PriorityClass(
        metadata=ObjectMeta(name=name),
        value=value,
        description=description,
        preemption_policy=PREEMPTION_POLICIES[0],
    )


SYSTEM_CLASSES = (
    _system_class(CLUSTER_CRITICAL, SYSTEM_CRITICAL, "For pods without which the cluster does not work."),
    _system_class(NODE_CRITICAL, NODE_CRITICAL_PRIORITY, "For pods without which their own node does not work."),
)


def is_critical(priority: int | None) -> bool:
    """Return whether a pod with this priority is critical: terminated last, and admitted when others are not."""
    return priority is not None and priority >= SYSTEM_CRITICAL


def default_priority_class(priority_class: PriorityClass) -> PriorityClass:
    return fill(priority_class, preemption_policy=PREEMPTION_POLICIES[0])


def check_priority_class(errors: FieldErrors, priority_class: PriorityClass) -> None:
    name = priority_class.metadata.name
    system = next((each for each in SYSTEM_CLASSES if each.metadata.name == name), None)
    if system is not None:
        if (priority_class.value, priority_class.global_default) != (system.value, system.global_default):
            errors.invalid(
                "value", priority_class.value, f"{name} is a system class and must have the value {system.value}"
            )
    elif name.startswith(SYSTEM_PREFIX):
        errors.forbidden("metadata.name", f"names that start with {SYSTEM_PREFIX!r} are reserved for the system")
    elif priority_class.value > HIGHEST_USER_PRIORITY:
        errors.forbidden(
            "value", f"may not be more than {HIGHEST_USER_PRIORITY}: higher values are reserved for the system"
        )
    errors.one_of("preemptionPolicy", priority_class.preemption_policy, PREEMPTION_POLICIES)


def check_priority_class_update(errors: FieldErrors, old: PriorityClass, new: PriorityClass) -> None:
    """Check that the value is unchanged, because existing pods keep the priority that they were created with."""
    if new.value != old.value:
        errors.invalid("value", new.value, "field is immutable: delete the class and create it again")
    if new.preemption_policy != old.preemption_policy:
        errors.invalid("preemptionPolicy", new.preemption_policy, "field is immutable")


def _priority_class_row(priority_class: PriorityClass, now: dt.datetime) -> list[Cell]:
    default = "true" if priority_class.global_default else "false"
    name = priority_class.metadata.name
    return [
        name,
        priority_class.value,
        default,
        age(priority_class.metadata.creation_timestamp, now),
        priority_class.preemption_policy or "",
    ]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=PriorityClass,
        generation=True,
        short_names=("pc",),
        namespaced=False,
        defaults=default_priority_class,
        validate=check_priority_class,
        validate_update=check_priority_class_update,
        columns=(
            NAME,
            Column("Value", "Priority of the pods in this class.", type="integer"),
            Column("Global-Default", "Whether this is the default for pods without a class."),
            AGE,
            Column("PreemptionPolicy", "Whether these pods may preempt others.", priority=1),
        ),
        row=_priority_class_row,
    ),
)
