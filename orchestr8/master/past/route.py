"""Serve /orchestr8/v1/rewind. KIND is app, database, deployment, statefulset or daemonset. The target may be deleted.

GET  rewind/NS/KIND/NAME                                   its timeline: {entries, warnings}
GET  rewind/NS/KIND/NAME?to=MOMENT&data=false&include=A,B  the plan (preview.py); nothing changes
POST rewind/NS/KIND/NAME  RewindParameters                 start the operation and follow it (operations/route.py)
"""

from __future__ import annotations

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.upgrade_gate import Feature, require_upgraded
from orchestr8.api.operation import REWIND, OperationSpec, RewindParameters
from orchestr8.api.validation import syntax
from orchestr8.applications.boundary import DATABASE
from orchestr8.errors import BadRequest, NotFound
from orchestr8.master.access.operation_requests import check_no_release
from orchestr8.master.apiserver.deadline import extend_deadline
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.past.planner import check_permissions, plan_rewind, rollout_api, workload_permission
from orchestr8.master.past.preview import describe_plan
from orchestr8.master.past.scope import find_subject, parse_target
from orchestr8.master.past.timeline import read_timeline

_PLAN_SECONDS = 180.0  # a plan may read the backup target


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    if call.request.method not in ("GET", "POST") or len(call.rest) != 3 or syntax.label(namespace := call.rest[0]):
        raise NotFound(NO_SUCH_RESOURCE)
    target, api = parse_target("/".join(call.rest[1:])), rollout_api(deps, call.identity, namespace)
    if call.request.method == "GET" and not call.request.query.text("to"):
        call.require(workload_permission("get", namespace, target))
        return json_response({"entries": await read_timeline(api, target), "warnings": list(api.warnings)})
    may_patch = workload_permission("patch", namespace, target)
    if call.request.method == "GET" and (parameters := _query_parameters(call)).rolls_out and not call.may(may_patch):
        call.require(workload_permission("get", namespace, target))  # a viewer may compare revisions
        for resource in ("replicasets", "controllerrevisions"):
            call.require(Attributes("list", "apps", resource, namespace=namespace))
    else:
        call.require(may_patch)
        parameters = call.request.json(RewindParameters) if call.request.method == "POST" else _query_parameters(call)
        check_permissions(api, target, parameters)
    await deps.store.read_barrier()
    if not parameters.names_time:  # the release would change the plan that the user is about to confirm
        subject = find_subject(api.view, namespace, target)
        for name in (
            {target.name, *(each.metadata.name for each in subject.named)} if subject.scope.kind != DATABASE else ()
        ):
            check_no_release(api.view, namespace, name)
    if call.request.method == "GET":
        with extend_deadline(_PLAN_SECONDS):
            return json_response(await describe_plan(api, await plan_rewind(api, target, parameters), parameters))
    masters = (await deps.masters.describe())["masters"]  # any of them may become the leader that runs it
    require_upgraded(Feature.REWIND, {each["name"]: each.get("version") or "" for each in masters})
    spec = operation_spec(REWIND, str(target), parameters)

    def is_same(other: OperationSpec) -> bool:
        """The token of a repeated command differs once the running operation has changed something."""
        return msgspec.structs.replace(other, parameters=other.parameters | {"token": ""}) == msgspec.structs.replace(
            spec, parameters=spec.parameters | {"token": ""}
        )

    return start_operation(deps, call, namespace, spec, is_same=is_same)


def _query_parameters(call: Call) -> RewindParameters:
    query = call.request.query
    fields = {"to": query.text("to"), "data": query.text("data") != "false", "image": query.text("image")}
    fields["objects"] = query.text("objects") != "false"
    try:
        return msgspec.convert(
            fields | {"include": [*filter(None, query.text("include").split(","))]}, RewindParameters
        )
    except msgspec.ValidationError as error:
        raise BadRequest(f"{error}. A shared part is named like database/db, pvc/files or secret/keys") from error
