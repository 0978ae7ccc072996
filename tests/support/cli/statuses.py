"""Responses of the status route and the masters' route, for the fake API server."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any


def reporting(warnings: Sequence[str] = (), alarms: Sequence[str] = ()) -> dict[str, Any]:
    """Return the fields in which a master reports problems with these causes."""
    problems = [
        {"reason": f"Reason{number}", "cause": cause, "hurts": "the cluster", "remedy": "orchestr8 doctor"}
        for number, cause in enumerate((*alarms, *warnings))
    ]
    return {"problems": problems, "warnings": list(warnings), "alarms": list(alarms)}


def status_response(warnings: Sequence[str] = (), alarms: Sequence[str] = (), **fields: Any) -> dict[str, Any]:
    return {"quorum": True, "masters": [], "nodesLackingDrbd": [], **reporting(warnings, alarms), **fields}
