"""Send parts of images from an operator to a node: /orchestr8/v1/images, for administrators only.

    GET images/nodes                                        {nodes: [name]}           the ready nodes
    PUT images/blobs/DIGEST?node=N&size=S&offset=O   bytes  {bytes, complete}         the part that begins at O

A part is passed to the node at once and is not stored here. An empty part only asks how much the node has.
"""

from __future__ import annotations

import trio

from orchestr8.api.cluster.node import Node
from orchestr8.errors import BadRequest, Forbidden, NotFound, Unavailable
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Identity, Request, Response, json_response
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE

_MESSAGE_BYTES = 256 * 1024


async def answer(deps: ApiDeps, request: Request, rest: list[str], identity: Identity) -> Response:
    """Answer a request; ``rest`` is the path behind /orchestr8/v1/images.

    Raises Forbidden, NotFound, BadRequest, Conflict and Unavailable.
    """
    if not is_admin(identity, deps.store.view()):
        raise Forbidden(f'User "{identity.user}" may not load images: they end up on every node')
    match request.method, rest:
        case "GET", ["nodes"]:
            return json_response({"nodes": _ready_nodes(deps)})
        case "PUT", ["blobs", digest]:
            return await _put(deps, request, digest)
    raise NotFound(NO_SUCH_RESOURCE)


async def _put(deps: ApiDeps, request: Request, digest: str) -> Response:
    node, size, offset = request.query.text("node"), request.query.number("size"), request.query.number("offset") or 0
    if not node or not size:
        raise BadRequest("node or size is missing: give node=NAME&size=BYTES, where size is that of the whole blob")
    params = {"digest": digest, "size_bytes": size, "offset": offset}
    async with deps.sessions.open_stream(node, "image.blob.put", params) as stream:
        try:
            for start in range(0, len(request.body), _MESSAGE_BYTES):
                await stream.send(request.body[start : start + _MESSAGE_BYTES])
            await stream.send_eof()
        except trio.BrokenResourceError:
            pass  # the node has refused the part: its answer says why
        try:
            progress = await stream.receive()
        except trio.EndOfChannel as error:
            raise Unavailable(
                f"node {node} did not confirm the part: send an empty part to ask how much it has"
            ) from error
    return json_response(progress)


def _ready_nodes(deps: ApiDeps) -> list[str]:
    return [node.metadata.name for node in deps.store.view().list(Node) if node.is_ready]
