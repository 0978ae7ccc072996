"""Serve /orchestr8/v1/trash to administrators.

GET     trash           {items, problems}
DELETE  trash/NODE/ID   permanently delete one entry (query: export=HOST:/PATH for an export's trash)
"""

from __future__ import annotations

import msgspec

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.trash_entry import TrashOrigin
from orchestr8.api.storage.trash_messages import TrashListRequest, TrashPurgeRequest
from orchestr8.errors import Forbidden, NotFound
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, Send, StreamResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.storage.access.serving_nodes import known_exports
from orchestr8.master.storage.access.streams import call_node
from orchestr8.master.storage.purges import purge_entry
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.rpc.methods.volumes import TRASH_LIST


async def answer(deps: FeatureDeps, call: Call) -> AnyResponse:
    view = deps.store.view()
    if not is_admin(call.identity, view):
        raise Forbidden(f'User "{call.identity.user}" may not access deleted volume data: only administrators may')

    async def send_list(send: Send) -> None:
        survey = await survey_trash(view, deps.sessions, TrashListRequest(measure=True))
        # The command line of 0.3.0 requires "nodesWithoutTrash".
        await send(msgspec.json.encode(msgspec.structs.asdict(survey) | {"nodesWithoutTrash": []}))

    match call.request.method, call.rest:
        case "GET", []:
            return StreamResponse(send_list)
        case "DELETE", [name, entry]:
            if view.get(Node, "", name) is None:
                raise NotFound(f'node "{name}" not found')
            exports = {export.address: export for export, _ in known_exports(view)}
            purge = TrashPurgeRequest(entry=entry, export=exports.get(call.request.query.text("export")))
            query = TrashListRequest(entry=entry, export=purge.export)
            listed = (await call_node(deps.sessions, name, TRASH_LIST, query)).items
            unknown = TrashOrigin(volume="", reason="")  # the node reports a missing entry when it is asked to purge it
            origin = next((each.entry.origin for each in listed if query.selects(each.entry)), unknown)
            await purge_entry(deps, name, purge, origin, call.identity.user)
            return json_response({})
    raise NotFound(NO_SUCH_RESOURCE)
