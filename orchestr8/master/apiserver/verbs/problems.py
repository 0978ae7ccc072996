"""Serve /orchestr8/v1/problems: the one list of problems, as far as the caller may read what they are about."""

from __future__ import annotations

import functools
from collections.abc import Callable
from itertools import islice
from typing import Any

from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.problems import Problem, problem_json

_SENT = 1_000
_STATUS = Attributes(verb="get", path="/orchestr8/v1/status")
_LISTS_OF_STATUS = ("alarms", "problems", "warnings")
_KINDS = {kind.singular: kind for kind in kinds.KINDS}


async def answer(deps: ApiDeps, call: Call) -> Response:
    if call.rest or call.request.method != "GET":
        raise NotFound(NO_SUCH_RESOURCE)
    return json_response(await visible_problems(deps, call, call.request.query.text("namespace")))


async def visible_problems(deps: ApiDeps, call: Call, namespace: str = "") -> dict[str, Any]:
    """Return the caller's problems, JSON-able. Whoever may read the status gets all, and the rest of the status."""
    recent, is_whole = await deps.recent_status_fn(), call.may(_STATUS)
    may = functools.cache(call.may)
    seen = {
        id_: problem
        for id_, problem in recent.problems.items()
        if (not namespace or problem.subject.namespace == namespace) and (is_whole or _is_visible(problem, may))
    }
    status = {name: value for name, value in recent.status.items() if name not in _LISTS_OF_STATUS}
    return {
        "problems": [problem_json(id_, problem) for id_, problem in islice(seen.items(), _SENT)],
        "total": len(seen),
        "at": recent.at,
        "whole": is_whole,
        "status": status if is_whole else None,
    }


def _is_visible(problem: Problem, may: Callable[[Attributes], bool]) -> bool:
    """Return whether the caller could find this out himself. The cause of a problem of pods quotes their status."""
    kind_name, namespace, name = problem.subject.kind, problem.subject.namespace, problem.subject.name
    if not namespace:
        return False
    kind = _KINDS.get(kind_name)
    if (kind is None or problem.pods) and not may(Attributes("list", "", "pods", namespace=namespace)):
        return False
    return (
        kind is None
        or may(Attributes("list", kind.group, kind.plural, namespace=namespace))
        or may(Attributes("get", kind.group, kind.plural, namespace=namespace, name=name))
    )
