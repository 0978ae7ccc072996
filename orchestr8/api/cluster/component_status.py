"""ComponentStatus, which `kubectl get componentstatuses` and older tools read. It is never stored.

Source: the Kubernetes API reference, "ComponentStatus".
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.fields import ApiStruct, about, always, empty
from orchestr8.api.machinery.columns import NAME, Cell, Column
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta


class ComponentCondition(ApiStruct, frozen=True, kw_only=True):
    """A ComponentCondition reports whether a component is healthy."""

    type: Annotated[str, about("Always Healthy.")] = always("")
    status: Annotated[str, about("True or False.")] = always("")
    error: Annotated[str | None, about("Error reported by an unhealthy component.")] = None
    message: Annotated[str | None, about("Message reported by a healthy component.")] = None


class ComponentStatus(Object, frozen=True, kw_only=True):
    """A ComponentStatus reports the health of a control plane component, under its Kubernetes name."""

    api_version: str = always("v1")
    kind: str = always("ComponentStatus")
    metadata: Annotated[ObjectMeta, about("Name of the component.")] = empty(ObjectMeta)
    conditions: Annotated[tuple[ComponentCondition, ...], about("Health of the component.", merge_key="type")] = ()


def _row(component: ComponentStatus, now: dt.datetime) -> list[Cell]:
    health = next(iter(component.conditions), ComponentCondition())
    status = {"True": "Healthy", "False": "Unhealthy"}.get(health.status, "Unknown")
    return [component.metadata.name, status, health.message or "", health.error or ""]


KINDS: tuple[Kind, ...] = (
    Kind(
        cls=ComponentStatus,
        short_names=("cs",),
        namespaced=False,
        verbs=("get", "list"),
        level=2,
        columns=(
            NAME,
            Column("Status", "Whether the component is healthy."),
            Column("Message", "Message reported by a healthy component."),
            Column("Error", "Error reported by an unhealthy component."),
        ),
        row=_row,
    ),
)
