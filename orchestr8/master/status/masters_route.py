"""List the cluster's masters, and change their membership one at a time.

    GET  /orchestr8/v1/masters                       the masters and their replication progress
    POST /orchestr8/v1/masters                       {name, address, held}: add a master as a learner
    POST /orchestr8/v1/masters/NAME/promote          make it a voter
    POST /orchestr8/v1/masters/NAME/demote           {force}
    POST /orchestr8/v1/masters/NAME/remove           {force}
    POST /orchestr8/v1/masters/NAME/move             {address}
    POST /orchestr8/v1/masters/transfer-leadership   {to}: the new leader; "" for the master with the most complete log

Any master accepts a change and forwards it to the leader. A POST returns the updated list. A change that would lose the
quorum, or that is requested too early, is rejected with 409 and the reason.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Request, Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.raft.membership.members import (
    AddMember,
    DemoteMember,
    MemberChange,
    MoveMember,
    PromoteMember,
    RemoveMember,
)


class _AddParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    name: str
    address: str
    held: bool = False


class _ForceParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    force: bool = False


class _MoveParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    address: str


class _TransferParams(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    to: str = ""


async def answer(deps: FeatureDeps, call: Call) -> Response:
    """Raises BadRequest, NotFound, or the store's errors."""
    match call.request.method, *call.rest:
        case "GET" | "HEAD", *more if not more:
            pass
        case "POST", "transfer-leadership":
            await deps.masters.hand_over(call.request.json(_TransferParams).to)
        case "POST", *path:
            await deps.masters.change(_change(call.request, path))
        case _:
            raise NotFound(NO_SUCH_RESOURCE)
    return json_response(await deps.masters.describe())


def _change(request: Request, path: Sequence[str]) -> MemberChange:
    match path:
        case []:
            new = request.json(_AddParams)
            return AddMember(new.name, new.address, new.held)
        case [name, "promote"]:
            return PromoteMember(name)
        case [name, "demote"]:
            return DemoteMember(name, request.json(_ForceParams).force)
        case [name, "remove"]:
            return RemoveMember(name, request.json(_ForceParams).force)
        case [name, "move"]:
            return MoveMember(name, request.json(_MoveParams).address)
    raise NotFound(NO_SUCH_RESOURCE)
