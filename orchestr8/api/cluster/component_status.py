"""Define ComponentStatus, which `kubectl get componentstatuses` and older tools read. It is never stored.

Source: the Kubernetes API reference, "ComponentStatus".
"""

from __future__ import annotations

import datetime as dt
from typing import Annotated

from orchestr8.api.columns import NAME, Cell, Column
from orchestr8.api.fields import ApiStruct, about, always, empty
from orchestr8.api.kind import Kind
from orchestr8.api.meta import Object, ObjectMeta


class ComponentCondition(ApiStruct, frozen=True, kw_only=True):
    """A ComponentCondition says whether a component works."""

    type: Annotated[str, about("Always Healthy.")] = always("")
    status: Annotated[str, about("True or False.")] = always("")
    error: Annotated[str | None, about("Why it does not work.")] = None
    message: Annotated[str | None, about("What it says when it works.")] = None


class ComponentStatus(Object, frozen=True, kw_only=True):
    """A ComponentStatus reports on a part of the masters, by Kubernetes' name for it."""

    api_version: str = always("v1")
    kind: str = always("ComponentStatus")
    metadata: Annotated[ObjectMeta, about("Name of the part.")] = empty(ObjectMeta)
    conditions: Annotated[tuple[ComponentCondition, ...], about("Its health.", merge_key="type")] = ()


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
            Column("Status", "Whether it works."),
            Column("Message", "What it says when it works."),
            Column("Error", "Why it does not work."),
        ),
        row=_row,
    ),
)
