"""Serve POST /orchestr8/v1/awake/NS/KIND/NAME, which wakes the pods of a Deployment or Service for a command."""

from __future__ import annotations

from orchestr8.api.access.rules import Attributes
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import AnyResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.sleep.groups import groups_in
from orchestr8.master.sleep.waking import wake


async def answer(deps: ApiDeps, call: Call) -> AnyResponse:
    match call.request.method, call.rest:
        case "POST", [namespace, ("Deployment" | "Service") as kind, name]:
            execute, forward = (
                Attributes("create", "", "pods", subresource=each, namespace=namespace)
                for each in ("exec", "portforward")
            )
            call.require(forward if call.may(forward) else execute)
            await deps.store.read_barrier()
            if kind == "Service":
                groups = groups_in(deps.store.view(), namespace)
                name = next((each.main.metadata.name for each in groups if name in each.services), "")
            await wake(deps, namespace, name)
            return json_response({})
    raise NotFound(NO_SUCH_RESOURCE)
