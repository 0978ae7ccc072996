"""Serve administrators' requests to control a node's host.

    POST /orchestr8/v1/nodes/NAME/reboot         {boot_id}: reboot, unless the host has already rebooted since
    POST /orchestr8/v1/nodes/NAME/start-master   {address, token}: also join the host as a master
    POST /orchestr8/v1/nodes/NAME/stop-master    {}: stop a removed master and delete its state and keys
    POST /orchestr8/v1/nodes/NAME/stop-worker    {}: permanently stop the worker and its pods

The node's worker performs the action (worker/host_control.py).
"""

from __future__ import annotations

from typing import Any

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.errors import BadRequest, Forbidden, NotFound, OutcomeUnknown, Unavailable
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.rpc.methods.workers import HOST_CONTROL, HostAction

_ACTIONS = ("reboot", "start-master", "stop-master", "stop-worker")
_STOPS_THE_WORKER = ("reboot", "stop-worker")


async def control(deps: FeatureDeps, call: Call) -> Response:
    """Forward an action to a node.

    Raises Forbidden, NotFound, Conflict, Unavailable, OutcomeUnknown, or the worker's error.
    """
    if call.request.method != "POST" or len(call.rest) != 2 or call.rest[1] not in _ACTIONS:
        raise NotFound(NO_SUCH_RESOURCE)
    name, action = call.rest
    view = deps.store.view()
    if not is_admin(call.identity, view):
        raise Forbidden(
            f'User "{call.identity.user}" may not reboot hosts or change their roles: only administrators may'
        )
    if view.get(Node, "", name) is None:
        raise NotFound(f'nodes "{name}" not found')
    params: dict[str, Any] = {**call.request.json(dict[str, str]), "action": action}
    if action == "stop-master":
        await deps.store.read_barrier()  # another master may have only just acknowledged the removal
        params["members"] = [each["name"] for each in (await deps.masters.describe())["masters"]]
    try:
        async with HOST_CONTROL.open_on(deps.sessions, name, msgspec.convert(params, HostAction)) as stream:
            try:
                await stream.receive()
            except Unavailable as error:
                if action not in _STOPS_THE_WORKER:
                    raise
                # A successful action can close the worker's connection before the response is sent.
                raise OutcomeUnknown(f"node {name} did not confirm {action}: {error.message}") from error
    except msgspec.ValidationError as error:
        raise BadRequest(f"params: {error}") from error
    except trio.EndOfChannel as error:
        raise OutcomeUnknown(f"node {name} did not confirm {action}") from error
    return Response(body=b"{}")
