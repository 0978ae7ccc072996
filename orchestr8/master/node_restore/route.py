"""Serve /orchestr8/v1/node-restores. Both requests take NodeRestoreParameters, and respond with lines of progress.

POST node-restores/NODE?dryRun=All   return the plan (plan.py); nothing changes
POST node-restores/NODE              start the operation and follow it (operations/route.py)
"""

from __future__ import annotations

from orchestr8.api.cluster.drain import DRAIN_NAMESPACE
from orchestr8.api.cluster.upgrade_gate import Feature, require_upgraded
from orchestr8.api.operation import NODE_RESTORE, NodeRestoreParameters, operation_command
from orchestr8.api.validation import syntax
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.node_restore.plan import NodeRestorePlan
from orchestr8.master.node_restore.preparation import check_may_restore, prepare_plan
from orchestr8.master.operations.progress import Progress, progress_response
from orchestr8.master.operations.route import operation_spec, start_operation


async def answer(deps: FeatureDeps, call: Call) -> AnyResponse:
    if call.request.method != "POST" or len(call.rest) != 1:
        raise NotFound(NO_SUCH_RESOURCE)
    call.require_path()
    await deps.store.read_barrier()
    check_may_restore(call.identity, deps.store.view())
    if syntax.subdomain(name := call.rest[0]):
        raise NotFound(f"nodes {name[:80]!r} not found")
    masters = (await deps.masters.describe())["masters"]  # any of them may become the leader that runs it
    require_upgraded(Feature.NODE_RESTORE, {each["name"]: each.get("version") or "" for each in masters})
    spec = operation_spec(NODE_RESTORE, f"node/{name}", parameters := call.request.json(NodeRestoreParameters))
    requests = unfinished_requests(deps.store.view(), DRAIN_NAMESPACE)
    running = next((each for each in requests if (each.spec.type, each.spec.target) == (spec.type, spec.target)), None)
    if running is not None and running.spec != spec:
        follow = operation_command("follow", running.name, running.namespace)
        raise Conflict(f"node {name} is already being restored with other options. To wait for that: {follow}")

    async def preview(progress: Progress) -> NodeRestorePlan | None:
        """A restore that is running has no plan to confirm."""
        return await prepare_plan(deps, name, parameters) if running is None else None

    if call.request.query.text("dryRun"):
        return call.stream(progress_response(preview), None)
    return start_operation(deps, call, DRAIN_NAMESPACE, spec)
