"""Stream a container's logs from the pod's worker, as plain text or as WebSocket messages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import (
    TEXT,
    ClientGone,
    ClientSocket,
    Request,
    Send,
    SocketResponse,
    StreamResponse,
)
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.stale import accepts_stale
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.streams.base64_messages import decoded
from orchestr8.master.apiserver.verbs.streams.pods import check_started, choose_subprotocol, node_of, select_container
from orchestr8.rpc.methods.workers import POD_LOGS, LogParams

_SUBPROTOCOLS = ("binary.k8s.io", "base64.binary.k8s.io")


async def logs(deps: ApiDeps, target: ResourceTarget, request: Request) -> StreamResponse | SocketResponse:
    """Return the log stream. Raises NotFound for a missing pod, or BadRequest for a problem with the container."""
    query = request.query
    pod = (await writes.find_stored(deps, target, stale=accepts_stale(request))).obj
    assert isinstance(pod, Pod)
    container, node = select_container(pod, query.text("container")), node_of(pod)
    if query.text("sinceSeconds") and query.text("sinceTime"):
        raise BadRequest("at most one of sinceTime and sinceSeconds may be given")
    previous = query.flag("previous")
    check_started(pod, container, previous=previous)
    params = LogParams(
        uid=pod.metadata.uid,
        container=container,
        follow=query.flag("follow"),
        tail_lines=query.number("tailLines"),
        since_seconds=query.number("sinceSeconds"),
        since_time=query.text("sinceTime") or None,
        previous=previous,
        timestamps=query.flag("timestamps"),
        limit_bytes=query.number("limitBytes"),
    )

    async def run(send: Send) -> None:
        async with POD_LOGS.open_on(deps.sessions, node, params) as stream:
            async for chunk in stream:
                await send(chunk)

    if request.upgrade:
        protocol = choose_subprotocol(request, _SUBPROTOCOLS, "log")
        return SocketResponse(lambda socket: write_to_socket(decoded(socket, protocol), run), protocol)
    return StreamResponse(run, content_type=TEXT)


async def write_to_socket(socket: ClientSocket, run: Callable[[Send], Awaitable[None]]) -> None:
    """Write to a WebSocket, and stop when the client disconnects, even if there is nothing to send."""

    async def copy_to_client() -> None:
        with suppress(ClientGone, Orchestr8Error):  # the protocol cannot report errors
            await run(socket.send)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy_to_client)
        with suppress(ClientGone):
            while await socket.receive() is not None:
                pass
        nursery.cancel_scope.cancel()
