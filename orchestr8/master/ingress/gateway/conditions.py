"""Build conditions in Gateway API's style, in which a healthy condition's reason equals its type."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

import msgspec

from orchestr8.api.custom.object import CustomObject
from orchestr8.util.clock import to_seconds

Json = dict[str, Any]
_MESSAGE_CHARACTERS_MAX = 1_024


class Fault(msgspec.Struct, frozen=True):
    """A problem with an object: a Gateway API reason and a message for the user."""

    reason: str
    message: str


class Finding(msgspec.Struct, frozen=True):
    """A condition without its timestamp and generation."""

    type: str
    status: str
    reason: str
    message: str = ""


def condition_unless(type_: str, fault: Fault | None) -> Finding:
    """Return a condition that is True unless there is a fault."""
    return Finding(type_, "True", type_) if fault is None else Finding(type_, "False", fault.reason, fault.message)


def warning(type_: str, fault: Fault | None) -> list[Finding]:
    """Return a True condition if there is a fault, and no condition otherwise."""
    return [] if fault is None else [Finding(type_, "True", fault.reason, fault.message)]


def merge_faults(faults: Iterable[Fault]) -> Fault | None:
    """Merge faults into one with the first reason and all messages. Return None if there are none."""
    distinct = list(dict.fromkeys(faults))
    return Fault(distinct[0].reason, "; ".join(each.message for each in distinct)) if distinct else None


def conditions(obj: CustomObject, before: Json, findings: Iterable[Finding], now: datetime) -> list[Json]:
    """Return the conditions to store. An unchanged status keeps its timestamp, so a steady state causes no writes.

    ``before`` is the part of the object's status that holds the conditions. Types with a domain prefix belong to other
    controllers and are preserved.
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
