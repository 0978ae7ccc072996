"""Detect Gateway API resources that are not served, using the conditions that their controller wrote. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator
from shlex import quote
from typing import Any

from orchestr8.master.ingress.gateway import CONTROLLER, objects
from orchestr8.master.ingress.gateway.hosts import survey
from orchestr8.master.ingress.gateway.objects import Parsed
from orchestr8.master.ingress.gateway.status import HOST_CONFLICT
from orchestr8.problems import Problem
from orchestr8.store.view import View

_GOOD = ("Accepted", "Programmed", "ResolvedRefs")
_BAD = ("PartiallyInvalid", HOST_CONFLICT)


def unserved_gateways(view: View, now: dt.datetime) -> list[Problem]:
    """Return a problem for each of our Gateways, ListenerSets, routes and policies that is not fully served."""
    return view.derived(objects.KINDS | {"ClusterSettings"}, _unserved)


def _unserved(view: View) -> list[Problem]:
    found = survey(view)
    resources = [
        *(owner for gateway in found.gateways for owner in (*gateway.listeners, *gateway.outsiders)),
        *(each.resource for each in found.routes),
        *(each.resource for each in found.policies),
    ]
    return [
        Problem(
            reason="NotServed",
            cause="; ".join(dict.fromkeys(condition.get("message", "") for condition in faults)),
            hurts=f"{each.kind.lower()} {each.namespace}/{each.name}",
            remedy=f"orchestr8 describe {quote(each.kind.lower())} {quote(each.name)} -n {each.namespace}",
            since=min(filter(None, map(_since, faults)), default=None),
        )
        for each in resources
        if (faults := list(_failing_conditions(each)))
    ]


def _since(condition: dict[str, Any]) -> dt.datetime | None:
    try:
        return dt.datetime.fromisoformat(condition.get("lastTransitionTime", "")).astimezone(dt.UTC)
    except (TypeError, ValueError, OverflowError):  # any client with write access to the status can set this field
        return None


def _failing_conditions(resource: Parsed[Any]) -> Iterator[dict[str, Any]]:
    status = resource.obj.status or {}
    entries = [*status.get("parents", ()), *status.get("ancestors", ())]
    for part in (*status.get("listeners", ()), status, *(e for e in entries if e.get("controllerName") == CONTROLLER)):
        for condition in part.get("conditions", ()):
            # Skip summary conditions: the listeners have already reported the details.
            is_summary = condition.get("reason", "").startswith("ListenersNot")
            if not is_summary and condition.get("type") in {"True": _BAD, "False": _GOOD}.get(
                condition.get("status"), ()
            ):
                yield condition
