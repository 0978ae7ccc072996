"""Port-forward: connect a client to ports inside a pod.

``forward`` negotiates the protocol: SPDY tunnelled in a WebSocket for kubectl (spdy_streams.py), or WebSocket channels
for other clients. Either way, each connection uses one stream to the worker, which carries raw bytes until the pod
closes the connection.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence

import trio

from orchestr8 import limits
from orchestr8.api.pods.pod import Pod
from orchestr8.errors import BadRequest
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import ClientGone, ClientSocket, Query, Request, SocketResponse
from orchestr8.master.apiserver.pod_connections import Connect, Receive, Send, connect
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.verbs import writes
from orchestr8.master.apiserver.verbs.streams import spdy_streams
from orchestr8.master.apiserver.verbs.streams.base64_messages import decoded
from orchestr8.master.apiserver.verbs.streams.pods import choose_subprotocol, is_port, node_of
from orchestr8.rpc.methods.workers import ForwardParams

SPDY_TUNNEL = "SPDY/3.1+portforward.k8s.io"
SPDY_ONLY = "portforward.k8s.io"  # plain SPDY, without a WebSocket
CHANNELS = ("v5.channel.k8s.io", "v4.channel.k8s.io", "v4.base64.channel.k8s.io")
_CLOSE = 255
_QUEUED_MESSAGES = 4


async def forward(deps: ApiDeps, target: ResourceTarget, request: Request) -> SocketResponse:
    """Forward connections to the pod's ports.

    Raises NotFound (no such pod), BadRequest (not running, or invalid ports) or HttpError 400 (no connection upgrade).
    """
    pod = (await writes.find_stored(deps, target)).obj
    assert isinstance(pod, Pod)
    node = node_of(pod)
    if pod.status.phase != "Running":
        raise BadRequest(f"unable to forward port because pod is not running. Current status={pod.status.phase}")
    protocol = choose_subprotocol(request, (SPDY_ONLY,) if request.spdy else (SPDY_TUNNEL, *CHANNELS), "port-forward")
    ports = () if protocol in (SPDY_TUNNEL, SPDY_ONLY) else _requested_ports(request.query)

    async def connect_to_port(port: int, receive: Receive, send: Send) -> str:
        return await connect(deps, node, ForwardParams(pod.metadata.uid, port), receive, send)

    async def run(socket: ClientSocket) -> None:
        if protocol in (SPDY_TUNNEL, SPDY_ONLY):
            await spdy_streams.serve_port_forward(socket, connect_to_port)
        else:
            await _serve_channels(decoded(socket, protocol), connect_to_port, ports)

    return SocketResponse(run, protocol)


def _requested_ports(query: Query) -> tuple[int, ...]:
    """Return the requested ports. ``ports`` may be repeated or comma-separated. Raises BadRequest."""
    texts = [text for value in query.values("ports") for text in value.split(",") if text]
    if not texts:
        raise BadRequest("query parameter ports is required: the pod's ports, such as ports=8080")
    if len(texts) > limits.PORT_FORWARD_CONNECTIONS:
        raise BadRequest(f"at most {limits.PORT_FORWARD_CONNECTIONS} ports can be forwarded at once")
    for text in texts:
        if not is_port(text):
            raise BadRequest(f"ports={text[:20]}: must be port numbers from 1 to 65535")
    return tuple(int(text) for text in texts)


async def _serve_channels(socket: ClientSocket, connect: Connect, ports: Sequence[int]) -> None:
    """Serve a client without SPDY (the Python client, kr8s) until it disconnects or all connections close.

    The i-th port in the query uses channel 2i for data and 2i + 1 for errors. The server opens each channel by sending
    the port as two little-endian bytes. Each port is one connection, and the socket closes when all of them have. In
    version 5, a client closes its side of a channel by sending 255 and the channel number.

    Source: Kubernetes, the kubelet's ``portforward`` WebSocket.
    """
    queues = [trio.open_memory_channel[bytes](_QUEUED_MESSAGES) for _ in ports]

    async def read() -> None:
        try:
            while (message := await socket.receive()) is not None:
                if len(message) == 2 and message[0] == _CLOSE and message[1] % 2 == 0 and message[1] // 2 < len(ports):
                    queues[message[1] // 2][0].close()
                elif len(message) > 1 and message[0] % 2 == 0 and message[0] // 2 < len(ports):
                    try:
                        await queues[message[0] // 2][0].send(message[1:])
                    except (trio.BrokenResourceError, trio.ClosedResourceError):
                        continue  # only this connection has closed
        except (ClientGone, BadRequest):
            pass
        reading.cancel_scope.cancel()

    async def forward_port(index: int, port: int) -> None:
        incoming = queues[index][1]

        async def receive() -> bytes | None:
            try:
                return await incoming.receive()
            except trio.EndOfChannel:
                return None

        async def send(data: bytes) -> None:
            await socket.send(bytes((2 * index,)) + data)

        try:
            if failure := await connect(port, receive, send):
                await socket.send(bytes((2 * index + 1,)) + f"error forwarding port {port}: {failure}".encode())
        except* ClientGone:
            reading.cancel_scope.cancel()
        finally:
            incoming.close()

    try:
        for index, port in enumerate(ports):
            for channel in (2 * index, 2 * index + 1):
                await socket.send(bytes((channel,)) + struct.pack("<H", port))
        async with trio.open_nursery() as reading:
            reading.start_soon(read)
            async with trio.open_nursery() as connections:
                for index, port in enumerate(ports):
                    connections.start_soon(forward_port, index, port)
            reading.cancel_scope.cancel()
    except ClientGone:
        pass
