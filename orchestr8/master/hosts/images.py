"""Serve /orchestr8/v1/images, through which administrators upload images to a node or build them there.

    GET images/nodes                                        {nodes: [name]}           the ready nodes
    GET images/states                                       {name: state}             backups and problems
    PUT images/blobs/DIGEST?node=N&size=S&offset=O   bytes  {bytes, complete}         the part that starts at O
    GET images/blobs/DIGEST                                 bytes                     a blob of a loaded image
    POST images/builds?node=N                  BuildParams  lines of BuildEvent       disconnecting cancels the build

Each part is forwarded to the node immediately and is not stored on the master. An empty part only queries how many
bytes the node has.
"""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

import msgspec
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.images.builds import BuildEvent, BuildParams, BuildResult
from orchestr8.api.images.loaded_image import LoadedImage
from orchestr8.errors import BadRequest, Forbidden, NotFound, Orchestr8Error, Unavailable
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import AnyResponse, Request, Response, Send, StreamResponse, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.clones.record import find_production
from orchestr8.master.nodes.loaded_images import nodes_with_blob
from orchestr8.master.status.problems.loaded_images import image_problem
from orchestr8.master.volume_rules.image_backups import is_current, read_image_record
from orchestr8.rpc.methods.nodes import FetchParams
from orchestr8.rpc.methods.workers import (
    IMAGE_BLOB_GET,
    IMAGE_BLOB_PUT,
    IMAGE_BUILD,
    IMAGE_CONTEXT_PUT,
    ContextParams,
    PutParams,
)
from orchestr8.store.view import View

_MESSAGE_BYTES = 256 * 1024


class _ImageState(msgspec.Struct, frozen=True, rename="camel"):
    is_current: bool  # a pod or the current template of a workload uses it
    has_backup: bool
    reason: str = ""
    problem: str = ""


async def answer(deps: FeatureDeps, call: Call) -> AnyResponse:
    """Raises Forbidden, NotFound, BadRequest, Conflict or Unavailable."""
    if not is_admin(call.identity, deps.store.view()):
        raise Forbidden(f'User "{call.identity.user}" may not load images: they are distributed to every node')
    match call.request.method, call.rest:
        case "GET", ["nodes"]:
            return json_response({"nodes": ready_nodes(deps)})
        case "GET", ["states"]:
            return json_response(image_states(deps.store.view(), deps.store.view().list(LoadedImage)))
        case "PUT", ["blobs", digest]:
            return await put_blob(deps, call.request, digest)
        case "GET", ["blobs", digest]:
            return _get_blob(deps, digest)
        case "POST", ["builds"]:
            if not (node := call.request.query.text("node")):
                raise BadRequest("node is missing: pass node=NAME")
            return StreamResponse(functools.partial(relay_build, deps, node, call.request.json(BuildParams)))
    raise NotFound(NO_SUCH_RESOURCE)


async def relay_build(
    deps: FeatureDeps,
    node: str,
    params: BuildParams,
    send: Send,
    record: Callable[[BuildResult], Awaitable[str]] | None = None,
) -> None:
    """Send the events of a build. ``record`` creates its image before the last event, and returns the name."""
    params = msgspec.structs.replace(params, preview_of=find_production(deps.store.view(), params.namespace))
    try:
        async with IMAGE_BUILD.open_on(deps.sessions, node, params) as stream:
            while True:
                event = BuildEvent()
                with trio.move_on_after(limits.BUILD_HEARTBEAT_SECONDS):
                    event = await stream.receive()
                if event.error or event.result:
                    break
                await send(msgspec.json.encode(event) + b"\n")
    except (Orchestr8Error, trio.EndOfChannel) as error:
        event = BuildEvent(
            error=f"the connection to the node was lost ({str(error) or 'closed'}): run the command again"
        )
    if event.result and record:
        try:
            event = BuildEvent(result=event.result, image=await record(event.result))
        except Orchestr8Error as error:
            event = BuildEvent(error=error.message)
    await send(msgspec.json.encode(event) + b"\n")


async def put_blob(deps: FeatureDeps, request: Request, digest: str, namespace: str = "") -> Response:
    """Forward a part of an image's blob, or of a build context of the namespace."""
    node, size, offset = request.query.text("node"), request.query.number("size"), request.query.number("offset") or 0
    if not node or not size:
        raise BadRequest("node or size is missing: pass node=NAME&size=BYTES, with the size of the whole blob")
    if namespace:
        params = ContextParams(digest=digest, size_bytes=size, offset=offset, namespace=namespace)
        opening = IMAGE_CONTEXT_PUT.open_on(deps.sessions, node, params)
    else:
        opening = IMAGE_BLOB_PUT.open_on(deps.sessions, node, PutParams(digest=digest, size_bytes=size, offset=offset))
    body = request.body if request.withheld_body is None else request.withheld_body()
    async with opening as stream:
        try:
            for start in range(0, len(body), _MESSAGE_BYTES):
                await stream.send(body[start : start + _MESSAGE_BYTES])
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


def _get_blob(deps: FeatureDeps, digest: str) -> StreamResponse:
    """If a node fails, the next one sends the remainder. The client must check the digest."""
    ready = set(ready_nodes(deps))
    if not (nodes := [each for each in nodes_with_blob(deps.store.view(), digest) if each in ready]):
        raise NotFound(f"no ready node has the blob {digest[:80]}: see `orchestr8 image list`")

    async def run(send: Send) -> None:
        offset = 0
        for node in nodes:
            request = FetchParams(digest=digest, offset=offset)
            with suppress(Unavailable, NotFound):
                async with IMAGE_BLOB_GET.open_on(deps.sessions, node, request) as source:
                    async for chunk in source:
                        await send(chunk)
                        offset += len(chunk)
                return

    return StreamResponse(run, content_type="application/octet-stream")


def image_states(view: View, images: Iterable[LoadedImage]) -> dict[str, _ImageState]:
    record, states = read_image_record(view), {}
    for image in images:
        problem = image_problem(view, image)
        states[image.metadata.name] = _ImageState(
            is_current(view, image), record.has_backup(image), *((problem.reason, problem.cause) if problem else ())
        )
    return states


def ready_nodes(deps: FeatureDeps) -> list[str]:
    return [node.metadata.name for node in deps.store.view().list(Node) if node.is_ready]
