"""Helpers for reading ``status.conditions`` of any kind.

Kind-specific checks are properties of the model, such as ``pod.has_finished`` and ``node.is_ready``. The CLI works with
plain JSON documents and uses this module because it imports no models, which keeps startup fast.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from datetime import datetime

C = TypeVar("C", bound=Any)

# Terminal pod phases: no container is running or will be restarted.
FINISHED_PHASES = ("Succeeded", "Failed")


def find_condition(obj: Any, *types: str) -> Any | None:
    """Return the first condition of one of these types in the object's status, or None."""
    return next((condition for condition in obj.status.conditions if condition.type in types), None)


def condition_status(obj: Any, type_: str) -> str:
    """Return the condition's status (True, False or Unknown), or Unknown if the condition is missing."""
    condition = find_condition(obj, type_)
    return condition.status if condition is not None else "Unknown"


def has_condition(obj: Any, type_: str) -> bool:
    """Return whether the object has the condition with status True."""
    return condition_status(obj, type_) == "True"


def replace_condition(conditions: Iterable[C], new: C) -> tuple[C, ...]:
    """Return the conditions with ``new`` replacing the condition of its type, or appended if there is none."""
    by_type = {condition.type: condition for condition in conditions}
    return tuple({**by_type, new.type: new}.values())


def transition_time(before: Any | None, status: str | None, now: datetime) -> datetime:
    """Return a condition's lastTransitionTime, which is ``now`` if the status has changed.

    ``before`` is the previous state of the condition.
    """
    since: datetime | None = before.last_transition_time if before is not None and before.status == status else None
    return since or now


def document_is_ready(document: Mapping[str, Any]) -> bool:
    """Return whether a pod or node, given as a plain JSON document, is ready."""
    conditions = (document.get("status") or {}).get("conditions") or ()
    return any(condition.get("type") == "Ready" and condition.get("status") == "True" for condition in conditions)


def document_has_finished(document: Mapping[str, Any]) -> bool:
    """Return whether a pod, as a plain JSON document, has succeeded or failed."""
    return (document.get("status") or {}).get("phase") in FINISHED_PHASES
