"""Serve /orchestr8/v1/rewind. The application need not exist any more.

GET  rewind/NS/NAME                     its timeline: {entries, warnings}
GET  rewind/NS/NAME?to=TIME             the plan; nothing changes
POST rewind/NS/NAME  RewindParameters   start the operation and follow it (master/operations/route.py)
"""

from __future__ import annotations

from orchestr8.api.access.rules import Attributes
from orchestr8.api.operation import REWIND
from orchestr8.api.validation import syntax
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.past.plan import RewindParameters, plan_rewind, rewind_api
from orchestr8.master.past.timeline import read_timeline
from orchestr8.master.past.versions import label_of
from orchestr8.master.storage.rollback.runner import rollback_permissions


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    if call.request.method not in ("GET", "POST") or len(call.rest) != 2 or any(map(syntax.label, call.rest)):
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, name = call.rest
    call.require(Attributes("list", "apps", "deployments", namespace=namespace))
    if call.request.method == "POST":
        for permission in rollback_permissions(namespace, "deployments", name):
            call.require(permission)
        spec = operation_spec(REWIND, f"app/{name}", call.request.json(RewindParameters))
        return start_operation(deps, call, namespace, spec)
    api = rewind_api(deps, call.identity, namespace)
    if not (to := call.request.query.text("to")):
        return json_response({"entries": await read_timeline(api, name), "warnings": list(api.warnings)})
    plan = await plan_rewind(api, name, RewindParameters(to))
    return json_response(
        {
            "at": RewindParameters(to).at,
            "token": plan.token,
            "changes": [each.describe() for each in plan.changes],
            "data": [{"claim": each.claim, "at": each.at, "origin": each.origin} for each in plan.data],
            "remarks": plan.remarks,
            "isPartial": bool(plan.kept),
            "restarted": [label_of(key) for key in plan.workloads if plan.wanted.get(key, True)],
            "pausesBranch": plan.follows_branch,
            "warnings": list(api.warnings),
        }
    )
