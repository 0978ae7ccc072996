"""Write conditions as Gateway API wants them: when all is well the reason repeats the type."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

import msgspec

from orchestr8.api.custom.object import CustomObject
from orchestr8.clock import to_seconds

Json = dict[str, Any]
_MESSAGE_CHARACTERS_MAX = 1_024


class Fault(msgspec.Struct, frozen=True):
    """Says why something is not as it should be: by one of Gateway API's reasons, and in words for its owner."""

    reason: str
    message: str


class Finding(msgspec.Struct, frozen=True):
    """Holds a condition without its time and generation."""

    type: str
    status: str
    reason: str
    message: str = ""


def unless(type_: str, fault: Fault | None) -> Finding:
    """Return a condition that is True unless there is a fault."""
    return Finding(type_, "True", type_) if fault is None else Finding(type_, "False", fault.reason, fault.message)


def warning(type_: str, fault: Fault | None) -> list[Finding]:
    """Return a condition that is there only while there is a fault, and True then."""
    return [] if fault is None else [Finding(type_, "True", fault.reason, fault.message)]


def together(faults: Iterable[Fault]) -> Fault | None:
    """Return the first reason with all messages, or None."""
    distinct = list(dict.fromkeys(faults))
    return Fault(distinct[0].reason, "; ".join(each.message for each in distinct)) if distinct else None


def conditions(obj: CustomObject, before: Json, findings: Iterable[Finding], now: datetime) -> list[Json]:
    """Return the conditions to store. One whose status is as in ``before`` keeps its time, so rest writes nothing.

    ``before``: the part of the object's status that holds them. Types with a domain are other programs', and stay.
    """
    known = {each.get("type", ""): each for each in before.get("conditions") or ()}
    written = []
    for finding in findings:
        old = known.get(finding.type, {})
        since = old.get("lastTransitionTime") if old.get("status") == finding.status else None
        written.append(
            {
                "type": finding.type,
                "status": finding.status,
                "reason": finding.reason,
                "message": finding.message[:_MESSAGE_CHARACTERS_MAX],
                "observedGeneration": obj.metadata.generation,
                "lastTransitionTime": since or msgspec.to_builtins(to_seconds(now)),
            }
        )
    return [*written, *(each for type_, each in known.items() if "/" in type_)]
