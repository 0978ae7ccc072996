"""Serve /orchestr8/v1/problems: the cluster's problems, limited to objects that the caller may read."""

from __future__ import annotations

import functools
from collections.abc import Callable
from itertools import islice
from typing import Any

import msgspec

from orchestr8.api import kinds
from orchestr8.api.access.rules import Attributes
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.status.problems.causes import link_problems
from orchestr8.problems import Problem, problem_json, subject_of

_MAX_PROBLEMS = 1_000
_MAX_AFFECTED = 200  # per problem
_STATUS = Attributes(verb="get", path="/orchestr8/v1/status")
_PROBLEM_KEYS = ("alarms", "problems", "warnings")
_KINDS = {kind.singular: kind for kind in kinds.KINDS}


async def answer(deps: ApiDeps, call: Call) -> Response:
    if call.rest or call.request.method != "GET":
        raise NotFound(NO_SUCH_RESOURCE)
    return json_response(await visible_problems(deps, call, call.request.query.text("namespace")))


async def visible_problems(deps: ApiDeps, call: Call, namespace: str = "") -> dict[str, Any]:
    """Return the problems visible to the caller, as JSON-compatible data.

    A caller who may read the cluster status gets all problems and the rest of the status.
    """
    recent, sees_all = await deps.recent_status_fn(), call.may(_STATUS)
    may = functools.cache(call.may)
    visible = {
        id_: problem
        for id_, problem in recent.problems.items()
        if (not namespace or problem.subject.namespace == namespace) and (sees_all or is_visible(problem, may))
    }
    status = {name: value for name, value in recent.status.items() if name not in _PROBLEM_KEYS}
    listed = dict(islice(visible.items(), _MAX_PROBLEMS))
    masters = {each["name"]: each["address"] for each in status.get("masters", ())}
    links = link_problems(deps.store.view(), listed, masters)

    def with_links(id_: str) -> dict[str, Any]:
        subjects = map(subject_of, links[id_].affects)
        affects = [each for each in subjects if may(Attributes("list", "", "pods", namespace=each.namespace))]
        shown = msgspec.to_builtins(affects[:_MAX_AFFECTED])
        return problem_json(id_, listed[id_]) | {"causedBy": links[id_].caused_by, "affects": shown}

    return {
        "problems": list(map(with_links, listed)),
        "total": len(visible),
        "at": recent.at,
        "whole": sees_all,
        "status": status if sees_all else None,
    }


def is_visible(problem: Problem, may: Callable[[Attributes], bool]) -> bool:
    """Return whether the caller could discover this problem directly. Pod problems quote the pods' status."""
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


async def answer_status(deps: ApiDeps, call: Call) -> Response:
    if call.request.method not in ("GET", "HEAD") or call.rest:
        raise NotFound(NO_SUCH_RESOURCE)
    return json_response(await deps.status_fn())
