"""Serve /orchestr8/v1/rollback, which rolls back a workload together with the data of its namespace.

    GET  rollback/NS/PLURAL/NAME?revision=N             the plan; nothing changes
    POST rollback/NS/PLURAL/NAME  {revision, token}     run that plan as an operation (master/operations/route.py)

Both take a restore point as ``point`` instead of ``revision``. Without either, they use the default point (points.py).
The caller must be allowed to patch the workload and to delete the namespace's claims, which also discards their data.
"""

from __future__ import annotations

from orchestr8.api.operation import ROLLBACK, OperationSpec, RollbackParameters
from orchestr8.errors import NotFound
from orchestr8.master.access.operation_requests import check_no_release
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.operations.route import operation_spec, start_operation
from orchestr8.master.storage.restore_points.notes import WORKLOAD_TYPES, name_of
from orchestr8.master.storage.rollback.plan import describe_plan, plan_rollback
from orchestr8.master.storage.rollback.runner import check_token, rollback_permissions


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    request = call.request
    if request.method not in ("GET", "POST") or len(call.rest) != 3 or call.rest[1] not in WORKLOAD_TYPES:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, plural, name = call.rest
    for permission in rollback_permissions(namespace, plural, name):
        call.require(permission)
    await deps.store.read_barrier()
    workload = deps.store.view().get(WORKLOAD_TYPES[plural], namespace, name)
    if workload is None:
        raise NotFound(f'{plural}.apps "{name}" not found in namespace "{namespace}"')
    if plural == "deployments":  # the release would change the plan that the user is about to confirm
        check_no_release(deps.store.view(), namespace, name)
    if request.method == "GET":
        plan = await plan_rollback(deps, workload, request.query.number("revision") or 0, request.query.text("point"))
        return json_response(await describe_plan(deps, plan))
    params, target = request.json(RollbackParameters), name_of(workload)
    plan = await plan_rollback(deps, workload, params.revision, params.point)
    check_token(plan, params.token)
    spec = operation_spec(ROLLBACK, target, params)

    def is_same(other: OperationSpec) -> bool:  # the token changes once a rollback has set the template
        return other == spec or (plan.unfinished is not None and (other.type, other.target) == (ROLLBACK, target))

    return start_operation(deps, call, namespace, spec, is_same=is_same)
