"""Serve what administrators ask of a node's host.

    POST /orchestr8/v1/nodes/NAME/reboot         {boot_id}: unless the host has booted since
    POST /orchestr8/v1/nodes/NAME/start-master   {address, token}: the host joins as a master, too
    POST /orchestr8/v1/nodes/NAME/stop-master    {}: of a removed master; its state and keys are deleted
    POST /orchestr8/v1/nodes/NAME/stop-worker    {}: for good, with its pods

The node's worker carries these out (worker/host_control.py).
"""

from __future__ import annotations

from typing import Any

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.errors import Conflict, Forbidden, NotFound, OutcomeUnknown
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Identity, Request, Response
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE

_ACTIONS = ("reboot", "start-master", "stop-master", "stop-worker")


async def control(deps: ApiDeps, request: Request, rest: list[str], identity: Identity) -> Response:
    """Pass an action to a node; ``rest`` is the path behind /orchestr8/v1/nodes.

    Raises Forbidden, NotFound, Conflict, Unavailable, OutcomeUnknown and what the worker raises.
    """
    if request.method != "POST" or len(rest) != 2 or rest[1] not in _ACTIONS:
        raise NotFound(NO_SUCH_RESOURCE)
    name, action = rest
    view = deps.store.view()
    if not is_admin(identity, view):
        raise Forbidden(f'User "{identity.user}" may not reboot hosts or change their roles: administrators may')
    if view.get(Node, "", name) is None:
        raise NotFound(f'nodes "{name}" not found')
    params: dict[str, Any] = {**request.json(dict[str, str]), "action": action}
    if action == "stop-master":
        params["members"] = [each["name"] for each in (await deps.masters.describe())["masters"]]
    try:
        async with deps.sessions.open_stream(name, "host.control", params) as stream:
            await stream.receive()
    except NotFound as error:
        raise Conflict(f"node {name} runs a version that cannot do this: upgrade it first") from error
    except trio.EndOfChannel as error:
        raise OutcomeUnknown(f"node {name} did not confirm {action}") from error
    return Response(body=b"{}")
