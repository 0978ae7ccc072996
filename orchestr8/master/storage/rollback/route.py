"""Serve /orchestr8/v1/rollback, which rolls back a workload together with the data of its namespace.

    GET  rollback/NS/PLURAL/NAME?revision=N             the plan; nothing changes
    POST rollback/NS/PLURAL/NAME  {revision, token}     run that plan, with progress (master/storage/progress.py)

The caller must be allowed to patch the workload and to delete the namespace's claims, which also discards their data.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestr8.api.access.rules import Attributes
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.storage.progress import Progress, progress_response
from orchestr8.master.storage.rollback.notes import WORKLOAD_TYPES
from orchestr8.master.storage.rollback.plan import describe_plan, plan_rollback
from orchestr8.master.storage.rollback.runner import DataRollback


class _RollbackParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    revision: int
    token: str
    point: str = ""


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    request = call.request
    if request.method not in ("GET", "POST") or len(call.rest) != 3 or call.rest[1] not in WORKLOAD_TYPES:
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, plural, name = call.rest
    call.require(Attributes("patch", "apps", plural, namespace=namespace, name=name))
    call.require(Attributes("delete", "", "persistentvolumeclaims", namespace=namespace))
    await deps.store.read_barrier()
    workload = deps.store.view().get(WORKLOAD_TYPES[plural], namespace, name)
    if workload is None:
        raise NotFound(f'{plural}.apps "{name}" not found in namespace "{namespace}"')
    if request.method == "GET":
        plan = await plan_rollback(deps, workload, request.query.number("revision") or 0, request.query.text("point"))
        return json_response(await describe_plan(deps, plan))
    params = request.json(_RollbackParams)
    plan = await plan_rollback(deps, workload, params.revision, params.point)
    if plan.token != params.token:
        raise Conflict("the revisions or snapshots have changed, so nothing was rolled back: run the command again")

    async def roll_back(progress: Progress) -> dict[str, Any]:
        record = await DataRollback(deps, plan, call.identity, progress.step).run()
        return {"revision": record.revision, "undoRevision": record.undo_revision, "undoPoint": record.undo_snapshot}

    return progress_response(roll_back)
