"""Serve /orchestr8/v1/images, through which administrators upload images to a node in parts.

    GET images/nodes                                        {nodes: [name]}           the ready nodes
    PUT images/blobs/DIGEST?node=N&size=S&offset=O   bytes  {bytes, complete}         the part that starts at O

Each part is forwarded to the node immediately and is not stored on the master. An empty part only queries how many
bytes the node has.
"""

from __future__ import annotations

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.errors import BadRequest, Forbidden, NotFound, Unavailable
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Request, Response, json_response
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE

_MESSAGE_BYTES = 256 * 1024


async def answer(deps: ApiDeps, request: Request, rest: list[str], identity: Identity) -> Response:
    """Handle a request. ``rest`` holds the path segments after /orchestr8/v1/images.

    Raises Forbidden, NotFound, BadRequest, Conflict or Unavailable.
    """
    if not is_admin(identity, deps.store.view()):
        raise Forbidden(f'User "{identity.user}" may not load images: they are distributed to every node')
    match request.method, rest:
        case "GET", ["nodes"]:
            return json_response({"nodes": _ready_nodes(deps)})
        case "PUT", ["blobs", digest]:
            return await _put(deps, request, digest)
    raise NotFound(NO_SUCH_RESOURCE)


async def _put(deps: ApiDeps, request: Request, digest: str) -> Response:
    node, size, offset = request.query.text("node"), request.query.number("size"), request.query.number("offset") or 0
    if not node or not size:
        raise BadRequest("node or size is missing: pass node=NAME&size=BYTES, with the size of the whole blob")
    params = {"digest": digest, "size_bytes": size, "offset": offset}
    async with deps.sessions.open_stream(node, "image.blob.put", params) as stream:
        try:
            for start in range(0, len(request.body), _MESSAGE_BYTES):
                await stream.send(request.body[start : start + _MESSAGE_BYTES])
            await stream.send_eof()
        except trio.BrokenResourceError:
            pass  # the node rejected the part; its response has the reason
        try:
            progress = await stream.receive()
        except trio.EndOfChannel as error:
            raise Unavailable(
                f"node {node} did not confirm the part: send an empty part to query how much it has received"
            ) from error
    return json_response(progress)


def _ready_nodes(deps: ApiDeps) -> list[str]:
    return [node.metadata.name for node in deps.store.view().list(Node) if node.is_ready]
